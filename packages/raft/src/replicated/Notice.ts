/**
 * Encodes *notices*: the log entries that manage replicated objects, as opposed to the commands that change them. By
 * notices, the nodes agree on a declaration (`Agreement.ts`) and compare their states (`DigestChecks.ts`). Notices are
 * rare, so they are plain JSON.
 */
import { MalformedBytes, Reader, Writer } from "../core/encoding/Bytes.ts"
import type { Index, NodeId } from "../core/Types.ts"
import type { Declaration } from "./Declaration.ts"

/** The digest of each object. */
export type Digests = Readonly<Record<string, number>>

export interface Report {
  readonly _tag: "Report"
  readonly node: NodeId
  /** The index of the `Check`. */
  readonly index: Index
  readonly digests: Digests
}

export type Notice =
  /** A node has started with this declaration. `run` is a random name of that start. */
  | { readonly _tag: "Announce"; readonly node: NodeId; readonly run: string; readonly declaration: Declaration }
  /** From now on, commands may use all of this declaration. No effect if the machine's `revision` differs. */
  | {
      readonly _tag: "Adopt"
      readonly revision: number
      readonly members: ReadonlyArray<NodeId>
      readonly declaration: Declaration
    }
  /** The object returns to its initial state, and counts as unused. */
  | { readonly _tag: "Drop"; readonly object: string }
  /** Each node reports the digests of its states at this entry. */
  | { readonly _tag: "Check"; readonly voters: ReadonlyArray<NodeId> }
  | Report

/** The first byte of a log entry: what it contains. */
export const EntryType = { commands: 1, notice: 2 } as const

/** Distinguishes a notice from other bytes, because a notice can stop a node. */
const MAGIC = "weft declares"

export const encodeNotice = (notice: Notice): Uint8Array => {
  const writer = new Writer()
  writer.byte(EntryType.notice)
  writer.text(MAGIC)
  writer.text(JSON.stringify(notice))
  return writer.done()
}

/** Reads what follows the first byte. */
export const readNotice = (reader: Reader): Notice => {
  if (reader.text() !== MAGIC) throw new MalformedBytes("a notice", 1)
  return JSON.parse(reader.text()) as Notice
}

/** Returns the notice in the bytes of an entry, if they are one. */
export const noticeIn = (bytes: Uint8Array): Notice | undefined => {
  const reader = new Reader(bytes)
  try {
    return reader.byte() === EntryType.notice ? readNotice(reader) : undefined
  } catch {
    return undefined
  }
}
