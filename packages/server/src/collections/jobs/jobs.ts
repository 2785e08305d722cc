/**
 * Job queues (`DJobs`) over RPC. The handlers of a worker run in the client, which holds their jobs under its session.
 * The client also runs its own `retry`, if it has one. The server decides all else, such as limits and schedules.
 *
 * The first half of this file is the table of operations that the server runs (`jobsTable`). The second half is the
 * handle with which a client calls them (`jobsHandle`). A client names a run by its lease.
 */
import type * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { constUndefined } from "effect/Function"
import type { NoInfer as Uninferred } from "effect/Types"
import type * as Changes from "@weft/domain/Changes"
import type {
  BatchHandler,
  BatchOptions,
  DJobs,
  Filter,
  Job,
  JobEvent,
  JobTimedOut,
  Run,
  State,
  WorkerOptions
} from "@weft/domain/DJobs"
import {
  type AnyPolicy,
  type Attempt,
  type JobPolicy,
  makeOwnRetry,
  type OwnRetry,
  attemptKey,
  Backoffs,
  independently,
  Batches,
  callSite,
  CancelWatch,
  Criteria,
  Definition,
  handleNext,
  inMillis,
  type LeaseLost,
  JobSchemas,
  NoJobResult,
  type NoPromise,
  prefetchingSlots,
  removeSeriesIfDropped,
  repeatSlot,
  requireKnownOptions,
  type Retry,
  RunObserver,
  runWorker,
  searchOf,
  sendable,
  type SlotHandler,
  asHandler,
  attemptAnnotations,
  withTimeLimit,
  WorkerStopping
} from "@weft/domain/internal/client"
import type { BulkActions, JobsForClients, LeasedJob } from "@weft/domain/internal"
import type { StoreError } from "@weft/domain/StoreError"
import type { Transaction } from "@weft/domain/Tx"
import type { ClientSession } from "../../client/ClientSession.ts"
import { outsideRemoteLocks } from "../../client/fences.ts"
import { beginWait } from "../../client/outageRetries.ts"
import type { Remote } from "../../client/Remote.ts"
import { Gap, omittable, wire } from "../../protocol/Wire.ts"
import { changesFeed, withoutStart } from "../changes.ts"
import { exchangeTable, leaseSchemas, leasing, schemaDigestField } from "../leases/exchanges.ts"
import { limitField } from "../fields.ts"
import { controlsHandle, controlsTable } from "./jobControls.ts"
import { deathsTable, withOnDead } from "./deaths.ts"
import { addingHandle, addingTable } from "./adding.ts"
import { bulkHandle, bulkTable, sentCriteria } from "./bulk.ts"
import {
  type Stub,
  collectionKind,
  type CollectionSchemas,
  type KindTypes,
  pointRead,
  rpc,
  type ServerCall,
  signed,
  type Types
} from "../Kind.ts"
import { type HeldLease, leaseLost } from "../leases/HeldLease.ts"
import { Dropped, type LeaseCalls, type WithLease } from "../leases/leases.ts"
import { connectionStateOf, remoteHandlers, revoking, slotLeases } from "../leases/remoteHandlers.ts"
import { SchemaDigest } from "../leases/SchemaDigest.ts"

const ChildPage = Schema.Struct({
  after: Schema.optional(Schema.Struct({ index: Schema.Number })),
  limit: Schema.optional(Schema.Number)
})

/** The handle of a job queue on the server. */
export type LocalJobs<A, B> = DJobs<A, B, any, any> & { readonly forClients: JobsForClients<A, B> }

/** Returns the optional Schemas of a job queue, with their defaults. */
const optionalSchemas = <B>({ checkpoint = Dropped, error = Schema.Null, result = Dropped }: CollectionSchemas) => ({
  checkpoint: wire<any>(checkpoint),
  error: wire<any>(error),
  result: wire<B>(result)
})

const leaseSchemasOf = <A, B>(schemas: CollectionSchemas) => {
  const { error, result } = optionalSchemas<B>(schemas)
  const taken = Schema.Struct({
    id: Schema.String,
    idempotencyKey: Schema.String,
    name: Schema.UndefinedOr(Schema.String),
    value: wire<A>(schemas.value!),
    attempts: Schema.Int,
    scheduledMillis: Schema.UndefinedOr(Schema.Number),
    started: Schema.Number,
    earlier: Schema.Struct({
      series: Schema.Number,
      failures: omittable(Schema.Int),
      firstFailed: omittable(Schema.Number),
      isLast: omittable(Schema.Literal(true))
    }),
    waitedMillis: Schema.Number,
    trace: Schema.UndefinedOr(Schema.String),
    timeoutMillis: Schema.UndefinedOr(Schema.Number)
  })
  return leaseSchemas(wire<Taken<A>>(taken), result, error)
}

const workerTable = <A, B>(h: LocalJobs<A, B>, schemas: CollectionSchemas) => {
  const { checkpoint, result } = optionalSchemas<B>(schemas)
  const id = { id: Schema.String }
  // Runs a function on the `Run` that a client names by its id. Returns `false` if the job no longer belongs to that
  // run.
  const ifStillLeased = (...args: Parameters<typeof h.forClients.use<void>>): Effect.Effect<boolean, StoreError, any> =>
    Effect.map(h.forClients.use(...args), Option.isSome)
  return {
    ...exchangeTable(leaseSchemasOf<A, B>(schemas), {}, (request) => h.forClients.exchange(request)),
    park: rpc("wait", schemaDigestField, Schema.Void, (p) => h.forClients.untilItem(p.schemaDigest), leasing),
    complete: rpc("write", { ...id, result }, Schema.Boolean, (p) => h.forClients.complete(p.id, p.result)),
    progress: rpc("write", { ...id, progress: Schema.Json }, Schema.Boolean, (p) =>
      ifStillLeased(p.id, (run) => run.progress(p.progress))
    ),
    postpone: rpc("write", { ...id, delayMillis: Schema.Number }, Schema.Boolean, (p) =>
      ifStillLeased(p.id, (run) => run.postpone(p.delayMillis))
    ),
    recheck: rpc("write", { ...id, waitedMillis: Schema.Number }, Schema.NullOr(Schema.Number), (p) =>
      h.forClients.recheck(p.id, p.waitedMillis)
    ),
    check: rpc("read", id, Schema.Boolean, (p) => ifStillLeased(p.id, (run) => run.check)),
    /**
     * Reads the checkpoint. The outer `None` means that the job no longer belongs to the run, the inner one that it has
     * no checkpoint.
     */
    checkpoint: rpc("read", id, Schema.Option(Schema.Option(checkpoint)), (p) =>
      h.forClients.use(p.id, (run) => run.checkpoint)
    ),
    saveCheckpoint: rpc(
      "write",
      { ...id, checkpoint },
      Schema.Boolean,
      ({ checkpoint: next, id }, server) =>
        ifStillLeased(id, (run) =>
          server.keeping(next, (merge) => merge(run.checkpoint, next, { root: "checkpoint" }), run.saveCheckpoint)
        ),
      signed
    ),
    cancellations: rpc(
      "wait",
      { seen: Schema.Number },
      Schema.Struct({ version: Schema.Number, runs: Schema.Array(Schema.String) }),
      (p) => h.forClients.cancellations(p.seen),
      leasing
    ),
    /** Promotes delayed jobs and adds the jobs of schedules. A worker keeps this call open until it parks. */
    schedule: rpc("wait", {}, Schema.Void, () => h.forClients.schedule, leasing),
    /** Waits until the queue has work for a parked worker. It needs no session. */
    rest: rpc("wait", { isNew: Schema.Boolean }, Schema.Void, (p) => h.forClients.park(p.isNew), leasing)
  }
}

/** Returns a function that leaves out the parents of a job in queues that the server does not offer. */
const parentFilter = <A, B>(server: ServerCall) =>
  Effect.map(server.offersQueue, (offers) => (job: Job<A, B>) => ({
    ...job,
    parents: job.parents.filter(({ queue }) => offers(queue))
  }))

const jobsTable = <A, B>(h: LocalJobs<A, B>, schemas: CollectionSchemas) => {
  const { error, result } = optionalSchemas<B>(schemas)
  const value = wire<A>(schemas.value!)
  const job = JobSchemas.jobOf(value, result)
  const id = { id: Schema.String }
  return {
    ...controlsTable(h),
    ...workerTable(h, schemas),
    ...addingTable(h, value),
    ...bulkTable(h),
    ...deathsTable(h, value),
    awaitResult: rpc("wait", id, result, (p) => h.awaitResult(p.id), { error: NoJobResult }),
    get: rpc(
      "read",
      id,
      Schema.Option(job),
      (p, server) =>
        Effect.zipWith(h.get(p.id), parentFilter<A, B>(server), (found, hideParents) => Option.map(found, hideParents)),
      pointRead
    ),
    list: rpc(
      "read",
      { filter: Schema.Union([JobSchemas.State, Criteria]), after: Schema.optional(job), ...limitField },
      Schema.Array(job),
      ({ filter, ...page }, server) =>
        // The cast is harmless, because `list` checks its filter.
        Effect.zipWith(h.list(filter as State, page), parentFilter<A, B>(server), (all, hideParents) =>
          all.map(hideParents)
        ),
      // A long search in one transaction would keep conflicting with the workers.
      { runs: "standalone" }
    ),
    failures: rpc("read", id, Schema.Array(JobSchemas.failureOf(error)), (p, server) =>
      Effect.zipWith(h.failures(p.id), server.seesDefects, (all, maySeeDefects) =>
        maySeeDefects ? all : all.map((failure) => ({ ...failure, cause: failure.message }))
      )
    ),
    events: changesFeed(wire<JobEvent | Changes.Gap>(Schema.Union([JobSchemas.JobEvent, Gap])), (p) => h.events(p)),
    oldestAgeMillis: rpc("read", {}, Schema.Number, () => h.oldestAgeMillis),
    counts: rpc("read", {}, JobSchemas.Counts, () => h.counts),
    childrenOf: rpc(
      "read",
      { ...JobSchemas.JobRef.fields, page: Schema.optional(ChildPage) },
      Schema.Array(JobSchemas.childOf(result)),
      (p, server) => Effect.andThen(server.requireQueues([p.queue]), h.childrenOf(p, p.page))
    ),
    cancel: rpc("write", id, Schema.Boolean, (p) => h.cancel(p.id)),
    remove: rpc("write", id, Schema.Boolean, (p) => h.remove(p.id)),
    retry: rpc("write", id, Schema.Boolean, (p, server) => h.forClients.retry(p.id, server.withJobTime({}, 0)), {
      jobsIn: 1
    })
  }
}

type JobsTable<A, B> = ReturnType<typeof jobsTable<A, B>>

/** One run of a job, for a handler in a client. */
export interface RemoteRun<in out B, out C = unknown> extends Run<B, Remote, C> {
  /** Identifies this run. Send it to a function that calls `ServerFunction.complete` or `withRun`. */
  readonly lease: WithLease["lease"]
}

type Handler<A, B, B2, E, R, C = any> = (value: A, run: RemoteRun<B, C>) => Effect.Effect<B2, E, R> & NoPromise<B2>

/** A filter without `where`, because a client can't send a function. */
type SentFilter<F> = Omit<F, "where"> & { readonly where?: never }

/**
 * A job queue on a client. The server keeps the jobs, and the handlers run in the client. It has no `toSql`, and its
 * filters have no `where`.
 */
export interface RemoteJobs<in out A, in out B, out F = unknown, out C = unknown>
  extends
    Omit<
      DJobs<A, B, Remote, F, C>,
      "batchWorker" | "list" | "process" | "toSql" | "worker" | keyof BulkActions<never, never>
    >,
    BulkActions<SentFilter<Filter<never>>, Remote> {
  /**
   * As `DJobs.list`.
   *
   * - Errors: `InvalidInput` for an invalid filter or `limit`. `Undecodable` if this client can't read a job.
   */
  readonly list: (
    filter: State | SentFilter<Exclude<Parameters<DJobs<A, B>["list"]>[0], State>>,
    page?: Parameters<DJobs<A, B>["list"]>[1]
  ) => Effect.Effect<ReadonlyArray<Job<A, B>>, StoreError, Remote>
  /**
   * As `DJobs.worker`. The handlers run here, and so do `retry` and `onDead`.
   *
   * - Errors: `InvalidInput` for an invalid `concurrency` or `grace`, or for `onDead` if the server's queue has one.
   */
  readonly worker: <E, R, B2 extends B = B, R3 = never, R4 = never, R5 = never>(
    handler: Handler<A, B, B2, E, R, C>,
    options?: WorkerOptions & JobPolicy<A, E, R3, R4, R5>
  ) => Effect.Effect<
    never,
    StoreError,
    Remote | Exclude<R, Scope.Scope> | Uninferred<R3 | R4 | Exclude<R5, Transaction>>
  >
  /**
   * As `DJobs.batchWorker`, but the handler runs in this client. Set the option `wait` to let a batch fill.
   * While the handler works on a batch that is not full, the client
   * already takes jobs for the next one.
   *
   * - Errors: `InvalidInput` for a `size` that is not from 1 to 1,000, or an invalid `concurrency` or `grace`.
   */
  readonly batchWorker: <E, R, B2 extends B = B, E2 = unknown, R3 = never, R4 = never, R5 = never>(
    handler: BatchHandler<A, B2, RemoteRun<B, C>, E, R, E2>,
    options: BatchOptions & JobPolicy<A, E | E2, R3, R4, R5>
  ) => Effect.Effect<
    never,
    StoreError,
    Remote | Exclude<R, Scope.Scope> | Uninferred<R3 | R4 | Exclude<R5, Transaction>>
  >
  /**
   * As `DJobs.process`. The handler runs here.
   *
   * - Errors: those of the handler. `LeaseLost` if the job no longer belongs to this run. `JobTimedOut` after the job's
   *   `timeout`. `Denied` without permission.
   */
  readonly process: <B2 extends B, E, R>(
    handler: Handler<A, B, B2, E, R, C>
  ) => Effect.Effect<B2, E | LeaseLost | JobTimedOut | StoreError, Remote | Exclude<R, Scope.Scope>>
}

type Taken<A> = LeasedJob<A> & {
  /** Set when the handler has postponed the job. Its result or error is then ignored. */
  isPostponed?: boolean
}

/** Whether the result of a handler counts. It does not if the handler has postponed its job. */
const isResultNeeded = ({ item }: HeldLease<Taken<unknown>, any>) => item.isPostponed !== true

/** Returns what identifies a run to `CancelWatch`. */
const runOf = ({ item, session }: HeldLease<Taken<unknown>, any>) => ({ session, id: item.id, started: item.started })

type LeaseHandler<A, B, C, E, R> = (lease: HeldLease<Taken<A>, B>, run: RemoteRun<B, any>) => Effect.Effect<C, E, R>

/** Gives a handler the time limit of its job. */
const withJobTimeout =
  <A, B, B2, E, R>(
    definition: Definition,
    handler: Handler<A, B, B2, E, R>
  ): LeaseHandler<A, B, B2, E | JobTimedOut, Exclude<R, Scope.Scope>> =>
  ({ item: { id, timeoutMillis, value } }, run) =>
    definition.around(
      withTimeLimit(asHandler(handler(value, run), attemptAnnotations(run.queue, run)), id, timeoutMillis)
    )

/** Returns a handler for one job, which adds the job to a batch of `batchWorker` and waits for its result. */
const inBatch =
  <A, B, C>(
    batches: Batches<A, C, RemoteRun<B, any>>,
    send: Stub<JobsTable<A, B>>["send"]
  ): LeaseHandler<A, B, C, unknown, never> =>
  (lease, run) =>
    batches.run(
      lease.item.value,
      run,
      (waitedMillis) => lease.call(send("recheck", { id: lease.grant.lease, waitedMillis }), null),
      lease.item.timeoutMillis
    )

/** The wall clock of a client may be wrong. So the store's time is that of the take, plus what has passed here since. */
const attemptOf = (queue: string, { grant, heldMillis, item }: HeldLease<Taken<unknown>, any>): Attempt => ({
  ...item.earlier,
  run: `${queue} ${grant.lease}`,
  now: item.started + Math.floor(heldMillis)
})

const deciderOf = <A>(queue: string, retry: Retry<A>) => {
  const backoffs = new Backoffs(queue, retry)
  return (lease: HeldLease<Taken<A>, any>, cause: Cause.Cause<unknown>) => {
    const job = { ...lease.item, value: Option.some(lease.item.value) }
    return Effect.map(backoffs.decide(job, attemptOf(queue, lease), cause), sendable)
  }
}

/** Lets the `retry` of a worker decide before that of the client's queue, and before the server. */
const withOwnRetry = <A, B>(calls: LeaseCalls<Taken<A>, B>, ownRetry: OwnRetry): LeaseCalls<Taken<A>, B> => ({
  ...calls,
  decide: (lease, cause) => {
    const own = ownRetry(lease.item, attemptOf(calls.name, lease), cause, lease.ending?.end._tag === "Succeeded")
    return Effect.flatMap(own, (made) => (made === undefined && calls.decide?.(lease, cause)) || Effect.succeed(made))
  }
})

const leaseCalls = <A, B>(
  stub: Stub<JobsTable<A, B>>,
  schemas: CollectionSchemas,
  label: string
): LeaseCalls<Taken<A>, B> => ({
  ...stub,
  schemas: leaseSchemasOf<A, B>(schemas),
  isBalanced: true,
  exchangers: new WeakMap(),
  schemaDigest: new SchemaDigest(schemas.value!),
  park: (schemaDigest) => stub.send("park", { schemaDigest }),
  isTyped: schemas.error && Schema.is(schemas.error),
  decide: schemas.retry === undefined ? undefined : deciderOf(stub.name, schemas.retry as Retry<A>),
  labelOf: ({ id }) => `${label}: job ${JSON.stringify(id)}`
})

/** What a worker needs to park. */
const parkerOf = <A, B>({ connection, send, store }: Pick<Stub<JobsTable<A, B>>, "connection" | "send" | "store">) => ({
  leaseMillis: Effect.gen(function* () {
    const session = yield* (yield* connection).session(store)
    // The server decides the lease duration. If the session can't be opened, the takes report that.
    yield* Effect.ignore(session.opened)
    return session.leaseMillis
  }),
  parker: {
    untilWork: (isNew: boolean) => Effect.as(send("rest", { isNew }), "job" as const),
    // Only the server knows the queue's maintenance tasks. If one is due, the next call of the RPC `rest` returns
    // immediately.
    hasWork: Effect.succeed(false)
  }
})

const runClientWorker = <A, B>(
  stub: Pick<Stub<JobsTable<A, B>>, "connection" | "send" | "store">,
  calls: LeaseCalls<Taken<A>, B>,
  options: (WorkerOptions & AnyPolicy) | undefined,
  handler: SlotHandler<HeldLease<Taken<A>, B>, B> & { readonly label: string }
) => {
  // A worker parks as a whole (`runWorker.ts`), so its individual takes never park.
  const leases = slotLeases({ ...calls, park: undefined })
  return runWorker({
    label: handler.label,
    options,
    ...connectionStateOf(stub.connection),
    ...parkerOf<A, B>(stub),
    scheduler: () => ({ begin: Effect.void, loops: [stub.send("schedule", {})], stop: Effect.void }),
    start: (capacity, running, context) => {
      const slots = prefetchingSlots(leases, capacity, context)
      const loop = () =>
        Effect.provideService(repeatSlot(handleNext(slots, handler, running)), WorkerStopping, running.stopping)
      return { loops: Array.from({ length: capacity.concurrency }, loop), stop: slots.stop, stopIfIdle: () => true }
    }
  })
}

const remoteRunOf = <A, B>({ name, send }: Stub<JobsTable<A, B>>, lease: HeldLease<Taken<A>, B>): RemoteRun<B, any> => {
  const { item, session } = lease
  const id = lease.grant.lease
  const orFailIfLost = (step: Effect.Effect<boolean, StoreError, Remote>) =>
    Effect.flatMap(lease.call(step, false), (isStillLeased) =>
      isStillLeased ? Effect.void : Effect.fail(leaseLost(name, item.id))
    )
  return {
    queue: name,
    id: item.id,
    idempotencyKey: item.idempotencyKey,
    name: item.name,
    attempts: item.attempts,
    scheduledMillis: item.scheduledMillis,
    lease: { session: session.id, id },
    complete: (...[result]: ReadonlyArray<any>) => orFailIfLost(send("complete", { id, result })),
    // Most handlers use neither, so their calls are built only when they run.
    check: Effect.suspend(() => orFailIfLost(send("check", { id }))),
    checkpoint: Effect.suspend(() =>
      Effect.flatMap(lease.call(send("checkpoint", { id }), Option.none()), (found) =>
        Effect.fromOption(found, () => leaseLost(name, item.id))
      )
    ),
    saveCheckpoint: (checkpoint) => orFailIfLost(send("saveCheckpoint", { id, checkpoint })),
    progress: (progress) => independently(orFailIfLost(send("progress", { id, progress }))),
    postpone: (delay) =>
      Effect.flatMap(inMillis("A delay", delay), (delayMillis) =>
        Effect.map(orFailIfLost(send("postpone", { id, delayMillis })), () => void (item.isPostponed = true))
      ),
    [attemptKey as symbol]: { attempt: () => Effect.sync(() => attemptOf(name, lease)) }
  }
}

const workersOf = <A, B>(
  stub: Stub<JobsTable<A, B>>,
  schemas: CollectionSchemas
): Pick<RemoteJobs<A, B>, "batchWorker" | "process" | "worker"> => {
  const { name, send } = stub
  const observer = new RunObserver(name)
  const calls = leaseCalls<A, B>(stub, schemas, observer.label)
  const { handle } = remoteHandlers(calls)
  const cancels = new CancelWatch<ClientSession>(observer.label, (session, seen) =>
    outsideRemoteLocks(session.run(send("cancellations", { seen })))
  )
  const withRun = <C, E, R>(handler: LeaseHandler<A, B, C, E, R>, lease: HeldLease<Taken<A>, B>) => {
    const handled = Effect.suspend(() => handler(lease, remoteRunOf(stub, lease)))
    return observer.observe(lease.item, handled, lease.item)
  }
  const work = <R>(handler: LeaseHandler<A, B, B, unknown, R>, options?: WorkerOptions & AnyPolicy) =>
    Effect.flatMap(makeOwnRetry(observer.label, options?.retry), (ownRetry) => {
      const worker = runClientWorker(stub, ownRetry ? withOwnRetry(calls, ownRetry) : calls, options, {
        label: observer.label,
        labelOf: ({ item }) => `job ${JSON.stringify(item.id)}`,
        run: (lease) => cancels.run(runOf(lease), withRun(handler, lease)),
        logFailure: ({ item }, cause) => observer.failed(item, cause)
      })
      return withOnDead<A>(stub, calls.schemaDigest!, observer.label, options?.onDead, worker)
    })
  return {
    process: (handler) => {
      const run = withJobTimeout(Definition.ofHandler(name, handler, constUndefined), handler)
      // A race of one effect serves to run the handler in a fiber of its own.
      const runOrFail = (lease: HeldLease<Taken<A>, B>) =>
        cancels.failIfCancelled(runOf(lease), Effect.raceAllFirst([cancels.run(runOf(lease), withRun(run, lease))]))
      return removeSeriesIfDropped(handle(runOrFail, { needsResult: isResultNeeded }))
    },
    worker: (handler, options) =>
      work(withJobTimeout(Definition.ofHandler(name, handler, callSite()), handler), options),
    batchWorker: (handler, options) => {
      const definition = Definition.ofHandler(name, handler, callSite())
      return Effect.flatMap(Batches.make(observer, definition, handler, options), (batches) =>
        work(inBatch(batches, send), {
          grace: options.grace,
          retry: options.retry,
          onDead: options.onDead,
          prefetch: 0,
          concurrency: batches.limits.size * batches.limits.calls
        })
      )
    }
  }
}

/** Whether a call may stop a job, or put one before the others. */
const overtakes = (tag: string, payload: any): boolean => {
  if (tag === "addMany") return payload.jobs.some((job: any) => job.priority < 0)
  if (tag === "add" || tag === "change") return (payload.to ?? payload).priority < 0
  return ["bulk", "cancel", "hold", "pause", "remove", "retry", "setLimits"].includes(tag)
}

/** Makes the calls that change what starts next take the prefetched jobs away from this client's workers. */
const revokingStub = <A, B>(stub: Stub<JobsTable<A, B>>): Stub<JobsTable<A, B>> => ({
  ...stub,
  send: (tag, payload) => (overtakes(tag, payload) ? revoking(stub, stub.send(tag, payload)) : stub.send(tag, payload))
})

const jobsHandle = <A, B>(
  { connection, listen, name, send, store }: Stub<JobsTable<A, B>>,
  schemas: CollectionSchemas
): RemoteJobs<A, B> => ({
  ...workersOf({ connection, listen, name, send, store }, schemas),
  ...controlsHandle(send),
  name,
  ...addingHandle<A, B>({ connection, name, store }, send),
  ...bulkHandle<A>(send),
  awaitResult: (id) => beginWait(connection, send("awaitResult", { id })),
  get: (id) => send("get", { id }),
  list: (given, page) => {
    const known = requireKnownOptions("`list`", page, { after: true, limit: true })
    const list = (filter: State | Criteria) =>
      Effect.andThen(known, send("list", { filter, after: page?.after, limit: page?.limit }))
    return typeof given === "string"
      ? list(given)
      : Effect.flatMap(Effect.flatMap(searchOf("list", given), sentCriteria), list)
  },
  failures: (id) => send("failures", { id }),
  events: (options = {}) => withoutStart(listen("events", options)),
  oldestAgeMillis: send("oldestAgeMillis", {}),
  counts: send("counts", {}),
  ref: (id) => ({ queue: name, id }),
  childrenOf: ({ id, queue }, page) =>
    Effect.andThen(
      requireKnownOptions("`childrenOf`", page, { after: true, limit: true }),
      send("childrenOf", { queue, id, page })
    ),
  cancel: (id) => send("cancel", { id }),
  remove: (id) => send("remove", { id }),
  retry: (id) => send("retry", { id })
})

export interface JobsKind extends KindTypes {
  readonly types: this["handle"] extends DJobs<infer A, infer B, infer R, infer F, infer C>
    ? Types<JobsTable<A, B>, RemoteJobs<A, B, F, C>, R>
    : never
}

export const jobsKind = collectionKind<JobsKind>(["DJobs"], (handle, schemas) => ({
  table: jobsTable(handle, schemas),
  client: (stub: Stub<JobsTable<any, any>>) => jobsHandle(revokingStub(stub), schemas)
}))
