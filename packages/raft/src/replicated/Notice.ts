/** The entries of the log in which the nodes of replicated objects speak about themselves. They are rare, and JSON. */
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
  /** A hash of the node's declaration. */
  readonly release: number
  readonly digests: Digests
}

export type Notice =
  /** A node has started with this declaration. */
  | { readonly _tag: "Announce"; readonly node: NodeId; readonly declaration: Declaration }
  /** From now on, commands may use all of this declaration. No effect if the machine's `revision` is another one. */
  | {
      readonly _tag: "Adopt"
      readonly revision: number
      readonly members: ReadonlyArray<NodeId>
      readonly declaration: Declaration
    }
  /** Each node reports the digests of its states at this entry. */
  | { readonly _tag: "Check"; readonly voters: ReadonlyArray<NodeId> }
  | Report

/** The first byte of a log entry: what it contains. */
export const EntryType = { commands: 1, notice: 2 } as const

/** Distinguishes a notice from other bytes, because a notice can stop a node. */
const MARK = "weft declares"

export const encodeNotice = (notice: Notice): Uint8Array => {
  const writer = new Writer()
  writer.byte(EntryType.notice)
  writer.text(MARK)
  writer.text(JSON.stringify(notice))
  return writer.done()
}

/** Reads what follows the first byte. */
export const readNotice = (reader: Reader): Notice => {
  if (reader.text() !== MARK) throw new MalformedBytes("a notice", 1)
  return JSON.parse(reader.text()) as Notice
}

/** Returns the node that an entry announces, if it is an announcement. */
export const announcerOf = (bytes: Uint8Array): NodeId | undefined => {
  const reader = new Reader(bytes)
  try {
    const notice = reader.byte() === EntryType.notice ? readNotice(reader) : undefined
    return notice?._tag === "Announce" ? notice.node : undefined
  } catch {
    return undefined
  }
}
