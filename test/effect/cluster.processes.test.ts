/** An Effect cluster of real processes on one file, while its runners are killed and paused. */
import { type ChildProcess, fork } from "node:child_process"
import * as path from "node:path"
import { assert, describe, it } from "@effect/vitest"
import { Effect, Fiber, Option, References } from "effect"
import * as Tx from "@weft/domain/Tx"
import { isFullScale } from "@weft/domain/testing/scale"
import { freePort } from "../../packages/server/test/support/freePort.ts"
import { Account, active, balances, layer, runs, violations } from "./clusterWorker.ts"
import { directory } from "./stores.ts"

const [count, kills] = isFullScale ? ([4_000, 10] as const) : ([48, 1] as const)

/** Starts runners of one cluster. All are killed with the scope. */
const cluster = Effect.gen(function* () {
  const file = path.join(yield* directory, "cluster.weft")
  const running = new Map<string, ChildProcess>()
  yield* Effect.addFinalizer(() => Effect.sync(() => running.forEach((child) => child.kill("SIGKILL"))))
  const start = (name: string) =>
    Effect.map(freePort, (port) => {
      const args = [file, String(port)]
      const stdio = ["ignore", "ignore", "inherit", "ipc"] as const
      running.set(name, fork(path.join(import.meta.dirname, "clusterWorker.ts"), args, { stdio: [...stdio] }))
    })
  const signal = (name: string, signal: NodeJS.Signals) => Effect.sync(() => running.get(name)!.kill(signal))
  return { file, start, signal }
})

const names = Array.from({ length: 8 }, (_, i) => `account ${i}`)

/** Sends a request for each number, and returns the responses. */
const sendAll = (numbers: ReadonlyArray<number>) =>
  Effect.flatMap(Account.client, (accountOf) =>
    Effect.forEach(
      numbers,
      (n) => {
        const account = accountOf(names[n % names.length]!)
        const request = { key: `${n}`, cents: n }
        return n % 2 === 0 ? account.Pay(request) : account.Deposit(request)
      },
      { concurrency: 32 }
    )
  )

describe("a cluster on a file", () => {
  it.live(
    "has one owner of each entity, and never reruns a request that has a stored response, while runners are killed",
    () =>
      Effect.gen(function* () {
        const { file, signal, start } = yield* cluster
        yield* start("runner 0")
        yield* start("runner 1")
        const numbers = Array.from({ length: count }, (_, n) => n)
        const program = Effect.gen(function* () {
          const sending = yield* Effect.forkChild(sendAll(numbers))
          for (let kill = 0; kill < kills; kill++) {
            // Half of the requests are payments.
            const least = ((kill + 1) * count) / (kills + 1) / 2
            yield* Tx.transact(Effect.flatMap(runs.size, (size) => Tx.check(size >= least)))
            yield* signal(`runner ${kill}`, "SIGKILL")
            if (isFullScale) yield* start(`runner ${kill + 2}`)
          }
          const replies = yield* Fiber.join(sending)
          const payments = numbers.filter((n) => n % 2 === 0)
          assert.deepStrictEqual(
            payments.map((n) => replies[n]),
            payments
          )
          const times = yield* runs.entries()
          assert.strictEqual(times.length, payments.length)
          // Each deposit counts once, so the last balance is the sum.
          for (const [i, name] of names.entries()) {
            const sum = numbers.filter((n) => n % 2 === 1 && n % names.length === i).reduce((x, y) => x + y, 0)
            assert.strictEqual(
              Option.getOrElse(yield* balances.get(name), () => 0),
              sum,
              name
            )
          }
          // Resending the requests, now to other runners, returns the same responses and runs no handler.
          assert.deepStrictEqual(yield* sendAll(numbers), replies)
          assert.deepStrictEqual(yield* runs.entries(), times)
          assert.deepStrictEqual(yield* violations.values(), [])
        })
        yield* Effect.provide(program, layer(file, {}, true))
      }).pipe(Effect.scoped, Effect.provideService(References.MinimumLogLevel, "Error")),
    isFullScale ? 3_600_000 : 600_000
  )

  // Clients notice a paused runner after ten seconds.
  it.live.skipIf(!isFullScale)(
    "(only with WEFT_SCALE=full) continues without a paused runner, whose late writes have no effect",
    () =>
      Effect.gen(function* () {
        const { file, signal, start } = yield* cluster
        yield* start("a")
        const program = Effect.gen(function* () {
          yield* sendAll([1])
          const sending = yield* Effect.forkChild(sendAll([9, 17, 25, 33, 41, 49]))
          yield* Tx.transact(Effect.flatMap(active.has(names[1]!), Tx.check))
          yield* signal("a", "SIGSTOP")
          yield* start("b")
          const replies = yield* Fiber.join(sending)
          yield* signal("a", "SIGCONT")
          // Runner a serves requests again once it has noticed that it lost its shards.
          yield* signal("b", "SIGKILL")
          yield* sendAll([57])
          assert.strictEqual(new Set(replies).size, replies.length)
          assert.deepStrictEqual(yield* balances.entries(), [[names[1]!, 1 + 9 + 17 + 25 + 33 + 41 + 49 + 57]])
        })
        yield* Effect.provide(program, layer(file, {}, true))
      }).pipe(Effect.scoped, Effect.provideService(References.MinimumLogLevel, "Error"))
  )
})
