/**
 * Gets a lease for a client (`leases.ts`). `acquire` takes from an `Exchanger`, which gathers the takes of many fibers
 * into one RPC, until it has an item that it can decode.
 *
 * For example, a client of an old release waits at an empty queue:
 *
 * 1. After some lease durations its take returns `park`. It then waits without a session, so that an idle client
 *    renews none. When an item arrives, it takes again.
 * 2. It gets the lease of an item that a new release has written, and can't decode it. It gives the lease back with
 *    the digest of its Schema. The store records that, and skips the item for this digest (`SchemaDigest.ts`).
 * 3. Its next take gets an item that it can decode, and `acquire` returns that lease.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import { type Prefetcher, type Restore, retryUnreadableMillis } from "@weft/domain/internal/client"
import type { StoreError } from "@weft/domain/StoreError"
import { beginWait, retryEachTransaction } from "../../client/outageRetries.ts"
import type { Remote } from "../../client/Remote.ts"
import { Exchanger, type Grant, type TakeOptions } from "./Exchanger.ts"
import { decodeItem } from "./exchanges.ts"
import { HeldLease, mayShareCalls } from "./HeldLease.ts"
import type { LeaseCalls } from "./leases.ts"

type RemoteEffect<A> = Effect.Effect<A, StoreError, Remote>

/**
 * The backoff after an item that can't be decoded, if the store has not recorded that failure. The next take may get
 * the same item then. In milliseconds.
 */
const unreadableBackoffMillis = 1_000

/** Returns the shared exchanger of the current session, or a new one for a fiber that can't share its calls. */
const exchangerOf = Effect.fnUntraced(function* <A, B>(calls: LeaseCalls<A, B>) {
  const { exchangers, tuples } = calls
  const remote = yield* calls.connection
  const session = yield* remote.session(calls.store)
  const fiber = yield* Effect.fiber
  if (exchangers === undefined || !mayShareCalls(fiber)) return new Exchanger(calls, remote, session, fiber.context)
  const all = exchangers.get(session) ?? new Map()
  const exchanger: Exchanger<A, B> = all.get(tuples?.template) ?? new Exchanger(calls, remote, session)
  exchangers.set(session, all.set(tuples?.template, exchanger))
  // A client may use any number of templates, so it forgets the exchanger of an idle one.
  if (tuples) exchanger.onIdle = () => all.get(tuples.template) === exchanger && all.delete(tuples.template)
  return exchanger
})

/** Waits without a session until there may be an item, or until the unreadable items are due for another try. */
const park = <A, B>(calls: LeaseCalls<A, B>): RemoteEffect<unknown> =>
  Effect.flatMap(calls.schemaDigest?.current ?? Effect.undefined, (schemaDigest) => {
    const wait = retryEachTransaction(calls.connection, calls.park!(schemaDigest))
    return schemaDigest === undefined ? wait : Effect.timeoutOption(wait, retryUnreadableMillis)
  })

/**
 * Decodes the item of a lease. Fails if the server or this client can't read it. `undefined` if the item was removed
 * before a retry of the take got its response.
 */
const itemOf = <A, B>(
  { name, schemaDigest, schemas }: LeaseCalls<A, B>,
  { error, item, needs }: Grant,
  { remote }: Exchanger<A, B>
): Effect.Effect<A | undefined, StoreError> =>
  item === undefined
    ? (error ?? Effect.undefined)
    : ((needs && schemaDigest?.whyNotToRun(name, needs)) ?? decodeItem(name, schemas, item, remote.schemaContext))

/**
 * If `exit` has failed to decode an item and this taker skips such items, notes the failure and returns the digest of
 * the Schema. Otherwise returns `undefined`.
 */
const digestToSkip = <A, B>(
  { schemaDigest }: LeaseCalls<A, B>,
  exit: Exit.Exit<unknown, StoreError>
): Effect.Effect<number | undefined> => {
  const error = Option.getOrUndefined(Exit.findErrorOption(exit))
  return schemaDigest && error?.reason._tag === "Undecodable" ? schemaDigest.noteFailure(error) : Effect.undefined
}

/**
 * Waits for an item. Call it inside `Effect.uninterruptibleMask`, and pass the `restore` of that mask. The caller must
 * end the lease. If this fails or is interrupted, it holds none. `previous` is the last lease of a worker's slot.
 */
export const acquire = <A, B>(
  calls: LeaseCalls<A, B>,
  restore: Restore,
  previous?: HeldLease<A, B>
): RemoteEffect<HeldLease<A, B>> =>
  Effect.gen(function* () {
    let isAlone = false
    for (;;) {
      // A slot's take must not overtake the end of its last lease, so both go through the same exchanger.
      const last = previous?.session.isLost() === false && previous.ending !== undefined ? previous : undefined
      const exchanger: Exchanger<A, B> = last?.exchanger ?? (yield* exchangerOf(calls))
      const options: TakeOptions = { after: last?.ending, isAlone, mayPark: calls.park !== undefined }
      const taken = yield* Effect.exit(exchanger.take(options, restore))
      // A shared call has failed. A call of its own tells this taker whether the error concerns it.
      isAlone = Exit.isSuccess(taken) && taken.value === "retryAlone"

      if (Exit.isFailure(taken)) {
        // A whole take may fail with `Undecodable`, too. It has no lease by which the store could record that.
        if ((yield* digestToSkip(calls, taken)) === undefined) return yield* Effect.failCause(taken.cause)
        yield* restore(Effect.sleep(unreadableBackoffMillis))
        continue
      }

      const grant = taken.value
      if (grant === "park") yield* restore(park(calls))
      // After `retry`, the session has ended, and the next round opens another.
      if (grant === "park" || grant === "retry" || grant === "retryAlone") continue

      const item = yield* Effect.exit(restore(itemOf(calls, grant, exchanger)))
      if (Exit.isSuccess(item) && item.value !== undefined)
        return new HeldLease(item.value, grant, exchanger, calls.decide)

      // The item is gone, or decoding has failed or was interrupted. The lease goes back, and counts as no delivery.
      const schemaDigest = yield* digestToSkip(calls, item)
      const outcome = yield* exchanger.withinGrace(exchanger.end("end", grant, { _tag: "Cancelled", schemaDigest }))
      if (schemaDigest === undefined && Exit.isFailure(item)) return yield* Effect.failCause(item.cause)
      const mayGetItAgain = schemaDigest !== undefined && outcome !== "acknowledged"
      if (mayGetItAgain) yield* restore(Effect.sleep(unreadableBackoffMillis))
    }
  }).pipe(
    // Opening the session may fail in an outage. `beginWait` then retries.
    (self) => beginWait(calls.connection, self)
  )

/** Returns how a worker prefetches through the exchanger of its last lease. */
export const prefetcherOf = <A, B>(
  calls: LeaseCalls<A, B>,
  { exchanger }: HeldLease<A, B>
): Prefetcher<HeldLease<A, B>> => {
  const giveBack = (leases: ReadonlyArray<Pick<HeldLease<A, B>, "grant" | "exchanger">>) => {
    const ends = leases.map((each) => each.exchanger.end("end", each.grant, { _tag: "Cancelled" }))
    return Effect.forEach(ends, ({ outcome }) => Effect.ignore(Deferred.await(outcome)), { discard: true })
  }
  const decodeAll = (grants: ReadonlyArray<Grant>) =>
    Effect.flatMap(Effect.exit(Effect.forEach(grants, (grant) => itemOf(calls, grant, exchanger))), (exit) =>
      // `acquire` knows what to do about an item that is unreadable or gone.
      Exit.isFailure(exit) || exit.value.includes(undefined)
        ? Effect.as(giveBack(grants.map((grant) => ({ grant, exchanger }))), [])
        : Effect.succeed(exit.value.map((item, i) => new HeldLease(item!, grants[i]!, exchanger, calls.decide, true)))
    )
  return {
    owner: exchanger.remote,
    name: calls.name,
    grace: exchanger.session.connection.grace,
    take: (count) => Effect.flatMap(exchanger.prefetch(count), decodeAll),
    giveBack
  }
}
