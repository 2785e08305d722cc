/**
 * The log of a test in which several processes lock random paths of a tree. Each commit under a lock adds an entry to
 * the log in the same transaction, so the log shows which request held which lock when.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import { prefixEnd } from "../../../src/core/keys/Key.ts"
import { encode } from "../../../src/core/keys/KeyCodec.ts"
import { decodePart } from "../../../src/core/keys/KeyDecode.ts"
import type { NodeMode } from "../../../src/core/locks/LockRules.ts"
import { Value } from "../../../src/core/values/Value.ts"
import { codecBytes, decodeString, encodeString } from "../../../src/core/values/ValueCodec.ts"
import type { HeldLock } from "../../../src/data/locks/internal/HeldLock.ts"
import * as Lock from "../../../src/data/locks/LockTree.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"
import * as Tx from "../../../src/stm/Tx.ts"

/** How a request got the lock that it holds at an entry. */
export type Phase = "granted" | "upgraded" | "downgraded"

export interface EntryFields {
  /** Identifies the request. */
  readonly id: string
  /** Position in the queue. Compares as a string. */
  readonly stamp: string
  readonly nodes: ReadonlyArray<NodeMode>
  readonly token: number
  readonly phase: Phase
  /** The token of the previous write, if it was greater. Then this write came too late. */
  readonly greaterToken?: number
}

export interface Entry extends EntryFields {
  /** Version of the commit. */
  readonly version: number
}

const prefix = encode(["lock chaos", "log"])

/** The token of the last writer, by path. This is the data that the locks protect. */
const lastTokens = DMap.make("lock chaos", { key: Schema.String, value: Schema.Number })

const append = (entry: EntryFields) =>
  Operation.make(Store, "chaos.log", (tx) => {
    const value = new Value(encodeString(JSON.stringify(entry), 0, codecBytes.json))
    tx.append(prefix, tx.nextIndex(), "", value)
  })

/**
 * Makes one commit under the innermost lock of the fiber. Writes the lock's token to the data, and adds an entry to the
 * log.
 */
export const commitAndLog = (
  id: string,
  phase: Phase,
  writtenPaths: ReadonlyArray<string>
): Effect.Effect<void, StoreError, Store> =>
  Effect.withFiber((fiber) => {
    // A transaction under a store's lock always runs in a fiber that holds it.
    const held = fiber.context.mapUnsafe.get(Lock.Holding.key) as ReadonlyArray<HeldLock<Store>>
    const { nodes, stamp, token } = held.at(-1)!
    return Tx.transact(
      Effect.gen(function* () {
        let greaterToken: number | undefined
        for (const path of writtenPaths) {
          const previousToken = yield* lastTokens.getAndSet(path, token)
          if (previousToken._tag === "Some" && previousToken.value > token) greaterToken = previousToken.value
        }
        const entry = { id, stamp, nodes, token, phase }
        yield* append(greaterToken === undefined ? entry : { ...entry, greaterToken })
      })
    )
  })

const entriesPerPage = 5_000

/** Returns the whole log, in the order of commits. */
export const entries: Effect.Effect<ReadonlyArray<Entry>, StoreError, Store> = Effect.gen(function* () {
  const found: Array<Entry> = []
  for (let start = prefix; ;) {
    const page = yield* Operation.make(Store, "chaos.read", (tx) =>
      tx.range({ start, end: prefixEnd(prefix), limit: entriesPerPage })
    )
    for (const { key, value } of page) {
      const { version } = decodePart(key, prefix.length).part as { readonly version: number }
      found.push({ ...(JSON.parse(decodeString(value.bytes, codecBytes.json)) as EntryFields), version })
    }
    if (page.length < entriesPerPage) return found
    start = `${page.at(-1)!.key}\u0000`
  }
})
