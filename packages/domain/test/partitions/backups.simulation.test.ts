/**
 * Jobs are sent between partitions while these are backed up and restored. After a restore, each job that was sent must
 * arrive exactly once. Processes are killed, and their calls stall across pauses and restores. Backups and restores are
 * killed, too.
 */
import { assert, it } from "vitest"
import { Effect, Exit, Fiber, Layer, Option, Random, Schema, Stream } from "effect"
import { Backend } from "../../src/backend/Backend.ts"
import type { ReadRequest } from "../../src/core/commits/Commit.ts"
import * as InboxCells from "../../src/core/InboxCells.ts"
import { DJobs, DMap, Partitions, Tx } from "../../src/index.ts"
import { isFullScale } from "../../testing/scale.ts"
import { Situations } from "../support/Situations.ts"
import { until } from "../support/until.ts"
import { keysOf, Servers, simulate } from "./support.ts"

const count = 3
const keys = keysOf(count)
const credits = DJobs.make("credits", { value: Schema.Int })
/** How often each transfer was sent from this partition, and how often it has arrived here. */
const sent = DMap.make("sent", { key: Schema.Int, value: Schema.Int, partitionBy: "local" })
const arrived = DMap.make("arrived", { key: Schema.Int, value: Schema.Int, partitionBy: "local" })

const increment = (map: typeof sent, id: number) =>
  map.modifyAt(id, (n) => Option.some(Option.getOrElse(n, () => 0) + 1))

const between = (min: number, max: number) => Random.nextIntBetween(min, max)

const sleepUpTo = (maxMillis: number) => Effect.flatMap(between(0, maxMillis), Effect.sleep)

/**
 * The backup of a partition (a copy) ends with a read of the inbox. Slowing these reads makes the copies end at
 * different moments.
 */
const endsCopy = ({ ranges }: ReadRequest) => ranges[0]?.start === InboxCells.all.start

/** A view of the partitions whose calls take up to 10 ms more. One call out of every `stalls` takes up to a second. */
const withRandomDelays = (servers: Servers, stalls: number) => {
  const delay = Effect.flatMap(between(1, stalls), (n) => sleepUpTo(n === 1 ? 1_000 : 10))
  const slow = Effect.map(Backend, (store) => ({
    ...store,
    read: (request: ReadRequest) => Effect.andThen(endsCopy(request) ? sleepUpTo(600) : delay, store.read(request)),
    commit: (requests: Parameters<typeof store.commit>[0]) => Effect.andThen(delay, store.commit(requests))
  }))
  const backend = (index: number) => Layer.provide(Layer.effect(Backend, slow), servers.layer(String(index)))
  class Bank extends Partitions.Service<Bank>()("Bank", { count, backend }) {}
  return Bank
}

const situations = new Situations(["a pause lapses", "a backup is killed", "a restore is killed"])

const scenario = Effect.gen(function* () {
  const servers = new Servers()
  const [Bank, Tool, Direct] = [
    withRandomDelays(servers, 40),
    withRandomDelays(servers, 300),
    servers.partitions(count)
  ]
  const direct = yield* Layer.build(Direct.layer)
  let [lastId, isSending] = [0, true]
  const transfer = Effect.gen(function* () {
    const [id, from, to] = [++lastId, yield* between(0, count - 1), yield* between(0, count - 1)]
    yield* Effect.provide(
      Tx.transact(Effect.andThen(increment(sent, id), Bank.send(credits, keys[to]!, id))),
      Bank.at(from)
    )
  })
  const sending = Effect.forever(
    Effect.andThen(
      sleepUpTo(80),
      Effect.suspend(() => (isSending ? Effect.ignore(transfer) : Effect.void))
    )
  )
  const worker = Bank.worker(
    credits,
    (id, run) => Tx.transact(Effect.andThen(increment(arrived, id), run.complete())),
    {
      concurrency: 8,
      grace: 0
    }
  )
  const life = Effect.provide(Effect.all([sending, worker], { concurrency: 2 }), Bank.layer)
  const node = Effect.forever(Effect.andThen(Effect.raceFirst(Effect.ignore(life), sleepUpTo(20_000)), sleepUpTo(200)))
  for (let i = 0; i < 3; i++) yield* Effect.forkScoped(node)

  const backup = (maxPause: number) => Tool["~wholeSet"].backupTo(Stream.runCollect, { maxPause })
  const backups = []
  while (backups.length < 3) {
    yield* sleepUpTo(400)
    const fate = yield* between(1, 4)
    const exit = yield* Effect.exit(
      fate === 1 ? Effect.timeout(backup(500), yield* between(0, 500)) : backup(fate === 2 ? 30 : 5_000)
    )
    if (Exit.isSuccess(exit)) backups.push(exit.value)
    else situations.note(String(exit.cause).includes("maxPause") ? "a pause lapses" : "a backup is killed")
  }

  const idsOf = (map: typeof sent) =>
    Effect.map(Effect.provideContext(Direct.all(map.entries()), direct), (all) => all.flat().sort(([a], [b]) => a - b))
  for (const files of backups) {
    const restore = Tool["~wholeSet"].restoreFrom((index) => Stream.fromIterable(files[index]!), { replace: true })
    const killed = yield* Effect.forkChild(restore)
    yield* sleepUpTo(400)
    situations.note("a restore is killed", killed.pollUnsafe() === undefined)
    yield* Fiber.interrupt(killed)
    yield* sleepUpTo(200)
    yield* restore
    isSending = false
    const isSettled = Effect.zipWith(idsOf(sent), idsOf(arrived), (a, b) => String(a) === String(b))
    yield* Effect.exit(until(isSettled, { pause: Effect.sleep(1_000), maxPauses: 60 }))
    // Leaves time for a worker's scan of the outboxes to deliver a duplicate.
    yield* Effect.sleep("7 seconds")
    assert.deepStrictEqual(yield* idsOf(arrived), yield* idsOf(sent))
    isSending = true
    yield* sleepUpTo(1_000)
  }
})

const firstSeed = Number(process.env["WEFT_SEED"] ?? 1)
const seeds = Array.from({ length: isFullScale ? 60 : 3 }, (_, i) => firstSeed + i)

it.each(seeds)(
  "after a restore, each send has taken effect once, or is gone with its transaction (WEFT_SEED=%i)",
  { timeout: 600_000 },
  (seed) => simulate(Random.withSeed(scenario, seed))
)

it("the runs have reached each listed situation", () => situations.assertAllReached())
