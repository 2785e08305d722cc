/**
 * Gives the dashboard and the command line one view of queues and tuple spaces: what is leased and by whom, and the
 * dead letters. It needs no code of the applications.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import type * as Schema from "effect/Schema"
import type * as Catalog from "@weft/domain/Catalog"
import type { Key } from "@weft/domain/core/keys/Key"
import { encodePart } from "@weft/domain/core/keys/KeyCodec"
import type { Shape } from "@weft/domain/core/values/Shape"
import { Description, InspectItems, InspectProcesses } from "@weft/domain/internal"
import { getSpace } from "@weft/domain/internal/Catalog"
import type { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import type { Collection } from "@weft/domain/unstable"
import { forClients } from "@weft/tuplespace/internal"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import * as SpaceStatus from "@weft/tuplespace/internal/SpaceStatus"
import type { DeadLetter, TupleSpace } from "@weft/tuplespace/TupleSpace"
import { processNames } from "./processes.ts"
import { asShown } from "./secrets.ts"
import type { EntryOf, Read } from "./Viewer.ts"

/** A dead letter, or an item or a tuple that is leased or delayed. */
export type Listed = DeadLetter<unknown> & {
  readonly dueMillis?: number | undefined
  readonly holder?: string | undefined
}

export type InFlight = DeadLetter<unknown> & { readonly key: Key }

type Tuples = Schema.Codec<ReadonlyArray<unknown>, unknown>

export interface Work extends Pick<Catalog.Entry, "toJson"> {
  /** That of its values. */
  readonly shape: Shape | undefined
  readonly handle: Pick<
    TupleSpace<any, {}, Store>,
    "deadLetters" | "retryDeadLetters" | "removeDeadLetters" | "retryDelayed"
  >
  /** The first items or tuples in flight, or the next ones `after` a key. Each has the key of its cell. */
  readonly inFlight: (limit: number, after?: Key) => Read<ReadonlyArray<InFlight>>
  /** The same for those that wait for their next delivery, earliest first. */
  readonly delayed: (limit: number, after?: Key) => Read<ReadonlyArray<InFlight & Listed>>
  /** How many backoffs `retryDelayed` would end. */
  readonly backoffs: Read<number>
}

const delayedUnder = (base: Collection<unknown>, prefix: Key, limit: number, after: Key | undefined) =>
  Effect.map(InspectItems.unexpiredListed(base, prefix, limit, after), (found) =>
    found.map((each) => ({ ...each, dueMillis: InspectItems.dueMillisOf(each.key, prefix) }))
  )

export const workOfQueue = ({ handle, toJson }: EntryOf<"DQueue" | "DPriorityQueue">): Work => {
  const { base, queueCells } = Description.of(handle)!
  const inFlight = (limit: number, after?: Key) => InspectItems.listed(base, queueCells!.inFlight, limit, after)
  const prefix = queueCells!.delayed
  // Items that are due are listed as waiting.
  const delayed = (limit: number, after?: Key) =>
    Effect.flatMap(base.now, (now) => delayedUnder(base, prefix, limit, after ?? prefix + encodePart(now)))
  const backoffs = InspectItems.countBackoffs(base, prefix, (tx, item) => queueCells!.isInBackoff(tx, item))
  return { handle, toJson, shape: base.registration.description.value, inFlight, delayed, backoffs }
}

/** The items that takes would get next. */
export const waitingIn = (
  { handle }: EntryOf<"DQueue" | "DPriorityQueue">,
  limit: number
): Read<ReadonlyArray<Listed>> => {
  const { base, queueCells } = Description.of(handle)!
  return InspectItems.waiting(base, queueCells!, limit)
}

export interface WorkOfSpace extends Work {
  /** The oldest tuples that a take can get. */
  readonly available: (limit: number) => Read<ReadonlyArray<Listed>>
}

/** Returns `undefined` if the store has no such tuple space. Hides secrets, unless they are revealed. */
export const workOfSpace = Effect.fnUntraced(function* (
  name: string
): Effect.fn.Return<WorkOfSpace | undefined, StoreError, Store> {
  // The cast is right, because the Schema of a space always describes tuples.
  const found = yield* getSpace(name, (tuple) => forClients(StoreTupleSpace.make(name, { tuple: tuple as Tuples }))!)
  if (Option.isNone(found)) return undefined
  const { base, space, toJson } = yield* asShown(found.value)
  const keys = SpaceStatus.keysOf(name)
  return {
    handle: space,
    toJson,
    shape: base.registration.description.value,
    available: (limit) => InspectItems.unexpiredListed(base, keys.tuples, limit),
    inFlight: (limit, after) => InspectItems.listed(base, keys.inFlight, limit, after),
    delayed: (limit, after) => delayedUnder(base, keys.delayed, limit, after),
    backoffs: InspectItems.countBackoffs(base, keys.delayed, () => true)
  }
})

/**
 * Returns the names of the processes that have leased the items or tuples with these keys. Only an administrator may
 * read sessions, so the result is empty in the store of any other user.
 */
export const holdersOf = (keys: ReadonlyArray<Key>): Read<ReadonlyMap<Key, string>> =>
  keys.length === 0
    ? Effect.succeed(new Map())
    : Effect.zipWith(
        InspectProcesses.holders(keys),
        processNames,
        (holders, nameOf) => new Map(holders.map(({ key, session }) => [key, nameOf(session)]))
      ).pipe(Effect.catchReason("StoreError", "Denied", () => Effect.succeed(new Map())))

/** Adds its holder to each leased item or tuple, if `holders` knows it. */
export const withHolders = Effect.fnUntraced(function* (
  found: ReadonlyArray<InFlight>,
  holders: typeof holdersOf = holdersOf
) {
  const names = yield* holders(found.map(({ key }) => key))
  return found.map((each) => ({ ...each, holder: names.get(each.key) }))
})
