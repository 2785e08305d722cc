/** Tests that a store can be backed up while others write, and restored while others use it. */
import { strict as assert } from "node:assert"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import * as Archive from "../../../src/admin/archive/Archive.ts"
import * as Backup from "../../../src/admin/backup/Backup.ts"
import * as Migrations from "../../../src/admin/migrate/Migrations.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as DCounter from "../../../src/data/collections/DCounter.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import * as DTopic from "../../../src/data/collections/topic/DTopic.ts"
import * as Version from "../../../src/core/commits/Version.ts"
import * as Lock from "../../../src/data/locks/Lock.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { chooseSeed, Prng } from "../../../testing/Prng.ts"
import type { Law } from "./concurrentLaws.ts"

const accounts = DMap.make("accounts", { key: Schema.Int, value: Schema.Int })
const transfers = DCounter.make("transfers")
const orders = DQueue.make("orders", { value: Schema.String, redeliverAfter: 0 })
const news = DTopic.make("news", { value: Schema.String })
const printer = Lock.write("/printer")

/** Runs an effect on a new store in memory. */
const elsewhere = <A, E>(self: Effect.Effect<A, E, Store>, version?: Version.Version) =>
  Effect.provide(self, Store.layer(MemoryBackend.layer({ version })))

const backupOf = (options?: Backup.Options<Store>) =>
  Effect.map(Stream.runCollect(Backup.stream(options)), Stream.fromIterable)

/** Some stores have no `raiseEpoch`, so no backup can be restored into them. */
const ifRestorable = (self: Law["run"]): Law["run"] =>
  Effect.flatMap(Store, ({ engine }) => (engine.backend.raiseEpoch === undefined ? Effect.void : self))

/** Moves all money of one account to another. So accounts come and go, but the sum stays. */
const transfer = (from: number, to: number) =>
  Tx.transact(
    Effect.gen(function* () {
      const amount = Option.getOrElse(yield* accounts.remove(from), () => 0)
      yield* accounts.set(to, amount + Option.getOrElse(yield* accounts.get(to), () => 0))
      yield* transfers.increment
    })
  )

const backupDuringWrites = Effect.gen(function* () {
  const seed = chooseSeed()
  const random = new Prng(seed)
  for (const half of [0, 300]) yield* accounts.setMany(Array.from({ length: 300 }, (_, i) => [half + i, 1] as const))
  const write = Effect.provideService(
    Effect.suspend(() => transfer(random.below(700), random.below(700))),
    Store,
    yield* Store
  )
  const writer = yield* Effect.forkChild(Effect.forever(Effect.andThen(write, Effect.sleep(1))))
  const before = yield* transfers.get
  // Whatever the speed of the writer, there are commits between any two pages.
  const backup = yield* backupOf({
    onProgress: () => Effect.orDie(Effect.replicateEffect(write, 8, { discard: true }))
  }).pipe(Effect.ensuring(Fiber.interrupt(writer)))
  const [balances, count] = yield* elsewhere(
    Effect.andThen(Backup.restore(backup), Effect.all([accounts.values(), transfers.get]))
  )
  assert.ok(count >= before + 24, `WEFT_SEED=${seed}`)
  assert.equal(
    balances.reduce((sum, balance) => sum + balance, 0),
    600,
    `WEFT_SEED=${seed}`
  )
})

/** The backup is of a store with much higher versions, whose process holds a lock and an item. */
const restoreFromBusyStore = Effect.gen(function* () {
  const busy = Effect.gen(function* () {
    yield* orders.offerAll(["held", "waiting"])
    yield* news.publish("read")
    const { position } = yield* Tx.transact((yield* news.subscribe("reader", { from: "start" })).take)
    yield* orders.takeLeased
    const { token } = yield* printer.scoped
    return { backup: yield* backupOf(), position, token }
  })
  const old = yield* elsewhere(Effect.scoped(busy), Version.make(7, 1_000_000))
  yield* Backup.restore(old.backup)
  yield* orders.offer("new")
  assert.deepEqual(yield* orders.pollUpTo(5), ["held", "waiting", "new"])
  assert.ok((yield* Effect.scoped(printer.scoped)).token > old.token, "the fencing token has fallen")
  yield* news.publish("new")
  const [next] = yield* Stream.runCollect(Stream.take(news.messages({ from: old.position }), 1))
  const subscribed = yield* Tx.transact((yield* news.subscribe("reader")).take)
  assert.deepEqual([next!.value, subscribed.value], ["new", "new"])
})

/** In the backup, schema number 1 of the queue means a different Schema than in the store. */
const restoreUnderRunningWriters = Effect.gen(function* () {
  const value = Schema.Struct({ name: Schema.String })
  const older = DQueue.make("people", { value: Schema.String })
  const options = { value, migrations: [Migrations.migration(Schema.String, (name) => ({ name }))] }
  const newer = DQueue.make("people", options)
  const backup = yield* elsewhere(Effect.andThen(older.offer("old"), backupOf()))
  yield* accounts.set(1, 1)
  yield* newer.offer({ name: "lost" })
  assert.equal((yield* Effect.flip(Backup.restore(backup))).reason._tag, "InvalidInput")
  const offer = Effect.andThen(Effect.ignore(newer.offer({ name: "new" })), Effect.sleep(1))
  const writers = yield* Effect.forEach([1, 2, 3], () => Effect.forkChild(Effect.forever(offer)))
  // The first restore is killed when it has written everything.
  const stop = ({ phase }: Backup.Progress) => (phase === "write" ? Effect.interrupt : Effect.void)
  yield* Fiber.await(yield* Effect.forkChild(Backup.restore(backup, { replace: true, onProgress: stop })))
  const exported = Stream.runDrain(Archive.export([accounts]))
  for (const use of [newer.size, accounts.get(1), printer.withLockIfFree(Effect.void), backupOf(), exported]) {
    assert.match(String(yield* Effect.flip<unknown, unknown, Store>(use)), /being restored/)
  }
  yield* Backup.restore(backup)
  yield* newer.offer({ name: "new" })
  yield* Fiber.interruptAll(writers)
  // The handle that wrote a value might not decode it.
  const reader = DQueue.make("people", options)
  const names = yield* Tx.transact(Effect.all([reader.values(), reader.size]))
  assert.deepEqual(names[0], [{ name: "old" }, ...Array.from({ length: names[1] - 1 }, () => ({ name: "new" }))])
  assert.equal(yield* accounts.size, 0)
})

/** Laws that run on the host's clock. */
export const backupLaws: ReadonlyArray<Law> = [
  { name: "backup: has the store at one version, while others write", run: backupDuringWrites },
  {
    name: "restore: what processes held is released, and stamps and tokens continue above those of the backup",
    run: ifRestorable(restoreFromBusyStore)
  },
  {
    name: "restore: running processes can't use half-restored data, and then use the schemas of the backup",
    run: ifRestorable(restoreUnderRunningWriters)
  }
]
