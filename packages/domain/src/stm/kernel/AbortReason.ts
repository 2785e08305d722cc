/** Why an attempt has ended without a result. `RunLoop.ts` says what follows each reason. */
import type * as Effect from "effect/Effect"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Range } from "../../core/commits/Commit.ts"
import type { Conflict } from "./TransactOptions.ts"

/** Some of an attempt's reads. */
export type ChangedReads = Pick<Conflict, "keys" | "ranges">

/**
 * A read differs from the store.
 * - `Conflict`: another transaction has changed it since the attempt began.
 * - `StaleRead`: the attempt took it from the memory of its process, where it may have been outdated from the start.
 *
 * The code that finds the difference always reports a `Conflict`. The run loop changes that to `StaleRead` if the reads
 * may have been outdated from the start (`Reader.hasGuessed`).
 */
export interface OutdatedRead extends Pick<Conflict, "keys" | "ranges" | "local" | "cause"> {
  readonly _tag: "Conflict" | "StaleRead"
}

/** Something that Weft itself has relied on has changed. No other transaction competes with this one. */
export interface Restart {
  readonly _tag: "Restart"
  /** Completes the sentence "It started over because", in the error after `maxRestarts` restarts. */
  readonly reason: string
  /** Runs before the next attempt, with the services of the transaction's caller. */
  readonly first?: Effect.Effect<void, StoreError, any> | undefined
}

/** The attempt has used hot data outside its turn, so its commit would probably conflict, or make others conflict. */
export interface NeedsTurn {
  readonly _tag: "NeedsTurn"
  /** The hot data. A single key is given as a range. */
  readonly hotRanges: ReadonlyArray<Range>
}

/** The body has asked to wait until one of its reads changes (`Tx.retry`). */
interface Wait {
  readonly _tag: "Wait"
}

/** The body has done what no transaction may do. The transaction dies, even if the body has handled the failure. */
interface Refused {
  readonly _tag: "Refused"
  readonly defect: Error
}

/** The writes have passed a limit of the store (`writeLimits.ts`). The transaction fails, whatever its body handles. */
interface TooLarge {
  readonly _tag: "TooLarge"
  readonly error: StoreError
}

export type AbortReason = OutdatedRead | NeedsTurn | Restart | Wait | Refused | TooLarge

/**
 * The reasons that are final, whatever the body does next. A wait is not final: `Tx.orElse` or a race may find
 * another way.
 */
export type Abort = Exclude<AbortReason, Wait>

export const conflictOn = ({ keys, ranges }: ChangedReads, local: boolean): OutdatedRead => ({
  _tag: "Conflict",
  keys,
  ranges,
  local
})

export const wait: Wait = { _tag: "Wait" }

/** The store may have lost commits, and with them what this process has set up there. */
export const newEpoch: Restart = { _tag: "Restart", reason: "the store had started a new epoch" }

export const oldTime: Restart = { _tag: "Restart", reason: "its time was too old for a write" }

/** The store has returned `TooOld`. */
export const tooOld: Restart = { _tag: "Restart", reason: "the store no longer accepted the version that it had read" }
