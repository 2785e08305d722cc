/**
 * Lets calls that write take effect exactly once. The transaction of a call also stores its result, in the store of the
 * collection. If the client retries the call, on this server or another one of the same store, it gets the stored
 * result, and nothing else happens. `callId.ts` explains why one result for each series is enough. Cost: one read and
 * one write per call.
 *
 * For a call that takes something, the items are stored with the result. If the caller is interrupted before the result
 * arrives, the client asks to requeue them. A copy of the call that arrives later does nothing.
 *
 * A store in the memory of this process does not outlive it. There the results are kept outside the store
 * (`RecentCalls.ts`), which costs a tenth.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type * as Fiber from "effect/Fiber"
import type { Capabilities } from "@weft/domain/Backend"
import * as DMap from "@weft/domain/DMap"
import { requeueTaken, type TakenItems, itemsTakenBy } from "@weft/domain/core/commits/TakenItems"
import { Value } from "@weft/domain/core/values/Value"
import { Operation, type StoreKey } from "@weft/domain/extension"
import { attemptOf, JsonCodec, storeMillis } from "@weft/domain/internal"
import { Store } from "@weft/domain/Store"
import { commitUnknown, limitExceeded } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import { sharedByCopies } from "@weft/domain/internal/copies"
import { reserved } from "../auth/needs.ts"
import { ifPermitted, type Permit } from "../auth/permitted.ts"
import { User } from "../auth/Rights.ts"
import type { Undo } from "../collections/Kind.ts"
import { type CallId, late, deduplicationMillis } from "../protocol/callId.ts"
import { type Done, ownSeries, RecentCalls } from "./RecentCalls.ts"

/** The last call of a series. */
interface LastCall {
  readonly sequence: number
  /** When the next call must prolong the life of this entry. */
  readonly renewMillis: number
  /** What the call took, as JSON. Empty if nothing. */
  readonly taken: string
  /** The result as JSON, or `left`. */
  readonly result: string
}

/** Stored instead of the result if the caller was interrupted. */
const left = ""

/** An entry is one text, because every call reads and writes one, and a struct takes several times as long. */
const toText = ({ renewMillis, result, sequence, taken }: LastCall): string =>
  `${sequence} ${renewMillis} ${taken.length} ${taken}${result}`

const fromText = (text: string): LastCall => {
  const [sequence, renewMillis, length] = text.split(" ", 3) as [string, string, string]
  const start = sequence.length + renewMillis.length + length.length + 3
  const end = start + Number(length)
  return {
    sequence: Number(sequence),
    renewMillis: Number(renewMillis),
    taken: text.slice(start, end),
    result: text.slice(end)
  }
}

type LastCalls = DMap.DMap<string, string, any>

const maps = new Map<StoreKey<any>, LastCalls>()

/** The last call of each series. No user may reach it: it has the results of others, and cells to put back. */
export const lastCallsOf = (store: StoreKey<any>): LastCalls => {
  let map = maps.get(store)
  if (map === undefined) {
    const timeToLive = 2 * deduplicationMillis
    map = DMap.make(`${reserved}calls`, { key: Schema.String, value: Schema.String, store, timeToLive })
    maps.set(store, map)
  }
  return map
}

/**
 * Ends each part of a long text but the last one. A string never ends with it, because JSON does not. A long text has
 * what the call took twice, so it may be too long for one value.
 */
const more = "+"

/** The key of a further part. No series has a dot. */
const keyOf = (series: string, part: number): string => (part === 0 ? series : `${series}.${part}`)

/** Splits a string into parts of about `length`, but never within a character. */
const split = (text: string, length: number): ReadonlyArray<string> => {
  const parts: Array<string> = []
  let start = 0
  while (text.length - start > length) {
    const last = start + length - 1
    const end = text.codePointAt(last)! > 0xffff ? last : last + 1
    parts.push(text.slice(start, end) + more)
    start = end
  }
  return [...parts, text.slice(start)]
}

const textFrom = (calls: LastCalls, series: string, part = 0): Effect.Effect<string, StoreError, any> =>
  Effect.flatMap(calls.get(keyOf(series, part)), (found) => {
    const text = Option.getOrElse(found, () => "")
    return text.endsWith(more)
      ? Effect.map(textFrom(calls, series, part + 1), (rest) => text.slice(0, -more.length) + rest)
      : Effect.succeed(text)
  })

const lastOf = (calls: LastCalls, series: string): Effect.Effect<LastCall | undefined, StoreError, any> =>
  Effect.map(textFrom(calls, series), (text) => (text === "" ? undefined : fromText(text)))

/** Keeps the expiry time of the entry while it is far away, because a new one costs two more writes. */
const storeResult = (
  store: StoreKey<any>,
  series: string,
  last: LastCall | undefined,
  next: Omit<LastCall, "renewMillis">
): Effect.Effect<unknown, StoreError, any> =>
  Effect.withFiber((fiber) => {
    const calls = lastCallsOf(store)
    const { capabilities } = Context.getUnsafe(fiber.context, store)
    const now = storeMillis(capabilities, fiber.getRef(Clock.Clock))
    const keeps = last !== undefined && now < last.renewMillis
    const text = toText({ ...next, renewMillis: keeps ? last.renewMillis : now + deduplicationMillis })
    const { valueBytes } = capabilities.limits
    // A character has at most 3 bytes.
    const [first, ...rest] = split(text, Math.ceil(valueBytes / 4) + 1)
    const written = keeps ? calls.modify(series, () => first!) : calls.set(series, first!)
    return rest.length === 0
      ? written
      : Effect.andThen(written, calls.setMany(rest.map((part, i) => [keyOf(series, i + 1), part])))
  })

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
 * Stores that other processes use, too. They may serve the same collections, so
 * calls are deduplicated in the store.
 */
const shared = sharedByCopies("sharedStores", () => new WeakSet<Capabilities>())

/** Tells that other processes can use a store from now on. */
export const share = ({ capabilities }: { readonly capabilities: Capabilities }): void => void shared.add(capabilities)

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
  return shared.has(capabilities) && (id === undefined || !recent.knows(id)) ? undefined : recent
}

/**
 * Requeues what a call has taken. If the call has not arrived yet, it will do nothing. Only recording that needs the
 * right. Idempotent.
 */
export const requeue = (
  store: StoreKey<any>,
  id: CallId,
  permit: Permit,
  undo?: Undo
): Effect.Effect<void, StoreError, any> =>
  Effect.withFiber(
    (fiber) =>
      recentOf(fiber, store, id)?.requeue(id, permit) ??
      requeueStored(store, { ...id, series: ownSeries(fiber, id) }, permit, undo)
  )

const requeueInto = (store: StoreKey<any>, taken: TakenItems): Effect.Effect<void, StoreError, any> =>
  Operation.make(store, "requeue", (tx) => void requeueTaken(tx, taken))

const requeueStored = (
  store: StoreKey<any>,
  { sequence, series }: CallId,
  permit: Permit,
  undo: Undo = (text) => Effect.flatMap(takenOf(text), (taken) => requeueInto(store, taken))
): Effect.Effect<void, StoreError, any> =>
  Effect.gen(function* () {
    const calls = lastCallsOf(store)
    const last = yield* lastOf(calls, series)
    if (last !== undefined && last.sequence > sequence) return
    if (last?.sequence === sequence && last.taken !== "") yield* undo(last.taken)
    const stored = storeResult(store, series, last, { sequence, result: left, taken: "" })
    yield* last === undefined ? ifPermitted(permit, stored) : stored
  }).pipe(Tx.transactWith({ label: "calls.requeue", store }))

/** A call that may say by itself what it has taken (`ServerCall.undoBy`). Otherwise that is what it has deleted. */
interface Taker {
  readonly took?: { readonly taken: string; readonly undo: Undo } | undefined
}

/** What the transaction has taken so far: its size, and what requeues it. */
const takenNow = (fiber: Fiber.Fiber<unknown, unknown>, store: StoreKey<any>, { took }: Taker) => {
  if (took !== undefined)
    return { bytes: took.taken.length, undo: took.taken === "" ? undefined : took.undo(took.taken) }
  const taken = itemsTakenBy(attemptOf(fiber)!)
  const bytes = taken?.cells.reduce((sum, { key, value }) => sum + key.length + value.size, 0) ?? 0
  return { bytes, undo: taken && requeueInto(store, taken) }
}

interface Options<A> {
  readonly label: string
  readonly store: StoreKey<any> | undefined
  readonly success: Schema.Codec<A, any>
  /** Whether what the call took must be requeued if its caller was interrupted. */
  readonly takes: boolean
  /** Whether a call without an id needs a transaction, too. */
  readonly transact: boolean
}

/** A server with another Schema has stored the result. Any other error would tell the caller that nothing was done. */
const unreadable = ({ sequence, series }: CallId, why: string): StoreError =>
  commitUnknown(
    `Call ${sequence} has taken effect, but its response does not fit this server's Schema: ${why}. Do not repeat it`,
    { client: series, sequence }
  )

/**
 * Returns a function that runs the calls of one operation, each at most once for its id. What it runs joins the
 * transaction.
 */
export const deduplicate = <A>({ label, store = Store, success, takes, transact }: Options<A>) => {
  const resultJson = Schema.fromJsonString(JsonCodec.of(success))
  const decode = Schema.decodeEffect(resultJson, { onExcessProperty: "error" })
  const encode = Schema.encodeEffect(resultJson)
  const calls = lastCallsOf(store)
  const options = { label, store }
  /** Runs a call, and stores its result in the same transaction. */
  const inside = ({ sequence, series }: CallId, key: string, run: Effect.Effect<A, StoreError, any>, call: Taker) => {
    // Combinators take a third less time here than a generator.
    const body = Effect.flatMap(lastOf(calls, key), (last) => {
      if (last !== undefined && last.sequence >= sequence) {
        if (last.sequence > sequence || last.result === left) return late({ sequence, series })
        return Effect.mapError(decode(last.result), ({ message }) => unreadable({ sequence, series }, message))
      }
      return Effect.flatMap(run, (value) =>
        Effect.flatMap(Effect.orDie(encode(value)), (result) =>
          Effect.flatMap(takes ? takenBy(call) : nothingTaken, (taken) =>
            Effect.as(storeResult(store, key, last, { sequence, result, taken }), value)
          )
        )
      )
    })
    return Tx.transactWith(body, options)
  }
  /** Runs a call on a store in memory. No interruption comes between its commit and `done`. */
  const outside =
    (run: Effect.Effect<A, StoreError, any>, call: Taker) =>
    (done: Done<A>): Effect.Effect<A, StoreError, any> => {
      if (!takes)
        return Effect.uninterruptible(
          Effect.map(transact ? Tx.transactWith(run, options) : run, (value) => done(value))
        )
      const taking = Effect.flatMap(run, (value) =>
        Effect.withFiber((fiber) => {
          const { bytes, undo } = takenNow(fiber, store, call)
          const { limits } = Context.getUnsafe(fiber.context, store).capabilities
          return Effect.as(canBeRequeued(bytes, limits.requestBytes), [value, undo] as const)
        })
      )
      return Effect.uninterruptible(Effect.map(Tx.transactWith(taking, options), ([value, undo]) => done(value, undo)))
    }
  return (
    id: CallId | undefined,
    run: Effect.Effect<A, StoreError, any>,
    call: Taker = {}
  ): Effect.Effect<A, StoreError, any> => {
    if (id === undefined) return transact ? Tx.transactWith(run, options) : run
    return Effect.withFiber((fiber) => {
      const recent = recentOf(fiber, store, id)
      return recent === undefined ? inside(id, ownSeries(fiber, id), run, call) : recent.once(id, outside(run, call))
    })
  }
}
