/**
 * Runs of jobs, held locks, subscriptions, views and leases keep using the store that they came from, even where the
 * program provides another `Store`.
 */
import { expect, it } from "@effect/vitest"
import { Deferred, Effect, Exit, Option, Schema } from "effect"
import { DJobs, DMap, DQueue, DTopic, Lock, Tx, View } from "@weft/domain"
import { StoreTupleSpace } from "@weft/tuplespace"
import { open } from "./twiceKit.ts"

const value = Schema.String
const notes = DMap.make("notes", { key: value, value })
const jobs = DJobs.make("jobs", { value, checkpoint: value, keepCompleted: "1 hour" })

it.live("a job's run uses its own store, and can't join a transaction of another", () =>
  Effect.gen(function* () {
    const [own, tenant] = [yield* open(), yield* open()]
    const id = yield* own(jobs.add("acme"))
    const handled = jobs.process((_, run) =>
      Effect.gen(function* () {
        yield* Effect.all([run.check, run.progress(50), run.saveCheckpoint("half")])
        expect(yield* run.checkpoint).toEqual(Option.some("half"))
        const together = yield* Effect.exit(Tx.transact(Effect.andThen(notes.set("k", "v"), run.complete())))
        expect(String(together)).toContain("StoreMismatch")
        expect(yield* notes.size).toBe(0)
        // The advice of that error is to move the operation out of the transaction.
        yield* run.complete()
        expect(Option.getOrThrow(yield* own(jobs.get(id))).state).toBe("completed")
      }).pipe(tenant)
    )
    yield* own(handled)
  })
)

it.live("the runs of a batch report progress to their own store", () =>
  Effect.gen(function* () {
    const [own, tenant] = [yield* open(), yield* open()]
    const id = yield* own(jobs.add("acme"))
    const reported = yield* Deferred.make<void, unknown>()
    const worker = jobs.batchWorker(
      ([job]) => Effect.as(Deferred.complete(reported, tenant(job!.run.progress(50))), [Exit.void]),
      { size: 1 }
    )
    yield* Effect.forkScoped(own(worker))
    yield* Deferred.await(reported)
    yield* own(jobs.awaitResult(id))
  })
)

it.live("a held lock is upgraded and downgraded in its own store", () =>
  Effect.gen(function* () {
    const [own, other] = [yield* open(), yield* open()]
    const isFree = (lock: typeof writing) => Effect.map(own(lock.withLockIfFree(Effect.void)), Option.isSome)
    const [reading, writing] = [Lock.read("/a"), Lock.write("/a")]
    const held = yield* own(reading.scoped)
    yield* other(held.upgrade({ write: ["/a"] }))
    expect(yield* isFree(reading)).toBe(false)
    yield* other(held.downgrade({ read: ["/a"] }))
    expect([yield* isFree(reading), yield* isFree(writing)]).toEqual([true, false])
  })
)

it.live("a subscription's worker reads and locks in its own store, and its handler has the caller's", () =>
  Effect.gen(function* () {
    const [own, tenant] = [yield* open(), yield* open()]
    const topic = DTopic.make("topic", { value })
    const reader = yield* own(Effect.tap(topic.subscribe("mail"), topic.publish("ours")))
    yield* Effect.forkScoped(
      tenant(reader.worker(({ value }) => Effect.andThen(notes.set("read", value), Effect.never), { grace: 0 }))
    )
    expect(yield* tenant(Tx.transact(Effect.tap(notes.values(), (all) => Tx.check(all.length > 0))))).toEqual(["ours"])
    expect([yield* own(Lock.names()), yield* tenant(Lock.names())]).toEqual([["weft.topic.topic"], []])
  })
)

it.live("a subscription reads, seeks and is removed in its own store", () =>
  Effect.gen(function* () {
    const [own, tenant] = [yield* open(), yield* open()]
    const topic = DTopic.make("topic", { value })
    const subscribed = (...messages: Array<string>) => Effect.tap(topic.subscribe("mail"), topic.publishAll(messages))
    const reader = yield* own(subscribed("ours"))
    yield* tenant(subscribed("theirs"))
    yield* tenant(reader.process(({ value }) => notes.set("read", value)))
    expect(yield* tenant(notes.values())).toEqual(["ours"])
    yield* tenant(reader.seek("start"))
    expect(String(yield* Effect.exit(tenant(Tx.transact(reader.take))))).toContain("StoreMismatch")
    expect((yield* own(Tx.transact(reader.take))).value).toBe("ours")
    yield* tenant(reader.remove)
    expect([yield* own(topic.subscriptions), yield* tenant(topic.subscriptions)]).toEqual([[], ["mail"]])
  })
)

it.live("a view reads its own store, and can't join a transaction of another", () =>
  Effect.gen(function* () {
    const [own, other] = [yield* open(), yield* open()]
    yield* own(notes.set("k", "v"))
    const view = yield* own(View.make(notes.size))
    expect(yield* other(view.get)).toBe(1)
    expect(String(yield* Effect.exit(other(Tx.transact(view.get))))).toContain("StoreMismatch")
  })
)

it.live("a leased item and a leased tuple are settled in their own store", () =>
  Effect.gen(function* () {
    const [own, other] = [yield* open(), yield* open()]
    const queue = DQueue.make("queue", { value })
    const tuples = StoreTupleSpace.make("tuples", { tuple: Schema.Tuple([value]) })
    yield* own(Effect.andThen(queue.offer("a"), tuples.out(["a"])))
    const leases = own(Effect.all([queue.takeLeased, tuples.takeLeased(["a"])]))
    yield* other(Effect.scoped(Effect.flatMap(leases, ([item, tuple]) => Effect.andThen(item.done, tuple.done))))
    expect(yield* own(Effect.all([queue.poll, tuples.count(["a"])]))).toEqual([Option.none(), 0])
  })
)
