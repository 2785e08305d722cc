/** `weft serve`: wrong options, and servers that are killed under load. */
import { spawnSync } from "node:child_process"
import * as path from "node:path"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Schema from "effect/Schema"
import { describe, expect, it } from "vitest"
import { DRef, Store } from "@weft/domain"
import { isFullScale } from "@weft/domain/testing/scale"
import { generousMillis } from "@weft/domain/test/timeouts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import { freePort } from "../support/freePort.ts"
import { run, version } from "../support/served.ts"
import { directory, weftServe } from "../support/serveProcess.ts"

const total = DRef.make("total", { value: Schema.Int, initial: 0 })

it("an invalid address is refused before anything is sent", () =>
  run(
    Effect.forEach(["weft://", "http://host", "weft://host:99999", "weft://%zz@host", "weft://a,,b"], (url) =>
      Effect.map(Effect.flip(version({ url })), ({ reason }) => expect(reason._tag, url).toBe("InvalidInput"))
    )
  ))

it("weft serve with a certificate but no key exits with an error, instead of serving without TLS", () => {
  const program = path.join(import.meta.dirname, "../../src/weft.ts")
  const args = ["--no-warnings", program, "serve", "memory", "--port", "0", "--tls-cert", import.meta.filename]
  const { status, stderr, stdout } = spawnSync(process.execPath, args, { encoding: "utf8" })
  expect(status).toBe(1)
  expect(stdout + stderr).toContain("--tls-key")
})

/** The stores of the servers that are killed. All servers of one list serve the same data. */
const setups = {
  "one server of a file": Effect.map(directory, (directory) => [`file:${path.join(directory, "desk.weft")}`]),
  "three nodes of a Raft cluster, of which two have joined the first": Effect.gen(function* () {
    const logs = yield* directory
    const [a, b, c] = yield* Effect.all([freePort, freePort, freePort])
    const log = (id: string) => `id=${id}&path=${path.join(logs, id)}.raft`
    const joining = (id: string, port: number) =>
      `raft://:secret@?${log(id)}&listen=127.0.0.1:${port}&join=localhost:${a}`
    return [`raft://:secret@a=127.0.0.1:${a}?${log("a")}`, joining("b", b), joining("c", c)]
  })
}

describe("clients continue while servers are killed and started again, and each commit counts once", () => {
  for (const [name, stores] of Object.entries(setups)) {
    it(name, { timeout: 600_000 }, () =>
      run(
        Effect.gen(function* () {
          const named = yield* stores
          const servers = yield* Effect.forEach(named, (store) => weftServe(store), { concurrency: "unbounded" })
          yield* Effect.addFinalizer(() =>
            Effect.sync(() => servers.forEach((server) => server.process.kill("SIGKILL")))
          )
          const url = `weft://${servers.map(({ port }) => `127.0.0.1:${port}`).join(",")}`
          const backend = RemoteStore.layer({ url, timeout: generousMillis })
          let acknowledged = 0
          let isOver = false
          const increments = Effect.whileLoop({
            while: () => !isOver,
            body: () => total.update((n) => n + 1),
            step: () => void acknowledged++
          })
          const clients = Effect.all([increments, increments, increments, increments], { concurrency: "unbounded" })
          const work = yield* Effect.forkChild(Effect.provide(clients, Store.layer(backend)))
          const untilMoreCommits = Effect.suspend(() => {
            const enough = acknowledged + 50
            const done = Effect.repeat(Effect.sleep(5), { until: () => acknowledged >= enough })
            return Effect.raceFirst(done, Fiber.join(work))
          })
          for (let kill = 0; kill < (isFullScale ? 40 : 2); kill++) {
            yield* untilMoreCommits
            const i = kill % servers.length
            servers[i]!.process.kill("SIGKILL")
            if (servers.length > 1) yield* untilMoreCommits
            servers[i] = yield* weftServe(named[i]!, servers[i]!.port)
          }
          yield* untilMoreCommits
          isOver = true
          yield* Fiber.join(work)
          expect(yield* Effect.provide(total.get, Store.layer(backend))).toBe(acknowledged)
        })
      )
    )
  }
})
