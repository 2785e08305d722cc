/** The state machine that you write, which Raft replicates, and the result of applying one entry of the log to it. */
import type { Index, Term } from "../Entry.ts"

/** The log position and code version with which a command is applied. */
export interface ApplyContext {
  /** The index of the command's log entry. */
  readonly index: Index
  /** The term in which that entry was appended. */
  readonly term: Term
  /** Code version in force. */
  readonly version: number
}

/**
 * The replicated state machine: bytes in, bytes out, deterministic. If `apply` throws, it must leave the state
 * unchanged. The caller then gets `Failed`, the same on every replica, and the log continues.
 */
export interface StateMachine {
  /** Applies a committed command and returns the response for its proposer. Called in log order on every node. */
  apply(command: Uint8Array, context: ApplyContext): Uint8Array
  /**
   * Returns the whole state, in one piece or in chunks. Restoring it gives an equal state. Use chunks for states of
   * more than a few megabytes: each is requested when the previous ones are on disk, and the node keeps working in
   * between. A chunk may have any length, ideally about 100 KB. The result must not change while later commands are
   * applied, until the next call. If the snapshot is abandoned, the iterator's `return` is called.
   */
  snapshot(): Uint8Array | Iterable<Uint8Array>
  /**
   * Whether the node should take a snapshot now. `due`: the log is long, or `compact` was called; after `false` the
   * node asks again while the log is long. `stop`: the node is shutting down gracefully. By default, it takes only
   * those that are due.
   *
   * A node with this method also drops the entries below its snapshot when it starts. So a follower that lacks them gets
   * the snapshot, and does not apply them with newer code.
   */
  wantsSnapshot?(occasion: "due" | "stop"): boolean
  /** Replaces the state. `bytes`: all chunks of a snapshot together. Copy what you keep. */
  restore(bytes: Uint8Array): void
  /** Starts replacing the state chunk by chunk. If present, used instead of `restore`. */
  restoreChunks?(): ChunkRestore
}

/**
 * Replaces a state chunk by chunk. If a method throws, the node stops. If the node ends early, nothing more is called.
 */
export interface ChunkRestore {
  /** Takes the next chunk, as `snapshot` returned it. Copy what you keep. The node keeps working between chunks. */
  add(chunk: Uint8Array): void
  /** All chunks were added: replaces the state, in one short step. Until then, reads get the old state. */
  finish(): void
}

/**
 * The result of applying one entry.
 * - `Result`: the state machine's response. `repeated`: the response was stored in the session, and the command was not
 *   applied again.
 * - `Failed`: the command threw in the state machine, which is unchanged.
 * - `SessionOpened`, `SessionClosed`, `SessionsExpired`, `VersionSwitched`, `Done` (noop, configuration, fragment).
 * - `SessionUnknown`: the session has ended or never existed. The command was not applied. An earlier copy of it may
 *   have been.
 * - `Forgotten`: the client has already confirmed this reply. The command was not applied again.
 * - `TooManyOutstanding`: the session has more than `maxSessionResults` unconfirmed results. The command was not
 *   applied.
 */
export type Applied =
  | { readonly _tag: "Result"; readonly data: Uint8Array; readonly repeated: boolean }
  | { readonly _tag: "Failed"; readonly message: string; readonly repeated: boolean }
  | { readonly _tag: "SessionOpened"; readonly session: number }
  | { readonly _tag: "SessionClosed" }
  | { readonly _tag: "SessionsExpired"; readonly count: number }
  | { readonly _tag: "VersionSwitched"; readonly version: number }
  | { readonly _tag: "SessionUnknown"; readonly session: number }
  | { readonly _tag: "Forgotten" }
  | { readonly _tag: "TooManyOutstanding" }
  | { readonly _tag: "Done" }
