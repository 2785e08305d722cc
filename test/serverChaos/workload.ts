/**
 * The application that the clients of a fault run execute (`clientWorker.ts`). An order is a transfer between accounts
 * that also adds a job, a message and a tuple. Whichever process handles one of these counts it. In the end, everything
 * must have been counted once.
 *
 * The application exists in two forms, which share their data: `onStore` for a client of the raw store, and `typedOver`
 * for a client with typed handles.
 */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import type * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { DJobs, DMap, DTopic, Store, type StoreError, Tx } from "@weft/domain"
import * as Coordination from "@weft/domain/Coordination"
import * as Lock from "@weft/domain/Lock"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"
import { hasCode } from "@weft/domain/internal/errors"
import * as Client from "@weft/server/Client"
import * as Collections from "@weft/server/Collections"
import * as RemoteStore from "@weft/server/RemoteStore"
import * as ServerFunction from "@weft/server/ServerFunction"
import * as ServerQuery from "@weft/server/ServerQuery"
import { type ClientKind, lockOf, type Order, stepKey, steps } from "./ledger.ts"

const counts = DMap.make("counts", { key: Schema.String, value: Schema.Int })
const jobs = DJobs.make("jobs", { value: Schema.String })
const topic = DTopic.make("topic", { value: Schema.String })
const space = StoreTupleSpace.make("space", { tuple: Schema.Tuple([Schema.String]) })
const locks = Lock.make("locks")
const election = Coordination.election("leader")
const journal = DTopic.make("journal", { value: Schema.Tuple([Schema.String, Schema.Int]) })

const add = ServerFunction.make("add", {
  payload: { key: Schema.String, amount: Schema.Int },
  success: Schema.Void,
  run: ({ amount, key }) => counts.modifyAt(key, (count) => Option.some(Option.getOrElse(count, () => 0) + amount))
})

const once = (step: (typeof steps)[number], id: string) => ({ key: stepKey(step, id), amount: 1 })

const transfer = ServerFunction.make("transfer", {
  payload: { id: Schema.String, from: Schema.String, to: Schema.String, amount: Schema.Int },
  success: Schema.Void,
  run: Effect.fnUntraced(function* ({ amount, from, id, to }) {
    yield* add({ key: from, amount: -amount })
    yield* add({ key: to, amount })
    yield* add(once("transfer", id))
    yield* jobs.add(id)
    yield* topic.publish(id)
    yield* space.out([id])
  })
})

const completeJob = ServerFunction.make("completeJob", {
  payload: { id: Schema.String, lease: ServerFunction.Lease },
  success: Schema.Void,
  error: DJobs.LeaseLost,
  run: ({ id, lease }) => Effect.andThen(add(once("job", id)), ServerFunction.complete(jobs, lease))
})

const isHandled = ServerQuery.make("isHandled", {
  payload: { id: Schema.String },
  success: Schema.Boolean,
  run: ({ id }) => Effect.map(counts.getMany(steps.map((step) => stepKey(step, id))), (all) => all.every(Option.isSome))
})

/** What the servers offer to typed clients. */
export const offered = { add, completeJob, counts, election, isHandled, jobs, journal, locks, space, transfer }

const remote = Collections.remote(offered)

type Work = Effect.Effect<unknown, unknown, any>

export interface Application {
  readonly kind: ClientKind
  readonly connect: (url: string) => Layer.Layer<any, StoreError>
  /** Places an order, and waits until all its steps are done. */
  readonly place: (order: Order) => Work
  /**
   * Handles the jobs, messages and tuples of orders, and is a candidate in the leader election. Ends only by a failure,
   * such as a lost lock.
   */
  readonly work: Work
  /** Holds a lock. Operations inside fail if it is lost. */
  readonly holding: (name: string, work: Work) => Work
}

/**
 * Retries a call while the server is overloaded, which can happen on a slow machine after a fault. A refused call has
 * changed nothing. The time of the retries counts as part of the stall.
 */
const retrying = <A, R>(call: Effect.Effect<A, StoreError, R>) =>
  Effect.retry(call, { while: ({ reason }) => reason._tag === "Overloaded", schedule: Schedule.spaced(100) })

/** Remote handles have the methods of the local ones, so most of the application is the same. */
const applicationOn = (
  h: Pick<typeof offered, "add" | "counts" | "election" | "isHandled" | "locks" | "space" | "transfer">,
  workers: ReadonlyArray<Work>
): Pick<Application, "holding" | "place" | "work"> => {
  /** Increments a count by a read and a write in separate transactions, so only the lock prevents a lost update. */
  const countUnderLock = Effect.fnUntraced(
    function* (key: string) {
      const count = yield* retrying(h.counts.get(key))
      yield* retrying(h.counts.set(key, Option.getOrElse(count, () => 0) + 1))
    },
    (counted, key) => h.locks.write(`/shared/${key}`).withLock(counted)
  )
  const handleTuple = Effect.gen(function* () {
    const { done, tuple } = yield* h.space.takeLeased([any])
    // The tuple is counted in a commit of its own, before `done`. It would be delivered again only if this process lost
    // its lease, and no fault of a server may cause that.
    yield* retrying(h.add(once("tuple", tuple[0])))
    // The session may end before a server has confirmed `done`. It is safe to ignore that here: if the tuple is then
    // delivered again, the check at the end of the run finds that it was counted twice.
    yield* Effect.catchIf(
      done,
      ({ reason }) => reason._tag === "CommitUnknown",
      () => Effect.void
    )
  })
  const lead = h.election.lead(() => Effect.andThen(retrying(h.add({ key: "terms", amount: 1 })), Effect.never))
  const untilHandled = (id: string) => Stream.runDrain(Stream.takeUntil(h.isHandled.live({ id }), (is) => is))
  return {
    place: (order) =>
      Effect.andThen(
        retrying(h.transfer(order)),
        Effect.all([untilHandled(order.id), countUnderLock(lockOf(order))], { concurrency: 2 })
      ),
    work: Effect.all([...workers, Effect.forever(Effect.scoped(handleTuple)), lead], { concurrency: "unbounded" }),
    holding: (name, work) => h.locks.write(`/own/${name}`).withLock(work)
  }
}

const handleMessages = Effect.flatMap(topic.subscribe("all", { from: "start" }), ({ take }) =>
  Effect.forever(Tx.transact(Effect.flatMap(take, ({ value }) => add(once("message", value)))))
)

export const onStore: Application = {
  kind: "store",
  connect: (url) => Store.layer(RemoteStore.layer({ url })),
  ...applicationOn(offered, [
    jobs.worker((id, run) => Tx.transact(Effect.andThen(add(once("job", id)), run.complete())), { concurrency: 4 }),
    handleMessages
  ])
}

/**
 * The application with typed handles. It handles no messages, because taking and counting a message in one step needs a
 * transaction, which such a client can't run.
 */
export const typedOver = (scheme: "weft" | "ws"): Application => ({
  kind: "typed",
  connect: (url) => Client.layer(offered, url.replace("weft", scheme)),
  // Remote handles have the methods of local ones, and `connect` provides what they need.
  ...applicationOn(remote as unknown as typeof offered, [
    remote.jobs.worker((id, { lease }) => remote.completeJob({ id, lease }), { concurrency: 2 })
  ])
})

/** The most publications that `keepJournal` has in flight. More could overload a slow machine. */
const entriesInFlight = 4

/** Time between two entries of a journal, in milliseconds. */
const journalMillis = 300

/**
 * Tests the order of pipelined calls. Publishes the numbers 0, 1, 2 and so on to the topic `journal` until `isOver`,
 * without waiting for each response, and listens to that topic meanwhile. A final -1 ends the listening. Returns the
 * numbers that it has published, and those that it has heard.
 */
export const keepJournal = Effect.fnUntraced(function* (name: string, isOver: () => boolean) {
  const own = remote.journal.messages({ from: "start" }).pipe(
    Stream.filter(({ value }) => value[0] === name),
    Stream.map(({ value }) => value[1]),
    Stream.takeWhile((number) => number >= 0)
  )
  const publish = (number: number): Effect.Effect<ReadonlyArray<number>, StoreError, Collections.Remote> =>
    Effect.matchEffect(remote.journal.publish([name, number]), {
      onSuccess: () => Effect.succeed([number]),
      onFailure: (error) =>
        error.reason._tag === "Overloaded" || hasCode(error, "Overtaken") ? Effect.succeed([]) : Effect.fail(error)
    })
  const write = Effect.gen(function* () {
    const calls: Array<Fiber.Fiber<ReadonlyArray<number>, StoreError>> = []
    while (!isOver()) {
      if (calls.length >= entriesInFlight) yield* Fiber.join(calls.at(-entriesInFlight)!)
      calls.push(yield* Effect.forkChild(publish(calls.length), { startImmediately: true }))
      yield* Effect.sleep(journalMillis)
    }
    const written = (yield* Fiber.joinAll(calls)).flat()
    return yield* Effect.as(retrying(remote.journal.publish([name, -1])), written)
  })
  return yield* Effect.all({ written: write, heard: Stream.runCollect(own) }, { concurrency: 2 })
})

export const allCounts = Stream.runCollect(counts.stream())
