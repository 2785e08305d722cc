/**
 * PostgreSQL crashes and fails over while transactions move money. Each transfer must be atomic and applied at most
 * once, and change streams must report each loss of commits.
 */
import { assert, it } from "@effect/vitest"
import { Context, Effect, Fiber, Layer, Option, Schedule, Schema, Stream } from "effect"
import { Backend } from "@weft/domain/Backend"
import { epochOf } from "@weft/domain/core/commits/Version"
import * as DMap from "@weft/domain/DMap"
import { Store } from "@weft/domain/Store"
import * as Tx from "@weft/domain/Tx"
import { isFullScale } from "@weft/domain/testing/scale"
import * as PostgresBackend from "../../../src/PostgresBackend.ts"
import { withPostgres } from "../../services/onPostgres.ts"
import { untilTrue } from "../../services/kit.ts"
import { isolated, ask, networkTo, scoped, startServer } from "./support.ts"

const [crashes, processes, transfersInStep] = isFullScale ? [10, 4, 250] : [2, 2, 24]
const fibers = 4
const accountCount = 256

const accounts = DMap.make("accounts", { key: Schema.Int, value: Schema.Int })
/** How often each transfer has taken effect. */
const timesApplied = DMap.make("receipts", { key: Schema.Int, value: Schema.Int })

const add = (map: typeof accounts, key: number, amount: number) =>
  Effect.flatMap(map.get(key), (found) => map.set(key, Option.getOrElse(found, () => 0) + amount))

const transfer = (id: number) =>
  Tx.transact(
    Effect.all([
      add(accounts, id % accountCount, -1),
      add(accounts, (id * 3 + 1) % accountCount, 1),
      add(timesApplied, id, 1)
    ])
  )

const openStore = (url: string) =>
  Layer.build(
    Layer.fresh(Layer.provideMerge(Store.layer(Layer.effect(Backend, Backend)), PostgresBackend.layer(isolated(url))))
  )

/** Processes that transfer until they are stopped. Each also has a change stream. */
const startLoad = Effect.fnUntraced(function* (url: string) {
  const load = {
    /** Transfers get their ids in the order in which they start. */
    started: 0,
    acknowledged: new Array<number>(),
    unknown: 0,
    isOver: false,
    /** For each process: the epochs to which the gaps of its stream lead. */
    gaps: Array.from({ length: processes }, () => new Set<number>())
  }
  const work = Effect.suspend(() => {
    const id = load.started++
    return Effect.map(transfer(id), () => load.acknowledged.push(id))
  }).pipe(
    // After a loss, the store may not know whether it had a commit.
    Effect.catchReason("StoreError", "CommitUnknown", () => Effect.sync(() => load.unknown++)),
    Effect.catchReason("StoreError", "Unavailable", () => Effect.void),
    Effect.repeat({ schedule: Schedule.spaced(isFullScale ? 0 : 20), until: () => load.isOver })
  )
  const workers = yield* Effect.forEach(
    load.gaps,
    Effect.fnUntraced(function* (gaps) {
      const services = yield* openStore(url)
      const backend = Context.get(services, Backend)
      const { version } = yield* backend.read({ keys: [], ranges: [] })
      yield* backend.changes({ from: version, values: false }).pipe(
        Stream.runForEach((change) =>
          Effect.sync(() => change._tag === "Gap" && change.reason === "epoch" && gaps.add(epochOf(change.to)))
        ),
        Effect.forkScoped
      )
      const all = Effect.replicateEffect(work, fibers, { concurrency: "unbounded" })
      return yield* Effect.forkScoped(Effect.provide(all, services))
    })
  )
  /** Waits until transfers that start from now on have been acknowledged. Fails if a worker does. */
  const step = Effect.suspend(() => {
    const first = load.started
    const isDone = () => load.acknowledged.filter((id) => id >= first).length >= transfersInStep
    return Effect.raceFirst(untilTrue("more transfers", isDone), Fiber.joinAll(workers))
  })
  const stop = Effect.andThen(
    Effect.sync(() => (load.isOver = true)),
    Fiber.joinAll(workers)
  )
  return { load, step, stop }
})

withPostgres("PostgreSQL under load", () => {
  it.live(
    `${crashes} crashes and a promotion: nothing acknowledged is lost without a Gap, and nothing counts twice`,
    () =>
      Effect.gen(function* () {
        const primary = yield* startServer({ synchronous_commit: "off" })
        const standby = yield* scoped(() => primary.standby())
        const network = yield* networkTo(primary)
        const { load, step, stop } = yield* startLoad(network.url)
        for (let i = 0; i < crashes; i++) {
          yield* step
          yield* ask(primary, "select pg_terminate_backend(pid) from pg_stat_activity where usename = 'weft'")
          yield* step
          yield* Effect.promise(() =>
            i % 2 === 0 ? primary.crash().then(() => primary.start()) : primary.crashOneBackend()
          )
        }
        yield* step
        const replicated = [...load.acknowledged]
        yield* Effect.promise(() => standby.catchUp(primary).then(() => standby.stop()))
        yield* step
        yield* Effect.promise(() => primary.crash())
        const firstAfterLoss = load.started
        // The address leads to a standby for a while.
        network.target = standby
        yield* Effect.promise(() => standby.start().then(() => standby.promote()))
        yield* step
        yield* stop

        const services = yield* openStore(standby.url)
        const [balances, entries] = yield* Effect.provide(
          Effect.all([accounts.values(), timesApplied.entries()]),
          services
        )
        const stored = new Map(entries)
        const lost = load.acknowledged.filter((id) => !stored.has(id))
        console.log(
          `${load.acknowledged.length} acknowledged, ${load.unknown} unknown, ${lost.length} lost by the promotion`
        )
        assert.strictEqual(
          balances.reduce((a, b) => a + b),
          0,
          "a transfer took effect by half"
        )
        assert.isEmpty(
          entries.filter(([, times]) => times !== 1),
          "transfers took effect twice"
        )
        assert.isEmpty(
          replicated.filter((id) => !stored.has(id)),
          "a crash has lost transfers"
        )
        assert.isEmpty(
          lost.filter((id) => id >= firstAfterLoss),
          "the new primary has lost transfers"
        )
        assert.isAtLeast(lost.length, transfersInStep, "the standby was not behind")
        const { version } = yield* Context.get(services, Backend).read({ keys: [], ranges: [] })
        assert.strictEqual(epochOf(version), crashes + 1, "each crash and the promotion begin one epoch")
        yield* untilTrue("each stream reports the loss", () => load.gaps.every((gaps) => gaps.has(epochOf(version))))
      }),
    900_000
  )
})
