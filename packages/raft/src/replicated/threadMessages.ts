/**
 * The messages between a program and the thread of its node (`ReplicatedThread.ts`). Both sides run the same version of
 * Weft.
 */
import type { RaftError } from "../RaftError.ts"
import type { NodeStatus } from "../RaftNode.ts"
import type { OutgoingCommand } from "./CommandSender.ts"
import type { Declaration } from "./Declaration.ts"
import type { Consistency } from "./handles.ts"
import type { Mode } from "./startObjects.ts"

export type Request =
  | { readonly _tag: "Start" }
  | { readonly _tag: "Send"; readonly mode: Mode; readonly command: OutgoingCommand }
  | { readonly _tag: "Read"; readonly object: string; readonly consistency: Consistency }
  /** Waits until the object's revision differs from `revision`. */
  | { readonly _tag: "Change"; readonly object: string; readonly revision: number }
  | { readonly _tag: "Status" }
  | { readonly _tag: "Compact" }
  | { readonly _tag: "Drop"; readonly object: string }
  | { readonly _tag: "SwitchVersion"; readonly version: number }
  | { readonly _tag: "Transfer"; readonly to: string | undefined }

/** The result of each request. */
export interface Results {
  readonly Start: { readonly id: string; readonly objects: Declaration["objects"] }
  readonly Send: Uint8Array
  /** The snapshot of the state, or `undefined` if it has not changed since the last snapshot that was sent. */
  readonly Read: ReadonlyArray<Uint8Array> | undefined
  readonly Change: number
  readonly Status: NodeStatus
  readonly Compact: void
  readonly Drop: void
  readonly SwitchVersion: void
  readonly Transfer: string | undefined
}

/** `number` identifies a request, and comes back with its result or its error. */
export type ToThread =
  | { readonly number: number; readonly request: Request }
  /** The caller of this request was interrupted. The request gets no reply, unless that is already on its way. */
  | { readonly interrupt: number }
  | "stop"

export type FromThread =
  | { readonly number: number; readonly result: unknown }
  | { readonly number: number; readonly error: typeof RaftError.Encoded }
  /** The node could not start, or has stopped by itself. `isWrong`: its state differs from that of the majority. */
  | { readonly failure: string; readonly isWrong: boolean }
