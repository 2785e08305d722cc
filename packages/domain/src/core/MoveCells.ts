/**
 * The cells by which a store moves to another location (docs/internals/MOVES.md). Pure.
 *
 * A *mover* is one run of the program that copies the store to its new location, the *target*. The *fence*, a cell in
 * the old location, tells the processes that use the store which state the move is in. `admin/move/` writes the fence,
 * and `store/moves/` obeys it.
 *
 * | key | value |
 * |---|---|
 * | `(null, "move", "fence")` | a `Fence`. Each commit checks its version |
 * | `(null, "move", "sql")` | exists while SQL may add no jobs. A restore sets it, too |
 * | `(null, "move", "objection", client)` | an `Objection` of a process that has not reached the target |
 * | `(null, "move", "arrival", mover)` | the epoch of this mover's fence, in each location that has the data which it has handed over |
 * | `(null, "move", "origin")`, `(null, "move", "loss")` | see `StoreIdentity.ts` |
 * | `(null, "restore")` | in the target, a `Claim` |
 *
 * These cells belong to a location, so a backup leaves them out, and a restore preserves them.
 */
import type { Cell, Range } from "./commits/Commit.ts"
import { type Key, keysWithin } from "./keys/Key.ts"
import { encodePart } from "./keys/KeyCodec.ts"
import { moves } from "./SystemKeys.ts"
import { jsonOf } from "./values/JsonValue.ts"
import { toCounter } from "./values/Value.ts"

export const fence: Key = moves + encodePart("fence")
export const sqlFence: Key = moves + encodePart("sql")
export const objections: Range = keysWithin(moves + encodePart("objection"))
export const arrivals: Range = keysWithin(moves + encodePart("arrival"))

export const objectionKey = (client: string): Key => objections.start + encodePart(client)
export const arrivalKey = (mover: string): Key => arrivals.start + encodePart(mover)

/** Random ids. `move` stays the same when a move is resumed, and `mover` is new for each run. */
export interface Ids {
  readonly move: string
  readonly mover: string
}

export interface Fence extends Ids {
  /**
   * - `idle`: processes ignore the move.
   * - `copying`: they try to open the target.
   * - `fenced`: they don't write.
   * - `moved`: they neither read nor write. No state follows.
   * - `closed`: their writes fail immediately. This is not a step of a move: `copyFrom` closes its source with this
   *   state.
   */
  readonly state: "idle" | "copying" | "fenced" | "moved" | "closed"
  /** What the configuration of the processes calls the target. */
  readonly name: string
  /** If the store returns to a location, the mover that has taken it away from there. */
  readonly undoes?: string | undefined
}

/** The `name` in the fence of a store that `copyFrom` has closed. */
export const copyName = "the partitions of copyFrom"

/** Says which move is filling the target. */
export interface Claim extends Ids {
  /** Whether the target has every commit up to the fence. */
  readonly isComplete: boolean
}

/** A veto: it tells the mover that a process can't follow the store yet. */
export interface Objection {
  readonly process: string
  /** Whether the process has tried to open the target, and failed. The error is not stored, because it may quote a secret. */
  readonly hasFailed: boolean
}

// The casts are right, because only movers write these cells as JSON. A restore sets its marker to a counter.
export const fenceOf = (cell: Cell | undefined): Fence | undefined => cell && (jsonOf(cell.value) as Fence)

export const claimOf = (marker: Pick<Cell, "value"> | undefined): Claim | undefined =>
  marker === undefined || toCounter(marker.value) !== undefined ? undefined : (jsonOf(marker.value) as Claim)

export const objectionOf = (cell: Cell): Objection => jsonOf(cell.value) as Objection
