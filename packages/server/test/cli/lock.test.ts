/** Which lock `weft lock` takes or frees, and that it keeps the arguments of its program to itself. */
import { execFileSync } from "node:child_process"
import { writeFileSync } from "node:fs"
import { hostname } from "node:os"
import { join } from "node:path"
import { Effect, Fiber, Layer, Redacted, type Scope } from "effect"
import { expect, it } from "vitest"
import { Coordination, Lock, Sessions, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { InspectProcesses } from "@weft/domain/internal"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { until } from "@weft/domain/test/until"
import type { CheckContext } from "../../src/admin/problems/CheckContext.ts"
import { lockProblems } from "../../src/admin/problems/locks.ts"
import { permissions } from "../../src/auth/Permissions.ts"
import { type Result, runWeft } from "../support/runWeft.ts"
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

type Weft = (...args: ReadonlyArray<string>) => Effect.Effect<Result>

/** Runs a test as an application, beside a command line on the same store. */
const besideWeft = (
  test: (weft: Weft) => Effect.Effect<void, unknown, Store | Scope.Scope>,
  options: Parameters<typeof serve>[0] = {}
) =>
  run(
    Effect.gen(function* () {
      const backend = Layer.succeed(Backend, MemoryBackend.make())
      const weft = runWeft({ WEFT_STORE: `weft://127.0.0.1:${yield* serve(options, backend)}` })
      yield* Effect.provide(Effect.scoped(test((...args) => Effect.promise(() => weft(...args)))), Store.layer(backend))
    }).pipe(Effect.provideService(Sessions.Lease, "10 minutes"))
  )

const exit7 = ["--", "/bin/sh", "-c", "exit 7"]

const untilOneWaits = until(InspectProcesses.lockRequests, (all) => all.some(({ state }) => state === "waits"))

it.each([
  ["/audit", "/audit", "weft lock run /audit --tree locks"],
  ['["a/b",7]', ["a/b", 7], `weft lock run '["a/b",7]' --tree locks`]
])("waits for the holder of %s in the tree of --tree", (given, path, advice) =>
  besideWeft(
    Effect.fnUntraced(function* (weft) {
      const whileHeld = Effect.gen(function* () {
        expect((yield* weft("lock", "run", given, ...exit7)).errors).toContain(advice)
        return yield* Effect.tap(
          Effect.forkScoped(weft("lock", "run", given, "--tree", "locks", ...exit7)),
          untilOneWaits
        )
      })
      const command = yield* Lock.make("locks").write(path).withLock(whileHeld)
      expect(yield* Fiber.join(command)).toMatchObject({ exitCode: 7, errors: "" })
    })
  )
)

it.each<[Lock.Path, string]>([
  [["accounts", "7", "a b"], "/accounts/7/a b"],
  [[], "/"],
  [["accounts", 7], '["accounts",7]'],
  [["a/b"], '["a/b"]'],
  [[""], '[""]'],
  [["a "], '["a "]'],
  [["a\nb"], '["a\\nb"]'],
  [
    [null, true, [7n, -Infinity], Uint8Array.of(0, 255)],
    '[null,true,[{"bigint":"7"},{"number":"-Infinity"}],{"bytes":"00ff"}]'
  ]
])("run waits for the path that list prints, and free ends its holder: %#", (path, printed) =>
  besideWeft(
    Effect.fnUntraced(function* (weft) {
      yield* Lock.make("bank").write(path).scoped
      expect(JSON.parse((yield* weft("lock", "list", "--json")).printed)).toMatchObject({ tree: "bank", path: printed })
      const command = yield* Effect.forkScoped(weft("lock", "run", printed, "--tree", "bank", ...exit7))
      yield* untilOneWaits
      expect((yield* weft("lock", "free", printed, "--yes")).exitCode).toBe(0)
      expect((yield* Fiber.join(command)).exitCode).toBe(7)
    })
  )
)

it("run refuses a malformed path and a semaphore, and advises the path that another tree has", () =>
  besideWeft(
    Effect.fnUntraced(function* (weft) {
      yield* Coordination.semaphore("pool", { permits: 1 }).take(1).scoped
      yield* Lock.make("bank").write(["accounts", 7]).scoped
      for (const [path, advice, ...tree] of [
        ['["accounts",7n]', "is not a path"],
        ['["accounts",{"id":7}]', "is not a path"],
        ["/pool", "is a semaphore", "--tree", "semaphore"],
        ["/accounts/7/a", `run '["accounts",7,"a"]' --tree bank`]
      ])
        expect(yield* weft("lock", "run", path!, ...tree, ...exit7)).toMatchObject({
          exitCode: 1,
          errors: expect.stringContaining(advice!)
        })
      expect((yield* weft("lock", "run", "/other", "--tree", "semaphore", ...exit7)).exitCode).toBe(7)
    })
  ))

it("without --tree, refuses only if another tree has a request on the path, above it or below it", () =>
  besideWeft(
    Effect.fnUntraced(function* (weft) {
      yield* Lock.make("locks").read("/audit/may").scoped
      yield* Coordination.modes("printer", { X: () => true }).lock("X").scoped
      for (const path of ["/", "/audit", "audit/./may/", "/audit/may/1"])
        expect(yield* weft("lock", "run", path, ...exit7)).toMatchObject({
          exitCode: 1,
          errors: expect.stringContaining("--tree locks")
        })
      for (const path of ["/audit/ma", "/audit/mayor", "/printer"])
        expect(yield* weft("lock", "run", path, ...exit7)).toMatchObject({
          exitCode: 7,
          printed: "",
          errors: expect.stringContaining('"default"')
        })
      expect(yield* weft("lock", "run", "/audit", "--tree", "default", ...exit7)).toMatchObject({
        exitCode: 7,
        errors: ""
      })
    })
  ))

it("runs without --tree for a user who may not list locks", () =>
  besideWeft(
    Effect.fnUntraced(function* (weft) {
      yield* permissions.set("ada", { locks: [{ path: "/audit" }] })
      expect(yield* weft("lock", "run", "/audit", "--token", "the token of the user ada", ...exit7)).toMatchObject({
        exitCode: 7
      })
    }),
    { token: Redacted.make("the administrator's token"), users: { ada: Redacted.make("the token of the user ada") } }
  ))

it.each(["-locks", "ada's $files"])("a problem in the tree %s has a command that frees the held path", (name) =>
  besideWeft(
    Effect.fnUntraced(function* (weft) {
      const path = ["may; 'june'", 7]
      for (const tree of [name, "other"]) yield* Lock.make(tree).write(path).scoped
      yield* Effect.forkScoped(
        Lock.make(name)
          .write([...path, "below"])
          .withLock(Effect.void)
      )
      const requests = (yield* untilOneWaits).map((request) => ({ ...request, since: 0 }))
      // The cast is right: the check of locks reads only these.
      const context = { nowMillis: 120_000, past: { of: () => undefined } } as unknown as CheckContext
      const [, command] = lockProblems(context, requests)[0]!.detail!.split("`")
      const words = execFileSync("/bin/sh", ["-c", `printf '%s\\n' ${command}`], { encoding: "utf8" })
      expect(yield* weft(...words.trimEnd().split("\n").slice(1))).toMatchObject({
        exitCode: 0,
        printed: expect.stringContaining(name)
      })
    })
  )
)
