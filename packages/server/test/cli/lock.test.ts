/** `weft lock run` keeps the arguments of its program to itself, because they may contain a password. */
import { writeFileSync } from "node:fs"
import { hostname } from "node:os"
import { join } from "node:path"
import { Effect, Fiber, Layer } from "effect"
import { expect, it } from "vitest"
import { Lock, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { until } from "@weft/domain/test/until"
import { runWeft } from "../support/runWeft.ts"
import { run, serve } from "../support/served.ts"
import { directory } from "../support/serveProcess.ts"

it.each([
  ["an argument", ["dump-shop", "postgres://shop:hunter2@db/shop"], "dump-shop"],
  ["a quoted command line", ["dump-shop --password hunter2"], "dump-shop"],
  ["the assignment of a variable", ["PGPASSWORD=hunter2", "dump-shop"], "PGPASSWORD"]
])("neither stores nor prints a password in %s", (_, program, name) =>
  run(
    Effect.gen(function* () {
      const backend = Layer.succeed(Backend, MemoryBackend.make())
      const weft = runWeft({ WEFT_STORE: `weft://127.0.0.1:${yield* serve({}, backend)}` })
      const tree = Lock.make("default")
      // The command waits behind this holder, so its request stays in the store.
      const { command, status } = yield* tree
        .write("/backup")
        .withLock(
          Effect.all({
            command: Effect.forkScoped(Effect.promise(() => weft("lock", "run", "/backup", "--", ...program))),
            status: until(
              Effect.map(tree.status, (all) => JSON.stringify(all)),
              (text) => text.includes(name)
            )
          })
        )
        .pipe(Effect.provide(Store.layer(backend)))
      expect(status).toContain(`"${name} (${process.pid} on ${hostname()})"`)
      const { errors } = yield* Fiber.join(command)
      expect(errors).toContain(name)
      expect(status + errors).not.toContain("hunter2")
    })
  )
)

it("does not print the arguments of a program that can't be executed", () =>
  run(
    Effect.gen(function* () {
      const file = join(yield* directory, "dump")
      writeFileSync(file, "")
      const { errors } = yield* Effect.promise(() =>
        runWeft({ WEFT_STORE: "memory" })("lock", "run", "/a", "--", file, "hunter2")
      )
      expect(errors).toContain(`${file} was not started: it can't be executed (EACCES)`)
      expect(errors).not.toContain("hunter2")
    })
  ))
