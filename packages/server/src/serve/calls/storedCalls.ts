/**
 * The entries in which a store keeps the outcomes of calls: one for each series, and one for each idempotency key.
 *
 * `idempotency.ts` writes an entry in the transaction of its call, and reads it to respond to a later copy. The entries
 * are strings in a reserved map, and expire when no copy can come any more. `partitions/copy/outcomes.ts` of
 * `@weft/domain` relies on their format.
 */
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { heldFor } from "@weft/domain/core/sessions/SessionCells"
import { callMaps } from "@weft/domain/core/SystemKeys"
import * as DMap from "@weft/domain/DMap"
import { Operation, type StoreKey } from "@weft/domain/unstable"
import type { StoreError } from "@weft/domain/StoreError"
import { callerOf } from "../../auth/Caller.ts"
import { deduplicationMillis } from "../../protocol/calls/callId.ts"
import { digest } from "./secrets.ts"

/** The last call of a series. */
export interface LastCall {
  readonly sequence: number
  /** From this time on, a call of the series must also extend the entry's time to live. */
  readonly renewMillis: number
  /** What the call took, and from which member. Empty if nothing. */
  readonly taken: string
  /** The outcome as `outcomes.ts` encodes it, or the marker `left` if the caller has abandoned the call. */
  readonly outcome: string
}

/** Stored in place of the outcome if the caller was interrupted, and has left without the result. */
export const left = ""

/**
 * An entry is stored as one string. Every call reads and writes one, and encoding a struct takes several times as long.
 */
const toText = ({ outcome, renewMillis, sequence, taken }: LastCall): string =>
  `${sequence} ${renewMillis} ${taken.length} ${taken}${outcome}`

const fromText = (text: string): LastCall => {
  const [sequence, renewMillis, length] = text.split(" ", 3) as [string, string, string]
  const start = sequence.length + renewMillis.length + length.length + 3
  const end = start + Number(length)
  return {
    sequence: Number(sequence),
    renewMillis: Number(renewMillis),
    taken: text.slice(start, end),
    outcome: text.slice(end)
  }
}

type Entries = DMap.DMap<string, string, any>

const maps = new Map<StoreKey<any>, Entries>()

/**
 * The map with the entries. No user may reach it, because it has the results of other users, and cells that a requeue
 * writes back.
 */
export const lastCallsOf = (store: StoreKey<any>): Entries => {
  let map = maps.get(store)
  if (map === undefined) {
    const timeToLive = 2 * deduplicationMillis
    map = DMap.make(callMaps.outcomes, {
      key: Schema.String,
      value: Schema.String,
      store,
      timeToLive,
      partitionBy: "local"
    })
    maps.set(store, map)
  }
  return map
}

/** Returns the key of an entry of the calling user. */
export const entryOf = (fiber: Fiber.Fiber<unknown, unknown>, secret: string): string =>
  heldFor(callerOf(fiber).user, digest(secret))

/**
 * An entry may be too long for one value, because it has the items of a take twice: as the result, and for a requeue.
 * It is then split into chunks, and each chunk but the last ends with this suffix. A whole text never ends with it,
 * because neither JSON nor base64url does.
 */
const continuationSuffix = "+"

/**
 * The key of one chunk of an entry. It can't be the key of another entry, because the digests in such keys have no dot.
 */
const keyOf = (entry: string, chunk: number): string => (chunk === 0 ? entry : `${entry}.${chunk}`)

/** Splits a string into chunks of about `length`, but never within a character. */
const split = (text: string, length: number): ReadonlyArray<string> => {
  const chunks: Array<string> = []
  let start = 0
  while (text.length - start > length) {
    const last = start + length - 1
    const end = text.codePointAt(last)! > 0xffff ? last : last + 1
    chunks.push(text.slice(start, end) + continuationSuffix)
    start = end
  }
  return [...chunks, text.slice(start)]
}

/**
 * Reads and writes the entries of one store. All methods join a transaction. An outcome stays for at least
 * `keepMillis`.
 */
export const storedCalls = (store: StoreKey<any>, keepMillis = deduplicationMillis) => {
  const defaultExpiry = { timeToLive: keepMillis + deduplicationMillis }
  const calls = lastCallsOf(store)

  /** Returns an empty text if there is no entry. */
  const read = (entry: string, chunk = 0): Effect.Effect<string, StoreError, any> =>
    Effect.flatMap(calls.get(keyOf(entry, chunk)), (found) => {
      const text = Option.getOrElse(found, () => "")
      return text.endsWith(continuationSuffix)
        ? Effect.map(read(entry, chunk + 1), (rest) => text.slice(0, -continuationSuffix.length) + rest)
        : Effect.succeed(text)
    })

  /** Writes an entry. If `life` is "keep", its expiry time stays as it is. */
  const write = (entry: string, text: string, life: "keep" | DMap.SetOptions = defaultExpiry) =>
    Effect.flatMap(store, ({ capabilities }): Effect.Effect<unknown, StoreError, any> => {
      // A character has at most 3 bytes, so a part of a quarter of `valueBytes` characters fits into one value.
      const [first, ...rest] = split(text, Math.ceil(capabilities.limits.valueBytes / 4) + 1)
      const written = life === "keep" ? calls.modify(entry, () => first!) : calls.set(entry, first!, life)
      if (rest.length === 0) return written
      const chunks = rest.map((chunk, i) => [keyOf(entry, i + 1), chunk] as const)
      return Effect.andThen(written, calls.setMany(chunks, life === "keep" ? defaultExpiry : life))
    })

  return {
    read,
    write,
    now: Operation.make(store, "calls.now", (tx) => tx.nowMillis()),
    last: (entry: string) => Effect.map(read(entry), (text) => (text === "" ? undefined : fromText(text))),
    /**
     * Stores the next call of a series. Until `renewMillis`, it keeps the entry's expiry time, because a new one costs
     * two more writes.
     */
    replace: (entry: string, last: LastCall | undefined, next: Omit<LastCall, "renewMillis">, now: number) =>
      last !== undefined && now < last.renewMillis
        ? write(entry, toText({ ...next, renewMillis: last.renewMillis }), "keep")
        : write(entry, toText({ ...next, renewMillis: now + deduplicationMillis }))
  }
}
