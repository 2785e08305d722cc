/**
 * Encodes the messages between Raft nodes as bytes, and decodes them. The transport adds checksums and the version of
 * its protocol.
 *
 * The format is stable. Add a new kind of message only at the end of `messageTags`. Fields have no tags, so their order
 * is fixed, and `decodeMessage` refuses extra bytes.
 */
import { ChunkWriter, Reader, Writer } from "./Bytes.ts"
import { itemAt, readEntries, readMeta, readProposal, writeEntries, writeMeta, writeProposal } from "./EntryCodec.ts"
import { type Message, refusedReasons } from "../Types.ts"

/** The position in this list is the number in the bytes. */
export const messageTags: ReadonlyArray<Message["_tag"]> = [
  "PreVote",
  "PreVoteReply",
  "Vote",
  "VoteReply",
  "Append",
  "AppendReply",
  "Heartbeat",
  "HeartbeatReply",
  "SnapshotChunk",
  "SnapshotReply",
  "TimeoutNow",
  "Forward",
  "ForwardReply",
  "ReadIndex",
  "ReadIndexReply",
  "EntriesWanted",
  "EntriesFound",
  "Commit"
]

/** The fixed fields of a message usually fit in this many bytes. `Append` adds its entries. */
const MESSAGE_SIZE_HINT = 128

/** Bit of the first byte: the name of a cluster follows. */
const HAS_CLUSTER = 128

/** Bit of the first byte: the identity of the cluster (`Message.stamp`, see `Identity.ts`) follows after the name. */
const HAS_IDENTITY = 64

/** Serializes a message for a transport. `decodeMessage` reads it back. */
export const encodeMessage = (message: Message): Uint8Array => {
  const writer = new Writer(MESSAGE_SIZE_HINT)
  writeMessage(writer, message)
  return writer.done()
}

/**
 * Like `encodeMessage`, but returns the bytes in several arrays. Long data is not copied, so it must not change until
 * the arrays have been sent. The first array begins with `headerBytes` free bytes, where the transport puts its header.
 */
export const encodeMessageChunks = (message: Message, headerBytes = 0): ReadonlyArray<Uint8Array> => {
  const writer = new ChunkWriter(MESSAGE_SIZE_HINT, headerBytes)
  writeMessage(writer, message)
  return writer.chunks()
}

const writeMessage = (writer: Writer, message: Message): void => {
  const { cluster, stamp } = message
  const flags = (cluster === undefined ? 0 : HAS_CLUSTER) | (stamp === undefined ? 0 : HAS_IDENTITY)
  writer.byte(messageTags.indexOf(message._tag) | flags)
  if (cluster !== undefined) writer.text(cluster)
  if (stamp !== undefined) writer.uint(stamp)
  writer.text(message.from)
  writer.text(message.to)
  writer.uint(message.term)
  writeBody(writer, message)
}

const writeHeartbeat = (
  writer: Writer,
  { commit, lastIndex, match, matchTerm, round, sentAt }: Extract<Message, { readonly _tag: "Heartbeat" }>
): void => {
  for (const value of [commit, match, matchTerm, lastIndex, round]) writer.uint(value)
  writer.float(sentAt)
}

const writeAppendReply = (writer: Writer, message: Extract<Message, { readonly _tag: "AppendReply" }>): void => {
  writer.bool(message.ok)
  writer.uint(message.index)
  writer.uint(message.hintIndex)
  // This is a float, because it may be -1 (`TERM_UNKNOWN`), which `uint` can't write.
  writer.float(message.hintTerm)
  writer.bool(message.corrupted)
  writer.bool(message.wantsSnapshot)
  writer.float(message.sentAt)
  writer.uint(message.supports)
  writer.bool(message.recovering)
}

const writeBody = (writer: Writer, message: Message): void => {
  switch (message._tag) {
    case "PreVote":
      writer.uint(message.lastIndex)
      return writer.uint(message.lastTerm)
    case "Vote":
      writer.uint(message.lastIndex)
      writer.uint(message.lastTerm)
      return writer.bool(message.transfer)
    case "PreVoteReply":
    case "VoteReply":
      return writer.bool(message.granted)
    case "Append":
      writer.uint(message.prevIndex)
      writer.uint(message.prevTerm)
      writer.uint(message.commit)
      writer.float(message.sentAt)
      return writeEntries(writer, message.entries)
    case "AppendReply":
      return writeAppendReply(writer, message)
    case "Heartbeat":
      return writeHeartbeat(writer, message)
    case "HeartbeatReply":
      writer.uint(message.round)
      writer.float(message.sentAt)
      writer.uint(message.supports)
      return writer.bool(message.recovering)
    case "SnapshotChunk":
      writeMeta(writer, message.meta)
      writer.uint(message.offset)
      writer.blob(message.data)
      writer.bool(message.done)
      return writer.float(message.sentAt)
    case "SnapshotReply":
      writer.uint(message.index)
      writer.uint(message.offset)
      writer.bool(message.installed)
      return writer.float(message.sentAt)
    case "TimeoutNow":
      return
    case "Forward":
      writer.uint(message.requestId)
      writer.uint(message.runId)
      return writeProposal(writer, message.proposal)
    case "ForwardReply":
      for (const value of [message.requestId, message.runId, message.index, message.entryTerm]) writer.uint(value)
      return writer.uint(message.refused === undefined ? 0 : refusedReasons.indexOf(message.refused) + 1)
    case "ReadIndex":
      writer.uint(message.batch)
      return writer.uint(message.runId)
    case "ReadIndexReply":
      for (const value of [message.batch, message.runId, message.index]) writer.uint(value)
      return writer.float(message.wallMillis ?? -1)
    case "EntriesWanted":
      writer.uint(message.fromIndex)
      return writer.uint(message.toIndex)
    case "EntriesFound":
      writer.uint(message.commit)
      return writeEntries(writer, message.entries)
    case "Commit":
      return writer.uint(message.commit)
  }
}

/** Entries and chunks in the result share the memory of `bytes`. Throws `MalformedBytes`. */
export const decodeMessage = (bytes: Uint8Array): Message => {
  const reader = new Reader(bytes)
  const first = reader.byte()
  const tag = itemAt(messageTags, first & ~(HAS_CLUSTER | HAS_IDENTITY), "a message")
  const cluster = first < HAS_CLUSTER ? undefined : reader.text()
  const stamp = (first & HAS_IDENTITY) === 0 ? undefined : reader.uint()
  const from = reader.text()
  const to = reader.text()
  const term = reader.uint()
  const message = readBody(reader, tag, { from, to, term })
  reader.end()
  if (cluster !== undefined) (message as { cluster?: string }).cluster = cluster
  if (stamp !== undefined) (message as { stamp?: number }).stamp = stamp
  return message
}

interface Header {
  readonly from: string
  readonly to: string
  readonly term: number
}

type ReplicationTag = "Append" | "AppendReply" | "Heartbeat" | "HeartbeatReply" | "SnapshotChunk" | "SnapshotReply"

const readBody = (reader: Reader, _tag: Message["_tag"], header: Header): Message => {
  switch (_tag) {
    case "PreVote":
      return { _tag, ...header, lastIndex: reader.uint(), lastTerm: reader.uint() }
    case "Vote":
      return { _tag, ...header, lastIndex: reader.uint(), lastTerm: reader.uint(), transfer: reader.bool() }
    case "PreVoteReply":
    case "VoteReply":
      return { _tag, ...header, granted: reader.bool() }
    case "TimeoutNow":
      return { _tag, ...header }
    case "Forward":
      return { _tag, ...header, requestId: reader.uint(), runId: reader.uint(), proposal: readProposal(reader) }
    case "ForwardReply": {
      const requestId = reader.uint()
      const runId = reader.uint()
      const index = reader.uint()
      const entryTerm = reader.uint()
      const reason = reader.uint()
      const refused = reason === 0 ? undefined : itemAt(refusedReasons, reason - 1, "a reason")
      return { _tag, ...header, requestId, runId, index, entryTerm, refused }
    }
    case "ReadIndex":
      return { _tag, ...header, batch: reader.uint(), runId: reader.uint() }
    case "ReadIndexReply": {
      const reply = { _tag, ...header, batch: reader.uint(), runId: reader.uint(), index: reader.uint() }
      const wallMillis = reader.float()
      return wallMillis < 0 ? reply : { ...reply, wallMillis }
    }
    case "EntriesWanted":
      return { _tag, ...header, fromIndex: reader.uint(), toIndex: reader.uint() }
    case "EntriesFound": {
      const commit = reader.uint()
      return { _tag, ...header, entries: readEntries(reader), commit }
    }
    case "Commit":
      return { _tag, ...header, commit: reader.uint() }
    default:
      return readReplication(reader, _tag, header)
  }
}

/**
 * Reads the messages between a leader and its followers. The two most frequent ones are built without `...header`,
 * because a spread is slow.
 */
const readReplication = (reader: Reader, _tag: ReplicationTag, header: Header): Message => {
  const { from, term, to } = header
  switch (_tag) {
    case "Append": {
      const prevIndex = reader.uint()
      const prevTerm = reader.uint()
      const commit = reader.uint()
      const sentAt = reader.float()
      return { _tag, from, to, term, prevIndex, prevTerm, entries: readEntries(reader), commit, sentAt }
    }
    case "AppendReply":
      return {
        _tag,
        from,
        to,
        term,
        ok: reader.bool(),
        index: reader.uint(),
        hintIndex: reader.uint(),
        hintTerm: reader.float(),
        corrupted: reader.bool(),
        wantsSnapshot: reader.bool(),
        sentAt: reader.float(),
        supports: reader.uint(),
        recovering: reader.bool()
      }
    case "Heartbeat": {
      const commit = reader.uint()
      const match = reader.uint()
      const matchTerm = reader.uint()
      const lastIndex = reader.uint()
      return { _tag, ...header, commit, match, matchTerm, lastIndex, round: reader.uint(), sentAt: reader.float() }
    }
    case "HeartbeatReply":
      return {
        _tag,
        ...header,
        round: reader.uint(),
        sentAt: reader.float(),
        supports: reader.uint(),
        recovering: reader.bool()
      }
    case "SnapshotChunk": {
      const meta = readMeta(reader)
      const offset = reader.uint()
      const data = reader.blob()
      return { _tag, ...header, meta, offset, data, done: reader.bool(), sentAt: reader.float() }
    }
    case "SnapshotReply": {
      const index = reader.uint()
      const offset = reader.uint()
      return { _tag, ...header, index, offset, installed: reader.bool(), sentAt: reader.float() }
    }
  }
}
