/**
 * Tests that nothing in this package busy-waits. While nothing happens, each operation that waits makes a bounded
 * number of attempts and calls.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as DPriorityQueue from "../../../src/data/collections/queue/DPriorityQueue.ts"
import * as DQueue from "../../../src/data/collections/queue/DQueue.ts"
import * as DTopic from "../../../src/data/collections/topic/DTopic.ts"
import * as Coordination from "../../../src/data/coordination/Coordination.ts"
import * as DJobs from "../../../src/work/jobs/DJobs.ts"
import * as View from "../../../src/data/collections/View.ts"
import * as Lock from "../../../src/data/locks/Lock.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { staysIdle } from "../internal/staysIdle.ts"

type Waiter = Effect.Effect<unknown, unknown, Store>

const value = Schema.Int
const nothing = () => Effect.void
const together = (...waiters: ReadonlyArray<Waiter>): Waiter => Effect.raceAllFirst(waiters)
const twice = (waiter: Waiter): Waiter => together(waiter, waiter)

const map = DMap.make("map", { key: Schema.String, value })
const queue = DQueue.make("queue", { value })
const full = DQueue.make("full", { value, capacity: 1 })
const topic = DTopic.make("topic", { value })
const jobs = DJobs.make("jobs", { value })
const single = DJobs.make("single", { value, maxActive: 1 })
const hourly = DJobs.make("hourly", { value, rateLimit: { max: 1, per: "1 hour" } })

const addTwo = (queue: typeof jobs) => Effect.andThen(queue.add(1), queue.add(2))

const waiters: Readonly<Record<string, Waiter>> = {
  "a worker without jobs": jobs.worker(nothing),
  "workers with free permits": Effect.andThen(jobs.add(1), twice(jobs.worker(nothing, { concurrency: 8 }))),
  "a worker of a paused queue": Effect.all([addTwo(jobs), jobs.pause, jobs.worker(nothing)]),
  "a worker of a queue with a limit, without jobs": single.worker(nothing, { concurrency: 4 }),
  "a worker at maxActive": Effect.andThen(
    addTwo(single),
    single.worker(() => Effect.never, { concurrency: 4, grace: 0 })
  ),
  "a worker at its rate limit": Effect.andThen(addTwo(hourly), hourly.worker(nothing, { concurrency: 4 })),
  "a worker, process and awaitResult before a delayed job": Effect.flatMap(jobs.add(1, { delay: "1 hour" }), (id) =>
    together(jobs.worker(nothing), jobs.process(nothing), jobs.awaitResult(id))
  ),
  "consumers and producers of queues": together(
    twice(queue.take),
    queue.takeN(3),
    queue.process(nothing),
    DPriorityQueue.make("priorities", { value }).take,
    Effect.andThen(full.offer(1), twice(full.offer(2))),
    Effect.andThen(queue.offer(1, { delay: "1 hour" }), Effect.never)
  ),
  "readers of a topic": together(
    Stream.runDrain(topic.messages()),
    Effect.flatMap(topic.subscribe("reader"), (subscription) => subscription.process(nothing))
  ),
  "Tx.retry, a live query, a view and streams of changes": together(
    Tx.transact(Effect.flatMap(map.has("a"), Tx.check)),
    Stream.runDrain(Tx.live(map.entries())),
    Effect.scoped(Effect.andThen(View.make(map.entries()), Effect.never)),
    Stream.runDrain(map.changes()),
    Stream.runDrain(map.follow()),
    Stream.runDrain(jobs.events())
  ),
  "requests for a lock and for permits": together(
    twice(Lock.write("/a").withLock(Effect.never)),
    twice(Coordination.semaphore("permits", { permits: 1 }).take().withLock(Effect.never))
  ),
  "a latch, a barrier and an election": together(
    Coordination.latch("latch", { count: 1 }).await,
    Coordination.barrier("barrier", { parties: 2 }).await,
    twice(Coordination.election("leader").lead(() => Effect.never)),
    Stream.runDrain(Coordination.election("leader").terms)
  )
}

export const idleLaws = Object.entries(waiters).map(([name, waiter]) => ({
  name: `while nothing happens, the work is bounded: ${name}`,
  run: staysIdle(name, waiter)
}))
