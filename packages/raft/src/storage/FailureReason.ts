/**
 * Why an operation on a Raft log failed, as plain data. Callers get it as an error class (`LogStorageError`).
 *
 * The thread that writes a log uses only this form, because it can cross threads. Loading `Schema` for the error
 * classes would also take 0.2 s whenever a log is opened.
 */
import type { Index } from "../core/Types.ts"

export type FailureReason =
  | { readonly _tag: "AlreadyOpen" | "Closed" }
  | { readonly _tag: "Ended"; readonly because: string }
  | { readonly _tag: "FormatNewer"; readonly found: number; readonly supported: number }
  | { readonly _tag: "HardStateCorrupted"; readonly detail: string }
  | {
      readonly _tag: "IoFailed"
      readonly kind: "write" | "sync" | "full" | "read" | "open"
      readonly detail: string
    }
  | { readonly _tag: "NotALog"; readonly detail: string }
  | { readonly _tag: "ChunksMismatch"; readonly index: Index; readonly detail: string }
  | { readonly _tag: "Refused"; readonly rule: string; readonly detail: string }
  | {
      readonly _tag: "TooLarge"
      readonly limit: "maxEntryBytes" | "maxChunkBytes"
      readonly bytes: number
      readonly maxBytes: number
    }

export type IoKind = Extract<FailureReason, { readonly _tag: "IoFailed" }>["kind"]

/** True if the handle can no longer be used and the node must stop. Other reasons changed nothing. */
export const isFinalReason = ({ _tag }: Pick<FailureReason, "_tag">): boolean =>
  _tag !== "Refused" && _tag !== "TooLarge" && _tag !== "ChunksMismatch"
