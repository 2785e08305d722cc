/**
 * Decides whether a store is the one that a process has seen, and whether it still has what the process has seen. Pure.
 * docs/internals/HISTORY.md has the whole picture.
 *
 * Each *place* gets a random name when a store is created in it. That name is the store's *identity*. A move, or a restore
 * into an empty store, takes the identity to another place, in the cell `originKey`.
 */
import type { Cell } from "./commits/Commit.ts"
import { epochOf, type Version } from "./commits/Version.ts"
import type { Key } from "./keys/Key.ts"
import { encodePart } from "./keys/KeyCodec.ts"
import { moves } from "./SystemKeys.ts"
import { jsonOf } from "./values/JsonValue.ts"

/** Has an `Origin`, once a move or a restore has filled the place. Every user may read it. */
export const originKey: Key = moves + encodePart("origin")

/** Has the last `LostCommits` that a process has noticed, for `weft problems`. */
export const lossKey: Key = moves + encodePart("loss")

/** How many past epochs a place remembers. A process that has slept through more learns of no loss. */
export const maxPastEpochs = 8

/** What a backend knows of the place that holds its store. */
export interface Place {
  /** A random name without spaces, which is kept with the data. So a copy that other tools have made has it, too. */
  readonly name: string
  /** The first and the last version of each past epoch, oldest first, and then the first version of the present one. */
  readonly epochBounds?: ReadonlyArray<Version> | undefined
  /**
   * The store had no higher version at this time. An older copy of the store may have replaced it, and have since
   * counted past the versions that it lacks. A process that saw a higher version before this time can still tell the
   * loss.
   */
  readonly checkpoint?: { readonly version: Version; readonly atMillis: number } | undefined
  /** The last loss that the backend has noticed. `Store.layer` reports it in the epoch that follows. */
  readonly loss?: LostCommits | undefined
}

/** `wentBack`: an older copy has replaced the store. `emptied`: a new store has replaced it. */
export interface LostCommits {
  readonly kind: "wentBack" | "emptied"
}

/** From where a move or a restore has filled a place. */
export interface Origin {
  readonly identity: string
  /** The epoch in which the place opens with that data. */
  readonly epoch: number
  /** The data has the commits up to this version. */
  readonly upTo: Version
  /** Whether it has replaced other data. */
  readonly hasReplaced: boolean
}

/** A store as it is now. */
export interface Found {
  readonly place: Place
  readonly origin: Origin | undefined
  readonly version: Version
}

/** A store as a process has last seen it. `atMillis` is by the store's clock. */
export interface Seen {
  readonly identity: string
  readonly place: string
  readonly version: Version
  readonly atMillis: number
}

export type Verdict = "same" | "other" | LostCommits["kind"]

// Only movers and restores write the cell.
export const originOf = (cell: Pick<Cell, "value"> | undefined): Origin | undefined =>
  cell && (jsonOf(cell.value) as Origin)

export const identityOf = ({ origin, place }: Omit<Found, "version">): string => origin?.identity ?? place.name

export const seenOf = (found: Found, nowMillis: number): Seen => ({
  identity: identityOf(found),
  place: found.place.name,
  version: found.version,
  // Otherwise a clock that was set back would make a new version look like a lost one.
  atMillis: Math.max(nowMillis, found.place.checkpoint?.atMillis ?? 0)
})

/** Returns the `epochBounds` after an epoch has ended at `last`, and the next has begun at `first`. */
export const withEpoch = (bounds: ReadonlyArray<Version>, last: Version, first: Version): ReadonlyArray<Version> =>
  [...bounds, last, first].slice(-2 * maxPastEpochs - 1)

/**
 * Whether an epoch in `bounds` has reached a version. A version older than all remembered epochs is assumed to be
 * there.
 */
const isWithin = (bounds: ReadonlyArray<Version>, version: Version): boolean => {
  const start = bounds.findLastIndex((bound, i) => i % 2 === 0 && bound <= version)
  if (start < 0) return bounds.length > 2 * maxPastEpochs
  return version <= (bounds[start + 1] ?? Infinity)
}

/** Whether the store still has every commit that the process has seen. */
const hasAll = ({ origin, place, version }: Found, seen: Seen): boolean => {
  if (seen.version > version) return false
  if (seen.place !== place.name) return origin !== undefined && seen.version <= origin.upTo
  if (origin !== undefined && epochOf(seen.version) < origin.epoch && origin.epoch <= epochOf(version))
    return !origin.hasReplaced || seen.version <= origin.upTo
  const { checkpoint, epochBounds } = place
  if (checkpoint !== undefined && seen.atMillis < checkpoint.atMillis && seen.version > checkpoint.version) return false
  return epochBounds === undefined || isWithin(epochBounds, seen.version)
}

/** `isSuccessor`: if this is another store, it was created in the stead of the one that the process has seen. */
export const compare = (seen: Seen, found: Found, isSuccessor: boolean): Verdict => {
  if (seen.place !== found.place.name && seen.identity !== identityOf(found)) return isSuccessor ? "emptied" : "other"
  if (hasAll(found, seen)) return "same"
  // On Ceph, an emptied store begins anew under its old name.
  return found.origin === undefined && seen.version < (found.place.epochBounds?.[0] ?? 0) ? "emptied" : "wentBack"
}
