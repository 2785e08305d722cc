/**
 * Refuses a write that no server would accept, before the client encodes it. Encoding takes several times the memory of
 * the arguments, and as much stack as they are deep. The server checks the exact limits.
 */
import * as Effect from "effect/Effect"
import { memoize } from "effect/Function"
import { defaults } from "@weft/domain/core/commits/Limits"
import {
  BulkInput,
  findExcess,
  iteratorTooLong,
  maxIteratorBytes,
  maxJsonDepth,
  tooDeep
} from "@weft/domain/internal/client"
import { limitExceeded } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import type { OwnConnection } from "../../client/ownConnection.ts"
import type { Remote } from "../../client/Remote.ts"
import { type Payload, structOf } from "../../protocol/calls/payloads.ts"
import { sessionsTag } from "../../protocol/calls/sessionHeaders.ts"
import { maxFrameBytes, tooLong } from "../../protocol/messageSize.ts"
import type { Identified } from "../../protocol/store/storeIdentity.ts"

const astOf = /* @__PURE__ */ memoize((declared: Payload) => structOf(declared).ast)

/** Returns the error for a payload that is too deep, or too long for a message. */
export const refusalOfSize = (label: string, declared: Payload, payload: unknown): StoreError | undefined => {
  const excess = findExcess(astOf(declared), payload, maxJsonDepth, maxFrameBytes)
  if (excess === undefined) return undefined
  return excess === "depth" ? tooDeep(`An argument of ${label}`) : tooLong(excess.bytes)
}

/** How the items of a call become writes. */
export interface Counting<A> {
  /** Items with the same key need only one write. An item without a key needs one of its own. */
  readonly keyOf?: (item: A) => unknown
  /** Set if the store may skip items: those whose key it has already, or, without `keyOf`, those that it has no room for. */
  readonly maySkip?: true
}

/** The memory that it takes to send a small item. */
const itemBytes = 400

const textOf = (key: unknown): unknown => {
  try {
    return JSON.stringify(key, (_, part) => (typeof part === "bigint" ? `${part}` : part))
  } catch {
    // Such a key is refused later.
    return undefined
  }
}

/** Counts the writes of a call until they exceed `max`, or an iterator has given too much. */
const countWrites = <A>(input: BulkInput<A>, { keyOf, maySkip }: Counting<A>, max: number): number => {
  const keys = new Set<unknown>()
  let withoutKey = 0
  let writes = 0
  // Only the store knows what it skips. So such items count only if there are too many to send.
  const maxBytes = maxIteratorBytes()
  for (let from = 0; writes <= max && (from < input.items.length || input.pulledBytes <= maxBytes);) {
    const page = input.page(from, 1024)
    if (page.length === 0) break
    for (const item of page) {
      const key = keyOf?.(item)
      if (key === undefined) withoutKey++
      else keys.add(typeof key === "object" ? textOf(key) : key)
    }
    from += page.length
    const unsure = maySkip ? (keyOf === undefined ? withoutKey : keys.size) : 0
    writes = withoutKey + keys.size - (unsure * itemBytes > maxBytes ? 0 : unsure)
  }
  return writes
}

interface Target {
  readonly name: string
  readonly store: string | undefined
  readonly connection: OwnConnection
}

/**
 * Makes a call that writes many items. Only if they exceed the default of `requestWrites` does it ask the server for the
 * limit of its store.
 */
export const sendItems = <A, B, E>(
  { connection, name, store }: Target,
  given: Iterable<A>,
  counting: Counting<A>,
  send: (items: ReadonlyArray<A>) => Effect.Effect<B, E, Remote>
): Effect.Effect<B, E | StoreError, Remote> => {
  const input = new BulkInput(given)
  const sendAll = (): Effect.Effect<B, E | StoreError, Remote> =>
    input.isComplete ? send(input.items) : Effect.fail(iteratorTooLong(input.pulledBytes))
  const usual = defaults.requestWrites
  if ((input.isComplete && input.items.length <= usual) || countWrites(input, counting, usual) <= usual)
    return sendAll()
  const identity = Effect.flatMap(connection, ({ call }) => call(`${sessionsTag(store!)}.identity`, {}))
  return Effect.flatMap(identity, ({ requestWrites: max = Infinity }: Identified) => {
    const actual = countWrites(input, counting, max)
    if (actual <= max) return sendAll()
    const message = `The call has too many items for ${JSON.stringify(name)}: one transaction can have at most ${max} writes (requestWrites). It was not sent. Split it, or raise the limit`
    return Effect.fail(limitExceeded(message, { limit: "requestWrites", max, actual, collection: name }))
  })
}
