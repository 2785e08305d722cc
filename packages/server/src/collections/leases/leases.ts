/**
 * Leases over RPC, for the tables and handles of queues, job queues and tuple spaces. Here a *lease* is one item, job
 * or tuple that a client holds under its session while it handles it. If the session ends, the item is requeued.
 *
 * This file has the client's side: `acquire` gets a lease from an `Exchanger`, and `remoteHandlers` runs the user's
 * handlers.
 */
import type * as Cause from "effect/Cause"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as RpcClient from "effect/rpc/RpcClient"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"
import { isInTransaction } from "@weft/domain/internal"
import {
  type Decision,
  leaseEndedError,
  exitWithinGrace,
  failIfInterruptedByItself,
  isCausedByLeaseLoss,
  isTraced,
  type ItemWorker,
  LeaseLost,
  leaseLostError,
  Owner,
  retryUnreadableMillis,
  runItemWorker,
  runWhileLeased,
  type SlotLeases,
  type Restore,
  warnWithoutDone
} from "@weft/domain/internal/client"
import type { StoreError } from "@weft/domain/StoreError"
import { steadyMillis } from "../../client/callTimeouts.ts"
import type { ClientSession } from "../../client/ClientSession.ts"
import { RemoteFences } from "../../client/fences.ts"
import { pinnedTo, type OwnConnection } from "../../client/ownConnection.ts"
import { beginWait, retryEachTransaction } from "../../client/outageRetries.ts"
import type { Remote } from "../../client/Remote.ts"
import { Name } from "../../protocol/calls/sessionHeaders.ts"
import { type Ending, type ExchangeCalls, Exchanger, type Grant, type Outcome, type TakeOptions } from "./Exchanger.ts"
import { decodeItem, encodeExit, type End } from "./exchanges.ts"

type RemoteEffect<A> = Effect.Effect<A, StoreError, Remote>

/**
 * Identifies an item, a tuple or a job that a client holds. Put it into the payload of a function that calls
 * `ServerFunction.complete`. Only the user whose client holds the lease can use it. A function gets the id of its job
 * from `ServerFunction.withRun`.
 */
export const LeaseName = Schema.Struct({
  /** The session of the client. */
  session: Name,
  /** Identifies the delivery within that session. */
  id: Schema.String
}).annotate({ isLease: true })

/** What a client adds to the work that it gives to a handler. */
export type WithLease = {
  /** Identifies this lease. Send it to a function that calls `ServerFunction.complete`. */
  readonly lease: typeof LeaseName.Type
}

export const leaseLost = (collection: string, job?: string): LeaseLost => {
  const work = job === undefined ? "The job, item or tuple" : `Job ${JSON.stringify(job)}`
  const message = `${work} of ${JSON.stringify(collection)} no longer belongs to this handler. It was completed, requeued or removed, or its client lost its lease. Nothing was done`
  return new LeaseLost({ id: job, message })
}

/** The Schema of a result that the queue does not keep. It sends `null` in the place of any value. */
export const Dropped = Schema.Null.pipe(
  Schema.decodeTo(Schema.Unknown, {
    decode: SchemaGetter.succeed(undefined),
    encode: SchemaGetter.transform(() => null)
  })
)

/** The shared exchangers of one collection, by session and template. */
export type Exchangers = WeakMap<ClientSession, Map<string | undefined, Exchanger<any, any>>>

/** The calls of a member that leases its items. */
export interface LeaseCalls<A, B> extends ExchangeCalls<A, B> {
  readonly name: string
  /** Key of the member's store. */
  readonly store: string | undefined
  /** Without these, each taker has calls of its own. */
  readonly exchangers?: Exchangers | undefined
  /**
   * Waits without a session until there may be an item. If this is set, a take that has waited long lets its session
   * close. Tuple spaces don't set it, because their takers would lose their positions in the wait queue.
   */
  readonly park?: ((schemaDigest: number | undefined) => RemoteEffect<unknown>) | undefined
  /** Whether an error of a handler matches the Schema that `end` has for it. */
  readonly isTyped?: ((error: unknown) => boolean) | undefined
  /** Runs the retry schedule of a job, if this client has one. */
  readonly decide?: ((lease: HeldLease<any, any>, cause: Cause.Cause<unknown>) => Effect.Effect<Decision>) | undefined
  /** Returns the name of an item in messages, with that of its collection. */
  readonly labelOf: (item: A) => string
}

/** Whether a fiber's calls need nothing of its context: no lock, header or span, and no refusal of a transaction. */
const mayShareCalls = (fiber: Fiber.Fiber<unknown, unknown>): boolean =>
  fiber.getRef(RemoteFences).length + Object.keys(fiber.getRef(RpcClient.CurrentHeaders)).length === 0 &&
  !isTraced(fiber) &&
  !isInTransaction(fiber.context)

export class HeldLease<A, B> {
  readonly item: A
  readonly grant: Grant
  readonly exchanger: Exchanger<A, B>
  readonly session: ClientSession
  /**
   * `done`: the handler has called `done`, and a server has confirmed it. `ended`: the handler or scope has ended
   * first.
   */
  state?: "done" | "ended"
  /** Set by the first `end`. */
  ending: Ending<B> | undefined
  private readonly decide: LeaseCalls<unknown, unknown>["decide"]
  private readonly receivedMillis: number

  constructor(item: A, grant: Grant, exchanger: Exchanger<A, B>, { decide }: LeaseCalls<A, B>) {
    this.item = item
    this.grant = grant
    this.exchanger = exchanger
    this.session = exchanger.session
    this.decide = decide
    this.receivedMillis = steadyMillis(this.session.connection.clock)
  }

  /** How long ago the lease has arrived. */
  get heldMillis(): number {
    return steadyMillis(this.session.connection.clock) - this.receivedMillis
  }

  /**
   * Runs a call of the handler under the session. Returns `ifLost` if the session has ended. It retries in an outage or
   * under overload. Otherwise the handler would fail, and its work would be done again.
   */
  call<C>(call: RemoteEffect<C>, ifLost: C): Effect.Effect<C, StoreError> {
    const { remote } = this.exchanger
    const retried = pinnedTo(remote, retryEachTransaction(Effect.succeed(remote), call))
    return Effect.catchTag(this.session.run(retried), "SessionLost", () => Effect.succeed(ifLost))
  }

  /**
   * Ends the lease. Waits some seconds for a server's response, and then leaves the retries to the background. Returns
   * `false` if the lease is known to be lost. `true` does not prove that a server has received the end.
   *
   * A worker waits in a fiber of its own, and so needs that time limit only once it stops. An end that says `Failed`
   * needs its `cause`.
   */
  end(end: End<B>, isInBackground = false, cause?: Cause.Cause<unknown>): Effect.Effect<boolean> {
    return Effect.withFiber((fiber) => {
      // An interrupted `done` has ended the lease already.
      if (this.ending !== undefined) return Effect.succeed(!this.session.isLost() && end._tag !== "WithoutDone")
      const [{ context }, worker] = [fiber, fiber.getRef(Owner)]
      const decide =
        this.decide && ((why: Cause.Cause<unknown>) => Effect.provideContext(this.decide!(this, why), context))
      const ending = (this.ending = this.exchanger.end("end", this.grant, end, { worker, decide, cause }))
      const untilStop = isInBackground ? Effect.exit(Effect.interruptible(Deferred.await(ending.outcome))) : Effect.void
      const outcome = Effect.flatMap(untilStop, () => this.exchanger.withinGrace(ending))
      return Effect.map(outcome, (known = "acknowledged") => known === "acknowledged")
    })
  }

  /** Acknowledges the item, and waits until a server tells the outcome. */
  acknowledge(result: B): Effect.Effect<Outcome, StoreError> {
    return Effect.withFiber((fiber) => {
      const caller = { context: fiber.context, isAlone: !mayShareCalls(fiber) }
      return Deferred.await(
        this.exchanger.end("acknowledge", this.grant, { _tag: "Succeeded", result }, caller).outcome
      )
    })
  }
}

const exchangerOf = Effect.fnUntraced(function* <A, B>(calls: LeaseCalls<A, B>) {
  const { exchangers, tuples } = calls
  const remote = yield* calls.connection
  const session = yield* remote.session(calls.store)
  const fiber = yield* Effect.fiber
  if (exchangers === undefined || !mayShareCalls(fiber)) return new Exchanger(calls, remote, session, fiber.context)
  const all = exchangers.get(session) ?? new Map()
  const exchanger: Exchanger<A, B> = all.get(tuples?.template) ?? new Exchanger(calls, remote, session)
  exchangers.set(session, all.set(tuples?.template, exchanger))
  // A client may use any number of templates.
  if (tuples) exchanger.onIdle = () => all.get(tuples.template) === exchanger && all.delete(tuples.template)
  return exchanger
})

/**
 * The backoff after an item that this client can't decode, if the store could not record that failure. In milliseconds.
 */
const unreadableBackoffMillis = 1_000

/** Waits without a session until there may be an item, or until the unreadable items are due for another try. */
const park = <A, B>(calls: LeaseCalls<A, B>): RemoteEffect<unknown> =>
  Effect.flatMap(calls.schemaDigest?.current ?? Effect.undefined, (schemaDigest) => {
    const wait = retryEachTransaction(calls.connection, calls.park!(schemaDigest))
    return schemaDigest === undefined ? wait : Effect.timeoutOption(wait, retryUnreadableMillis)
  })

const itemOf = <A, B>(
  { name, schemas }: LeaseCalls<A, B>,
  { error, item }: Grant,
  { remote }: Exchanger<A, B>
): Effect.Effect<A | undefined, StoreError> =>
  item === undefined ? (error ?? Effect.undefined) : decodeItem(name, schemas, item, remote.schemaContext)

/**
 * Waits for an item. Call it inside `Effect.uninterruptibleMask`, and pass the `restore` of that mask. The caller must
 * end the lease. `previous` is the last lease of a worker's slot.
 */
export const acquire = <A, B>(
  calls: LeaseCalls<A, B>,
  restore: Restore,
  previous?: HeldLease<A, B>
): RemoteEffect<HeldLease<A, B>> =>
  Effect.gen(function* () {
    for (let isAlone = false; ;) {
      const last = previous?.session.isLost() === false && previous.ending !== undefined ? previous : undefined
      const exchanger: Exchanger<A, B> = last?.exchanger ?? (yield* exchangerOf(calls))
      const options: TakeOptions = { after: last?.ending, isAlone, mayPark: calls.park !== undefined }
      const taken = yield* Effect.exit(exchanger.take(options, restore))
      const grant = Exit.isSuccess(taken) ? taken.value : undefined
      isAlone = grant === "retryAlone"
      if (grant === "park") yield* restore(park(calls))
      if (typeof grant === "string") continue
      const read = yield* Effect.exit(grant ? restore(itemOf(calls, grant, exchanger)) : Effect.as(taken, undefined))
      if (Exit.isSuccess(read) && read.value !== undefined)
        return new HeldLease<A, B>(read.value, grant!, exchanger, calls)
      // There is no item. Give its lease back, if any. Then rethrow the failure, or try again.
      const error = Option.getOrUndefined(Exit.findErrorOption(read))
      const schemaDigest =
        error?.reason._tag === "Undecodable"
          ? calls.schemaDigest && (yield* calls.schemaDigest.noteFailure(error))
          : undefined
      const outcome =
        grant && (yield* exchanger.withinGrace(exchanger.end("end", grant, { _tag: "Cancelled", schemaDigest })))
      if (schemaDigest === undefined) yield* read
      else if (outcome !== "acknowledged") yield* restore(Effect.sleep(unreadableBackoffMillis))
    }
  }).pipe(
    // Opening the session may fail in an outage. `beginWait` then retries.
    (self) => beginWait(calls.connection, self)
  )

interface HandleOptions<A, B> {
  /** For how long the handler may continue after its caller is interrupted. */
  readonly graceMillis?: number | undefined
  /**
   * Returns `false` if the lease has ended in the store already, as for a postponed job. The handler's result is then
   * not acknowledged.
   */
  readonly needsResult?: (lease: HeldLease<A, B>) => boolean
}

/** Returns what a handler gets together with its item or tuple: `done`, and the name of the lease. */
export const deliveryOf = <A>(calls: LeaseCalls<A, unknown>, lease: HeldLease<A, unknown>) => {
  const { grant, item, session } = lease
  const done = Effect.uninterruptibleMask((restore): Effect.Effect<void, StoreError> => {
    if (lease.state !== undefined) return Effect.fail(leaseEndedError(calls.labelOf(item)))
    // If the caller is interrupted, the removal continues. After an error, the handler or the scope ends the lease.
    const confirmed = Effect.onInterrupt(restore(lease.acknowledge(undefined)), () =>
      lease.end({ _tag: "Succeeded", result: undefined })
    )
    return Effect.flatMap(confirmed, (outcome) => {
      if (outcome === "lost") return Effect.fail(leaseLostError(calls.labelOf(item)))
      lease.state = "done"
      return Effect.void
    })
  })
  return { done, lease: { session: session.id, id: grant.lease } }
}

const warnUnacknowledged = (label: string, { leaseMillis }: ClientSession, isLost: boolean) =>
  Effect.logWarning(
    isLost
      ? `${label} lost its lease of ${leaseMillis} ms. What its handler did is not acknowledged, and it will be delivered again. If this happens often, set a longer Sessions.Lease`
      : `${label} was removed while its handler ran. What the handler did is not acknowledged`
  )

/**
 * Tells a server how the handler has ended, and warns if this client no longer held the item. Returns `false` if the
 * lease was lost and the handler has not failed by itself, in which case the caller takes another item.
 */
const finish = <A, B>(
  calls: LeaseCalls<A, B>,
  lease: HeldLease<A, B>,
  exit: Exit.Exit<B, unknown>,
  isInWorker = false,
  isInBackground = false
) =>
  Effect.gen(function* () {
    const { item, session } = lease
    const how = encodeExit(exit, yield* Owner, calls.isTyped)
    const end: End<B> = isInWorker && how._tag === "Interrupted" ? { _tag: "Cancelled" } : how
    if (yield* lease.end(end, isInBackground, Exit.isFailure(exit) ? exit.cause : undefined)) return true
    const isLost = session.isLost()
    yield* warnUnacknowledged(calls.labelOf(item), session, isLost)
    return !isLost || (Exit.isFailure(exit) && !isCausedByLeaseLoss(exit))
  })

/**
 * Acknowledges an item, and returns `false` if the lease was lost. If the wait for the outcome fails or is interrupted,
 * it falls back to `lease.end`, so that the item is not held forever.
 */
const acknowledge = <A, B>(calls: LeaseCalls<A, B>, lease: HeldLease<A, B>, result: B, restore: Restore) =>
  restore(lease.acknowledge(result)).pipe(
    Effect.onError(() => lease.end({ _tag: "Succeeded", result })),
    Effect.tap((outcome) =>
      outcome === "acknowledged"
        ? Effect.void
        : warnUnacknowledged(calls.labelOf(lease.item), lease.session, outcome === "lost")
    ),
    Effect.map((outcome) => outcome !== "lost")
  )

/** Returns the takes and ends of a worker's slots. */
export const slotLeases = <A, B>(calls: LeaseCalls<A, B>): SlotLeases<HeldLease<A, B>, B> => ({
  take: (restore, previous) => acquire(calls, restore, previous),
  end: (lease, exit) => {
    if (lease.state === "done") return Effect.void
    lease.state = "ended"
    return finish(calls, lease, exit, true, true)
  }
})

/** What a worker needs of its connection. */
export const connectionStateOf = (connection: OwnConnection) => ({
  outages: Effect.map(connection, ({ outages }) => outages),
  isClosing: Effect.match(connection, { onFailure: () => false, onSuccess: ({ outages }) => outages.owner.isClosed() })
})

/** Implements the `worker` of a queue or a tuple space. */
export const runRemoteWorker = <A>(
  collection: { readonly name: string; readonly label: string },
  calls: LeaseCalls<A, unknown>,
  handler: (lease: HeldLease<A, unknown>) => Effect.Effect<unknown, unknown, any>,
  worker: ItemWorker<HeldLease<A, unknown>>
): Effect.Effect<never, StoreError, any> =>
  runItemWorker({ ...collection, ...connectionStateOf(calls.connection), ...slotLeases(calls) }, handler, worker)

/** Runs handlers with items, tuples or jobs, as `LeasedHandlers` does in a process that has the store. */
export const remoteHandlers = <A, B>(calls: LeaseCalls<A, B>) => {
  const take = (restore: Restore) => acquire(calls, restore)

  /**
   * Takes an item and runs `handler`. Ends like the handler, but fails if its result was needed and not confirmed. If the
   * lease was lost, takes the next item.
   */
  const handle = <C extends B, E, R>(
    handler: (lease: HeldLease<A, B>) => Effect.Effect<C, E, R>,
    { graceMillis, needsResult = () => true }: HandleOptions<A, B>
  ): Effect.Effect<C, E | StoreError, R | Remote> =>
    Effect.uninterruptibleMask(
      Effect.fnUntraced(function* (restore) {
        for (;;) {
          const lease = yield* take(restore)
          const exit = yield* exitWithinGrace(runWhileLeased(lease, handler), graceMillis, restore, () =>
            calls.labelOf(lease.item)
          )
          const ended = yield* failIfInterruptedByItself(lease, exit, restore)
          if (lease.state === "done") {
            if (lease.session.isLost() && isCausedByLeaseLoss(exit)) continue
            return yield* exit
          }
          lease.state = "ended"
          const isOver = yield* Exit.isSuccess(ended) && needsResult(lease)
            ? acknowledge(calls, lease, ended.value, restore)
            : finish(calls, lease, ended, graceMillis !== undefined)
          if (isOver) return yield* exit
        }
      })
    )

  /**
   * Takes an item, and holds it until the scope closes. A scope that succeeds without `done` is a failed delivery,
   * unless a function has completed the item. Only the server knows that. `collection` is a name for messages.
   */
  const scoped = (collection: string) =>
    Effect.uninterruptibleMask((restore) =>
      Effect.tap(take(restore), (lease) =>
        Effect.addFinalizer((exit) => {
          if (lease.state === "done") return Effect.void
          lease.state = "ended"
          if (Exit.isFailure(exit)) return finish(calls, lease, exit as Exit.Exit<never, unknown>) // it has no result
          return Effect.flatMap(lease.end({ _tag: "WithoutDone" }), (hasFailed) => {
            if (hasFailed) return warnWithoutDone(lease.exchanger.remote, collection)
            const { item, session } = lease
            return session.isLost() ? warnUnacknowledged(calls.labelOf(item), session, true) : Effect.void
          })
        })
      )
    )

  return { handle, scoped }
}
