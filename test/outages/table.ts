/**
 * Each public operation that waits or streams, as a row. A healthy process produces the numbers 1, 2 and 3, and the
 * operation under test must see each exactly once. `complete.test.ts` compares the names of the rows with the API.
 *
 * The test of time limits also runs `prepare` and `produce` in an outage, so it covers the writes of each kind.
 */
import { Effect, Layer, Option, Schema, Stream, SubscriptionRef } from "effect"
import { PersistedQueue } from "effect/persistence"
import { DurableDeferred, Workflow } from "effect/workflow"
import {
  type Changes,
  Coordination,
  DBytes,
  DCounter,
  DDoc,
  DJobs,
  DList,
  DMap,
  DQueue,
  DRef,
  DSet,
  DTopic,
  Lock,
  Store,
  Tx,
  View
} from "@weft/domain"
import * as InboxCells from "@weft/domain/core/InboxCells"
import { encodePart } from "@weft/domain/core/keys/KeyCodec"
import * as WeftPersistedQueue from "@weft/domain/effect/WeftPersistedQueue"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { Operation } from "@weft/domain/unstable"
import * as ServerQuery from "@weft/server/ServerQuery"
import * as ServerWorkflow from "@weft/server/ServerWorkflow"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"
import { layerInstantCrypto } from "../../packages/server/test/support/orders.ts"

export type Step = Effect.Effect<unknown, unknown, any>

/**
 * Records a number. It may then wait for an outage, so that the acknowledgement and the next call happen during the
 * outage.
 */
type See = (n: number) => Effect.Effect<void>

interface Subject<H> {
  readonly make: (name: string) => H
  /** Runs before the consumer starts. */
  readonly prepare?: (handle: H) => Step
  /** Runs from the start for each number, and keeps the consumer waiting until `release` ends. */
  readonly hold?: (handle: H, n: number, release: Effect.Effect<void>) => Step
  readonly produce?: (handle: H, n: number) => Step
  /** A client of a server does not have the operation. */
  readonly isLocal?: true
  /** Only a client of a server has the operation. */
  readonly isRemote?: true
  /** The operation may fail in an outage until it has begun to wait. */
  readonly mustWaitFirst?: true
  /**
   * The operation is a worker whose handler calls the store. After an interruption, that handler first has the worker's
   * `grace`.
   */
  readonly usesGrace?: true
}

export interface Row<H = any> extends Subject<H> {
  readonly consume: (handle: H, see: See) => Step
}

export const numbers = [1, 2, 3]

const row = <H>(subject: Subject<H>, consume: Row<H>["consume"]): Row => ({ ...subject, consume })
const subject = <H>(make: (name: string) => H, rest: Omit<Subject<H>, "make">): Subject<H> => ({ make, ...rest })

/** Waits for each number, and then for a fourth that never comes. */
const forEachNumber = (wait: (n: number) => Step) => Effect.forEach([...numbers, 4], wait)

const repeating = <H>(of: Subject<H>, next: (handle: H, see: See) => Step) =>
  row(of, (handle, see) => Effect.forever(Effect.scoped(next(handle, see))))

/** Elements without one of the numbers, such as a first snapshot, don't count. */
const streaming = <H, A>(
  of: Subject<H>,
  open: (handle: H) => Stream.Stream<A, unknown, any>,
  numberOf: (element: A) => unknown
) =>
  row(of, (handle, see) =>
    Stream.runForEach(open(handle), (element) =>
      Effect.forEach(
        numbers.filter((n) => n === numberOf(element)),
        see
      )
    )
  )

/** `follow` of a client begins with a new snapshot after a lost connection. */
const following = <H>(
  of: Subject<H>,
  open: (
    handle: H
  ) => Stream.Stream<Changes.Followed<number, unknown> | Changes.Difference<number, unknown>, unknown, any>
) =>
  streaming(
    of,
    (h) =>
      Stream.changes(
        Stream.map(open(h), (each) => (each._tag === "Snapshot" ? each.entries.at(-1)?.[0] : keyOf(each)))
      ),
    Number
  )

/** A stream of entries ends, so the consumer starts it again until it has the next number. */
const scanning = <H>(of: Subject<H>, open: (handle: H) => Stream.Stream<readonly [number, number], unknown, any>) =>
  row(of, (h, see) =>
    forEachNumber((n) =>
      Effect.andThen(
        Effect.repeat(Effect.delay(Stream.runCollect(open(h)), 1000), {
          until: (all) => all.some(([key]) => key === n)
        }),
        see(n)
      )
    )
  )

const valueOf = (change: object) => "value" in change && change.value
const keyOf = (change: object) => "value" in change && "key" in change && change.key

const value = Schema.Int
const queue = subject((name) => DQueue.make(name, { value }), { produce: (h, n) => h.offer(n) })
const fullQueue = subject((name) => DQueue.make(name, { value, capacity: 1 }), {
  prepare: (h) => h.offer(0),
  produce: (h) => h.poll,
  mustWaitFirst: true
})
const map = subject((name) => DMap.make(name, { key: value, value }), { produce: (h, n) => h.set(n, n) })
const indexed = subject(
  (name) => DMap.indexed(name, { key: value, value, indexes: { n: { key: value, of: (n) => [n] } } }),
  { produce: (h, n) => h.set(n, n) }
)
const set = subject((name) => DSet.make(name, { value }), { produce: (h, n) => h.add(n) })
const ref = subject((name) => DRef.make(name, { value, initial: 0 }), { produce: (h, n) => h.set(n) })
const localRef = { ...ref, isLocal: true } as const
const counter = subject((name) => DCounter.make(name), { produce: (h, n) => h.set(n) })
const list = subject((name) => DList.make(name, { value }), { produce: (h, n) => h.append(n) })
const bytes = subject((name) => DBytes.make(name), { produce: (h, n) => h.write(0, Uint8Array.of(n)) })
const doc = subject((name) => DDoc.make(name, { value: Schema.Struct({ n: value }), initial: { n: 0 } }), {
  produce: (h, n) => h.at("n").set(n)
})
const topic = subject((name) => DTopic.make(name, { value }), {
  prepare: (h) => h.subscribe("reader"),
  produce: (h, n) => h.publish(n)
})
const jobs = subject((name) => DJobs.make(name, { value }), { produce: (h, n) => h.add(n, { id: `${n}` }) })
/** Makes the scheduler of a queue begin a tick immediately, by adding the job 0, which is soon due. */
const nudge = (name: string) => DJobs.make(name, { value }).add(0, { delay: 100 })
/** This store has no SQL, so a commit writes the rows that `add_job` would. The scheduler's ticks find them. */
const jobsBySql = subject((name) => DJobs.make(name, { value }), {
  produce: ({ name }, n) =>
    Operation.make(Store, "addRow", (tx) => {
      const json = JSON.stringify({ id: `${n}`, addedMillis: tx.nowMillis(), options: {}, value: n })
      tx.set(InboxCells.rowKey(name, "waiting", encodePart(n)), InboxCells.rowValue(json))
    }).pipe(Effect.andThen(nudge(name)))
})
const addedJobs = subject((name) => DJobs.make(name, { value, result: value, keepCompleted: "1 hour" }), {
  prepare: (h) => forEachNumber((n) => h.add(n, { id: `${n}` })),
  produce: (h) => h.process(Effect.succeed)
})
const space = subject((name) => StoreTupleSpace.make(name, { tuple: Schema.Tuple([Schema.String, value]) }), {
  produce: (h, n) => h.out(["n", n])
})
const tree = subject((name) => Lock.make(name), { hold: (h, n, release) => h.write(`/${n}`).withLock(release) })
const tools = (rest: Omit<Subject<Coordination.Coordination<Store>>, "make">) =>
  subject(() => Coordination.make(), rest)

const locking = (lockOf: (all: Coordination.Coordination<Store>, name: string) => Lock.AnyLock<Store>) =>
  row(tools({ hold: (h, n, release) => lockOf(h, `${n}`).withLock(release) }), (h, see) =>
    forEachNumber((n) => lockOf(h, `${n}`).withLock(see(n)))
  )

/** `subscribe` is an ordinary write, which fails in an outage. */
const subscription = (h: DTopic.DTopic<number>) => Effect.eventually(Effect.delay(h.subscribe("reader"), 200))

const queried = DRef.make("queried", { value, initial: 0 })
const query = subject((name) => ServerQuery.make(name, { payload: {}, success: value, run: () => queried.get }), {
  produce: (_, n) => queried.set(n)
})

const persisted = subject(
  (name) =>
    Effect.provide(
      PersistedQueue.make({ name, schema: value }),
      Layer.provide(PersistedQueue.layer, WeftPersistedQueue.layerStore())
    ),
  { produce: (h, n) => Effect.flatMap(h, (made) => made.offer(n)), isLocal: true }
)

const workflow = subject((name) => Workflow.make(name, { payload: { n: value }, idempotencyKey: ({ n }) => `${n}` }), {
  produce: (h, n) => Effect.provide(h.execute({ n }, { discard: true }), WeftWorkflow.layer()),
  isLocal: true
})

const Go = DurableDeferred.make("go")
const Awaited = Workflow.make("Awaited", { payload: { n: value }, idempotencyKey: ({ n }) => `${n}`, success: value })
const awaitedId = (n: number) => Effect.provide(Awaited.executionId({ n }), layerInstantCrypto)
const withEngine = Effect.provide([WeftWorkflow.layer(), layerInstantCrypto])
/** A worker runs only while an execution ends, so that it does not outlive a reset or a drop. */
const servedWorkflow = subject(() => ServerWorkflow.make(Awaited), {
  prepare: () => withEngine(forEachNumber((n) => Awaited.execute({ n }, { discard: true }))),
  produce: (_, n) =>
    Effect.gen(function* () {
      const token = yield* DurableDeferred.tokenFromPayload(Go, { workflow: Awaited, payload: { n } })
      yield* DurableDeferred.succeed(Go, { token, value: undefined })
      const worker = Awaited.toLayer((payload) => Effect.as(DurableDeferred.await(Go), payload.n))
      yield* Effect.provide(Awaited.execute({ n }), worker)
    }).pipe(withEngine),
  isRemote: true
})

/** A row's name is the operation's name, followed by a comma and the variant if there is one. */
export const table: Readonly<Record<string, Row>> = {
  "DQueue.take": repeating(queue, (h, see) => Effect.flatMap(h.take, see)),
  "DQueue.take, in a transaction": repeating({ ...queue, isLocal: true }, (h, see) =>
    Effect.flatMap(Tx.transact(h.take), see)
  ),
  "DQueue.takeN": repeating(queue, (h, see) => Effect.flatMap(h.takeN(1), Effect.forEach(see))),
  "DQueue.takeBetween": repeating(queue, (h, see) => Effect.flatMap(h.takeBetween(1, 9), Effect.forEach(see))),
  "DQueue.worker": row(queue, (h, see) => h.worker(see)),
  "DQueue.process": repeating(queue, (h, see) => h.process(see)),
  "DQueue.takeLeased": repeating(queue, (h, see) =>
    Effect.flatMap(h.takeLeased, ({ done, value }) => Effect.andThen(see(value), done))
  ),
  "DQueue.offer": row(fullQueue, (h, see) => forEachNumber((n) => Effect.andThen(h.offer(n), see(n)))),
  "DQueue.offerAll": row(fullQueue, (h, see) => forEachNumber((n) => Effect.andThen(h.offerAll([n]), see(n)))),
  "DQueue.stream": streaming(queue, (h) => h.stream, Number),
  "DQueue.changes": streaming(queue, (h) => h.changes(), valueOf),
  "DMap.changes": streaming(map, (h) => h.changes(), valueOf),
  "DMap.follow": following(map, (h) => h.follow()),
  "RangeReads.stream, of a map": scanning(map, (h) => h.stream()),
  "RangeReads.stream, of an index": scanning(indexed, (h) => h.by.n.stream()),
  "MapIndex.follow": following(indexed, (h) => h.by.n.follow()),
  "DSet.changes": streaming(set, (h) => h.changes(), keyOf),
  "DSet.follow": following(set, (h) => h.follow()),
  "DRef.changes": streaming(ref, (h) => h.changes(), valueOf),
  "DCounter.changes": streaming(counter, (h) => h.changes(), valueOf),
  "DList.changes": streaming(list, (h) => h.changes(), valueOf),
  "DBytes.changes": streaming(
    bytes,
    (h) => h.changes(),
    (change) => "value" in change && change.value[0]
  ),
  "DDoc.changes": streaming(doc, (h) => h.changes(), valueOf),
  "StoreStatics.changes": streaming(
    subject((name) => DSet.make(name, { value: Schema.String }), {
      produce: (h, n) => h.add(`raw ${n}`),
      isLocal: true
    }),
    () => Store.changes(),
    (change) =>
      change._tag === "Commit" &&
      numbers.find((n) => change.changes.some(({ after, key }) => after !== undefined && key.includes(`raw ${n}`)))
  ),
  // A subscription that nobody reads would keep the messages, so they would stay due.
  "DTopic.messages": streaming({ ...topic, prepare: (h) => h.values({ limit: 1 }) }, (h) => h.messages(), valueOf),
  "Subscription.take": row({ ...topic, isLocal: true }, (h, see) =>
    Effect.flatMap(subscription(h), ({ take }) => Effect.forever(Effect.flatMap(take, (message) => see(message.value))))
  ),
  "Subscription.process": row(topic, (h, see) =>
    Effect.flatMap(subscription(h), ({ process }) => Effect.forever(process((message) => see(message.value))))
  ),
  "Subscription.worker": row(topic, (h, see) =>
    Effect.flatMap(subscription(h), ({ worker }) => worker((message) => see(message.value)))
  ),
  "DJobs.worker": row(jobs, (h, see) => h.worker(see)),
  "DJobs.worker, with calls of its run": row({ ...jobs, usesGrace: true }, (h, see) =>
    h.worker((n, run) => Effect.all([see(n), run.progress(n), run.check, run.complete()]))
  ),
  "DJobs.worker, which relays the inbox": row(jobsBySql, (h, see) => h.worker((n) => (n === 0 ? Effect.void : see(n)))),
  "DJobs.worker, beside declared schedules": row({ ...jobs, mustWaitFirst: true }, (h, see) =>
    Effect.scoped(Effect.andThen(h.declareSchedules([], { name: "shop" }), h.worker(see)))
  ),
  "DJobs.batchWorker": row(jobs, (h, see) =>
    h.batchWorker((all) => Effect.forEach(all, (job) => Effect.exit(see(job.value))), { size: 2 })
  ),
  "DJobs.process": repeating(jobs, (h, see) => h.process(see)),
  "DJobs.awaitResult": row(addedJobs, (h, see) => forEachNumber((n) => Effect.flatMap(h.awaitResult(`${n}`), see))),
  "DJobs.events": streaming(
    jobs,
    (h) => h.events(),
    (event) => event._tag === "Added" && Number(event.id)
  ),
  "TupleSpace.take": repeating(space, (h, see) => Effect.flatMap(h.take(["n", any]), ([, n]) => see(n))),
  "TupleSpace.worker": row(space, (h, see) => h.worker(["n", any], ([, n]) => see(n))),
  "TupleSpace.process": repeating(space, (h, see) => h.process(["n", any], ([, n]) => see(n))),
  "TupleSpace.takeLeased": repeating(space, (h, see) =>
    Effect.flatMap(h.takeLeased(["n", any]), ({ done, tuple }) => Effect.andThen(see(tuple[1]), done))
  ),
  "TupleSpace.read": row(space, (h, see) => forEachNumber((n) => Effect.andThen(h.read(["n", n]), see(n)))),
  "TupleSpace.notify": streaming(
    space,
    (h) => h.notify(["n", any]),
    (notice) => notice._tag === "Out" && notice.tuple[1]
  ),
  "Tx.retry": row({ ...localRef, mustWaitFirst: true }, (h, see) =>
    forEachNumber((n) =>
      Effect.andThen(Tx.transact(Effect.flatMap(h.get, (now) => Effect.andThen(Tx.check(now === n), h.set(0)))), see(n))
    )
  ),
  "Tx.live": streaming(localRef, (h) => Tx.live(h.get), Number),
  "View.make": streaming(
    localRef,
    (h) =>
      Stream.unwrap(Effect.map(View.make(h.get), (view) => SubscriptionRef.changes(view.ref))).pipe(
        Stream.mapEffect((viewed) =>
          viewed.error?.isOutage === false ? Effect.fail(viewed.error) : Effect.succeed(viewed.value)
        ),
        Stream.changes
      ),
    Number
  ),
  "Query.live": streaming(query, (h) => h.live({}), Number),
  "AnyLock.withLock": row(tree, (h, see) => forEachNumber((n) => h.write(`/${n}`).withLock(see(n)))),
  "AnyLock.withLock, with a timeout": row({ ...tree, mustWaitFirst: true }, (h, see) =>
    forEachNumber((n) =>
      Effect.andThen(h.request({ write: [`/${n}`] }, { timeout: "1 hour" }).withLock(Effect.void), see(n))
    )
  ),
  "AnyLock.withLock, of a mutex": locking((all, name) => all.mutex(name)),
  "AnyLock.withLock, of a semaphore": locking((all, name) => all.semaphore(name, { permits: 1 }).take()),
  "AnyLock.withLock, with modes": locking((all, name) =>
    all.modes(name, { alone: (held) => held.count("alone") === 0 }).lock("alone")
  ),
  "AnyLock.scoped": row(tree, (h, see) =>
    forEachNumber((n) => Effect.scoped(Effect.andThen(h.write(`/${n}`).scoped, see(n))))
  ),
  "Held.upgrade": row(tree, (h, see) =>
    Effect.flatMap(h.write("/own").scoped, (held) =>
      forEachNumber((n) => Effect.andThen(held.upgrade({ write: [`/${n}`] }), see(n)))
    )
  ),
  "Latch.await": row(tools({ produce: (h, n) => h.latch(`${n}`, { count: 1 }).countDown() }), (h, see) =>
    forEachNumber((n) => Effect.andThen(h.latch(`${n}`, { count: 1 }).await, see(n)))
  ),
  "Barrier.await": repeating(tools({ produce: (h) => h.barrier("meeting", { parties: 2 }).await }), (h, see) =>
    Effect.flatMap(h.barrier("meeting", { parties: 2 }).await, ({ generation }) => see(generation + 1))
  ),
  "Election.lead": row(tools({ hold: (h, n, release) => h.election(`${n}`).lead(() => release) }), (h, see) =>
    forEachNumber((n) => h.election(`${n}`).lead(() => see(n)))
  ),
  "Election.terms": streaming(
    tools({
      hold: (h, n, release) =>
        Effect.delay(
          h.election("watched").lead(() => release, { owner: `${n - 1}` }),
          50 * n
        )
    }),
    (h) => h.election("watched").terms,
    (term) => Option.isSome(term) && Number(term.value.leader)
  ),
  "WeftPersistedQueue.layerStore": row(persisted, (h, see) =>
    Effect.flatMap(h, (made) => Effect.forever(made.take(see)))
  ),
  "RemoteWorkflow.awaitResult": row(servedWorkflow, (h: any, see) =>
    forEachNumber((n) =>
      awaitedId(n).pipe(
        Effect.flatMap(h.awaitResult),
        Effect.flatMap((result) => see(Number(result)))
      )
    )
  ),
  "WeftWorkflow.layer": row({ ...workflow, usesGrace: true }, (h, see) =>
    Layer.launch(
      Layer.provide(
        h.toLayer(({ n }) => see(n)),
        WeftWorkflow.layer()
      )
    )
  )
}
