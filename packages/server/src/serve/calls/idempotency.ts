/**
 * Gives each call that writes one outcome. The transaction of a call also stores its result, in the store of the
 * collection. If the client retries the call, on this server or another one of the same store, it gets the stored
 * result, and nothing else happens. `callId.ts` explains why one outcome for each series is enough. Cost: one read and
 * one write per call.
 *
 * A call that fails has changed nothing, but a late copy of it could still succeed. So a second transaction stores the
 * failure before the caller hears of it. If another copy was faster, the caller gets the outcome of that one.
 *
 * For a call that takes something, the items are stored with the result. If the caller is interrupted before the result
 * arrives, the client asks to requeue them. A copy of the call that arrives later does nothing.
 *
 * A store in the memory of this process does not outlive it. There the outcomes are kept outside the store
 * (`RecentCalls.ts`), which costs a tenth.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type { Capabilities } from "@weft/domain/Backend"
import { requeueTaken, type TakenItems, itemsTakenBy } from "@weft/domain/core/commits/TakenItems"
import { Value } from "@weft/domain/core/values/Value"
import { Operation, type StoreKey } from "@weft/domain/extension"
import { attemptOf } from "@weft/domain/internal"
import { invalidInput, isDenial, limitExceeded } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import { sharedByCopies } from "@weft/domain/internal/copies"
import { ifPermitted, type Permit } from "../../auth/permitted.ts"
import { User } from "../../auth/Rights.ts"
import type { Done, IdempotencyKey, Requeuing, Undo } from "../../collections/Kind.ts"
import { type CallId, late, maxAgeMillis, maxLeadMillis, clockSkew } from "../../protocol/callId.ts"
import { reportingDefects } from "../errors/defects.ts"
import { finalErrorOf, type Outcome, outcomeCodec } from "./outcomes.ts"
import type { PipelinedCall } from "./Pipelines.ts"
import { RecentCalls } from "./RecentCalls.ts"
import { isPrivate } from "../store/privateStores.ts"
import { fingerprint } from "./secrets.ts"
import { entryOf, left, storedCalls } from "./storedCalls.ts"

const TakenJson = Schema.fromJsonString(
  Schema.Struct({
    cells: Schema.Array(Schema.Struct({ key: Schema.String, bytes: Schema.Uint8ArrayFromBase64 })),
    counts: Schema.Array(Schema.Struct({ key: Schema.String, delta: Schema.Int })),
    version: Schema.Int
  })
)

/** Encodes what the transaction has taken so far. */
const takenHere: Effect.Effect<string> = Effect.withFiber((fiber) => {
  const taken = itemsTakenBy(attemptOf(fiber)!)
  if (taken === undefined) return Effect.succeed("")
  const cells = taken.cells.map(({ key, value }) => ({ key, bytes: value.bytes }))
  return Effect.orDie(Schema.encodeEffect(TakenJson)({ ...taken, cells }))
})

const takenBy = ({ took }: Taker) => (took === undefined ? takenHere : Effect.succeed(took.taken))

const nothingTaken = Effect.succeed("")

const takenOf = (text: string): Effect.Effect<TakenItems> =>
  Effect.orDie(
    Effect.map(Schema.decodeEffect(TakenJson)(text), ({ cells, ...rest }) => ({
      cells: cells.map(({ bytes, key }) => ({ key, value: new Value(bytes) })),
      ...rest
    }))
  )

/** Fails before the commit if the taken items are too long for another commit, which would requeue them. */
const canBeRequeued = (bytes: number, max: number): Effect.Effect<void, StoreError> => {
  if (bytes <= max) return Effect.void
  const message = `The items have ${bytes} bytes, more than the ${max} that one call may take. Nothing was taken. Take less at once`
  return Effect.fail(limitExceeded(message, { limit: "requestBytes", max, actual: bytes }))
}

/** The recent calls of each store in the memory of this process, by its capabilities. */
const recentCalls = sharedByCopies("recentCallsOfStores", () => new WeakMap<Capabilities, RecentCalls>())

/**
 * The calls of a store that are deduplicated outside of it. `undefined`: the store itself deduplicates this one. It
 * also does for users, whose right is checked in the transaction.
 */
const recentOf = (
  fiber: Fiber.Fiber<unknown, unknown>,
  store: StoreKey<any>,
  id: CallId | undefined
): RecentCalls | undefined => {
  const { capabilities } = Context.getUnsafe(fiber.context, store)
  if (capabilities.reach !== "process" || fiber.getRef(User) !== undefined) return undefined
  let recent = recentCalls.get(capabilities)
  if (recent === undefined) recentCalls.set(capabilities, (recent = new RecentCalls()))
  // This process may have run the call before the store was shared.
  return !isPrivate({ capabilities }) && (id === undefined || !recent.knows(id)) ? undefined : recent
}

/** All members of a store share the series of a client. So what a call took begins with the name of its member. */
const takenFrom = (member: string): string => `${JSON.stringify(member)} `

/**
 * Requeues what a call has taken from a member. If the call has not arrived yet, it will do nothing. Recording that needs
 * the right. Without it, this fails with `Denied`, because the call may still come when the right is back. Idempotent.
 */
export const requeue = (
  { name, store }: { readonly name: string; readonly store: StoreKey<any> },
  id: CallId,
  permit: Permit,
  {
    needsRight = true,
    undo = (text) => Effect.flatMap(takenOf(text), (taken) => requeueInto(store, taken))
  }: Requeuing = {}
): Effect.Effect<void, StoreError, any> =>
  Effect.withFiber((fiber) => {
    const recent = recentOf(fiber, store, id)
    if (recent !== undefined) return recent.requeue(id, permit)
    const { sequence } = id
    const [calls, entry, prefix] = [storedCalls(store), entryOf(fiber, id.series), takenFrom(name)]
    return Effect.gen(function* () {
      const last = yield* calls.last(entry)
      if (last !== undefined && last.sequence > sequence) return
      if (last?.sequence === sequence && last.taken !== "") {
        if (!last.taken.startsWith(prefix))
          return yield* invalidInput(
            `Call ${sequence} took nothing from ${prefix}but from another member. Nothing was requeued`
          )
        const undone = undo(last.taken.slice(prefix.length))
        yield* needsRight ? permit(undone) : undone
      }
      const stored = calls.replace(entry, last, { sequence, outcome: left, taken: "" }, yield* calls.now)
      yield* last === undefined ? permit(stored) : stored
    }).pipe(Tx.transactWith({ label: "calls.requeue", store }))
  })

const requeueInto = (store: StoreKey<any>, taken: TakenItems): Effect.Effect<void, StoreError, any> =>
  Operation.make(store, "requeue", (tx) => void requeueTaken(tx, taken))

/** A call that may say by itself what it has taken (`ServerCall.undoBy`). Otherwise that is what it has deleted. */
interface Taker {
  readonly took?: { readonly taken: string; readonly undo: Undo } | undefined
  readonly pipelined?: Pick<PipelinedCall, "lastWrite"> | undefined
}

/** Returns what a call has taken, and then makes the write that would have hidden it. */
const beforeLastWrite = <A>(
  taken: Effect.Effect<A, StoreError>,
  { pipelined }: Taker
): Effect.Effect<A, StoreError, any> =>
  pipelined?.lastWrite === undefined ? taken : Effect.tap(taken, pipelined.lastWrite)

/** What the transaction has taken so far: its size, and what requeues it. */
const takenNow = (fiber: Fiber.Fiber<unknown, unknown>, store: StoreKey<any>, { took }: Taker) => {
  if (took !== undefined)
    return { bytes: took.taken.length, undo: took.taken === "" ? undefined : took.undo(took.taken) }
  const taken = itemsTakenBy(attemptOf(fiber)!)
  const bytes = taken?.cells.reduce((sum, { key, value }) => sum + key.length + value.size, 0) ?? 0
  return { bytes, undo: taken && requeueInto(store, taken) }
}

interface Options {
  readonly label: string
  /** The name of the member. */
  readonly name: string
  readonly store: StoreKey<any>
  readonly success: Schema.Constraint
  readonly error: Schema.Constraint | undefined
  /** Whether what the call took must be requeued if its caller was interrupted. */
  readonly takes: boolean
}

interface Call extends Taker {
  readonly id: CallId | undefined
  readonly permit: Permit
  readonly key?: IdempotencyKey | undefined
  /** Whether the call is a single operation. That is atomic by itself, and faster outside of a transaction. */
  readonly isOneStep?: boolean
}

type Run<A> = Effect.Effect<A, unknown, any>

const usedKey = (name: string): StoreError =>
  invalidInput(
    `An earlier call of ${JSON.stringify(name)} had the same idempotency key and another payload. Its outcome stands, and this call did nothing. Use a new key for each thing that is to happen`,
    { code: "IdempotencyKeyReused" }
  )

/** Returns a function that runs calls, and stores their outcomes in the store. */
const inStore = <A>({ error, label, name, store, success, takes }: Options) => {
  const { decode, encode } = outcomeCodec<A>(success, error)
  const calls = storedCalls(store)
  const prefix = takenFrom(name)

  /** Returns the outcome of the first call with a key. If there is none, this call is the first. */
  const byKey = (fiber: Fiber.Fiber<unknown, unknown>, { id, key, permit }: Call, next: Run<Outcome<A>>) => {
    if (key === undefined) return next
    const secret = prefix + key.key
    const entry = entryOf(fiber, secret)
    return Effect.gen(function* () {
      const payload = `${fingerprint(secret, yield* key.payload)} `
      // Unlike a copy, a new call needs the right even for a stored outcome.
      const text = yield* permit(calls.read(entry))
      if (text.startsWith(payload)) return yield* decode(text.slice(payload.length), secret, id ?? noId)
      if (text !== "") return Exit.fail(usedKey(name))
      const outcome = yield* next
      yield* calls.write(entry, payload + (yield* encode(outcome, secret)), { timeToLive: key.millis })
      return outcome
    })
  }

  /** Returns the outcome of the first copy of a call. If there is none, this copy is the first. */
  const byId = (fiber: Fiber.Fiber<unknown, unknown>, call: Call, next: Run<Outcome<A>>, isRefused = false) => {
    const { id } = call
    if (id === undefined) return next
    const { atMillis, sequence, series } = id
    const entry = entryOf(fiber, series)
    // Combinators take a third less time here than a generator.
    return Effect.flatMap(calls.last(entry), (last): Run<Outcome<A>> => {
      if (last !== undefined && last.sequence >= sequence)
        return last.sequence > sequence || last.outcome === left ? late(id) : decode(last.outcome, series, id)
      return Effect.flatMap(calls.now, (now) => {
        if (atMillis !== undefined && (atMillis < now - maxAgeMillis || atMillis > now + maxLeadMillis))
          return Effect.fail(clockSkew(atMillis, now))
        return Effect.tap(next, (outcome) =>
          Effect.flatMap(encode(outcome, series), (text) =>
            Effect.flatMap(
              takes && Exit.isSuccess(outcome) ? beforeLastWrite(takenBy(call), call) : nothingTaken,
              (taken) => {
                const stored = calls.replace(
                  entry,
                  last,
                  { sequence, outcome: text, taken: taken && prefix + taken },
                  now
                )
                // A user without the right must not fill the store.
                return isRefused && last === undefined ? ifPermitted(call.permit, stored) : stored
              }
            )
          )
        )
      })
    })
  }

  const options = { label, store }
  return (fiber: Fiber.Fiber<unknown, unknown>, run: Run<A>, call: Call): Run<A> => {
    const first = Tx.transactWith(byId(fiber, call, byKey(fiber, call, Effect.map(run, Exit.succeed))), options)
    const settled = Effect.catchCause(reportingDefects(label, first), (cause) => {
      const found = finalErrorOf(cause)
      if (Option.isNone(found)) return Effect.failCause(cause)
      const failure = Effect.succeed(Exit.fail(found.value))
      // A key does not keep a denial, so the caller can use it again when it has the right.
      const isRefused = isDenial(found.value)
      // Without a label, because reports and spans would show a second call, and one that has succeeded.
      return Tx.transactWith(byId(fiber, call, isRefused ? failure : byKey(fiber, call, failure), isRefused), { store })
    })
    return Effect.flatten(settled)
  }
}

const noId: CallId = { series: "", sequence: 0 }

/**
 * Returns a function that runs the calls of one operation, each at most once for its id and for its idempotency key. What
 * it runs joins the transaction.
 */
export const deduplicate = <A>(given: Options) => {
  const { label, store, takes } = given
  const options = { label, store }
  const inside = inStore<A>(given)
  const atomic = (run: Run<A>, { isOneStep }: Call) => (isOneStep ? run : Tx.transactWith(run, options))
  /** Runs a call on a store in memory. No interruption comes between its commit and `done`. */
  const outside =
    (run: Run<A>, call: Call) =>
    (done: Done<A>): Run<A> => {
      if (!takes) return Effect.uninterruptible(Effect.map(atomic(run, call), (value) => done(value)))
      const taking = Effect.flatMap(run, (value) =>
        Effect.withFiber((fiber) => {
          const { bytes, undo } = takenNow(fiber, store, call)
          const { limits } = Context.getUnsafe(fiber.context, store).capabilities
          return Effect.as(beforeLastWrite(canBeRequeued(bytes, limits.requestBytes), call), [value, undo] as const)
        })
      )
      return Effect.uninterruptible(Effect.map(Tx.transactWith(taking, options), ([value, undo]) => done(value, undo)))
    }
  return (run: Run<A>, call: Call): Run<A> => {
    const { id, key } = call
    if (id === undefined && key === undefined) return atomic(run, call)
    return Effect.withFiber((fiber) => {
      const recent = key === undefined ? recentOf(fiber, store, id) : undefined
      if (recent === undefined) return inside(fiber, run, call)
      return recent.once(id, (done) => reportingDefects(label, outside(run, call)(done)))
    })
  }
}
