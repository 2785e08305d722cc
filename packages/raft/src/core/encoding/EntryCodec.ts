/**
 * Encodes log entries, snapshot descriptions and proposals as bytes, and decodes them. `Codec.ts` does the same for
 * messages.
 */
import { isBytes } from "./isBytes.ts"
import { MalformedBytes, type Reader, type Writer } from "./Bytes.ts"
import { decodeConfiguration, decodeNumber, encodeConfiguration } from "../membership/Configurations.ts"
import type { Configuration, Entry, EntryKind, Proposal, SnapshotMeta } from "../Types.ts"

/** The position in this list is the number in the stored bytes, here and in `batchCodec.ts`. Only append. */
export const storedKinds: ReadonlyArray<EntryKind> = [
  "command",
  "fragment",
  "noop",
  "configuration",
  "version",
  "openSession",
  "closeSession",
  "expireSessions"
]

/** Returns the item with a number that was read. Throws `MalformedBytes` if there is none. */
export const itemAt = <T>(list: ReadonlyArray<T>, number: number, what: string): T => {
  const item = list[number]
  if (item === undefined) throw new MalformedBytes(`${what} of number ${number}`, 0)
  return item
}

export const writeEntry = (writer: Writer, entry: Entry): void => {
  writer.byte(storedKinds.indexOf(entry.kind))
  writer.uint(entry.index)
  writer.uint(entry.term)
  writer.uint(entry.session)
  writer.uint(entry.sequence)
  writer.uint(entry.resolved)
  writer.blob(entry.data)
}

export const readEntry = (reader: Reader): Entry => {
  const kind = itemAt(storedKinds, reader.byte(), "an entry kind")
  const index = reader.uint()
  const term = reader.uint()
  const session = reader.uint()
  const sequence = reader.uint()
  const resolved = reader.uint()
  return { index, term, kind, session, sequence, resolved, data: reader.blob() }
}

export const writeEntries = (writer: Writer, entries: ReadonlyArray<Entry>): void => {
  // A leader sends the same array of entries to all followers, so the writer may reuse the bytes from the message
  // before.
  writer.repeatable(entries, () => {
    writer.uint(entries.length)
    for (const entry of entries) writeEntry(writer, entry)
  })
}

export const readEntries = (reader: Reader): ReadonlyArray<Entry> => {
  const entries: Array<Entry> = []
  for (let count = reader.uint(); count > 0; count--) entries.push(readEntry(reader))
  return entries
}

export const writeMeta = (writer: Writer, meta: SnapshotMeta): void => {
  writer.uint(meta.index)
  writer.uint(meta.term)
  writer.blob(encodeConfiguration(meta.configuration))
  writer.uint(meta.configurationIndex)
  writer.uint(meta.bytes)
}

const readConfiguration = (bytes: Uint8Array): Configuration => {
  try {
    return decodeConfiguration(bytes)
  } catch {
    throw new MalformedBytes("a configuration", 0)
  }
}

export const readMeta = (reader: Reader): SnapshotMeta => {
  const index = reader.uint()
  const term = reader.uint()
  const configuration = readConfiguration(reader.blob())
  const configurationIndex = reader.uint()
  return { index, term, configuration, configurationIndex, bytes: reader.uint() }
}

const isUint = (value: number): boolean => Number.isSafeInteger(value) && value >= 0

/**
 * True if every replica can store, send and apply this proposal. A leader must not append any other: once committed, it
 * would stop all nodes, or they would read different numbers.
 */
export const isWellFormed = ({ data, kind, resolved, sequence, session }: Proposal): boolean => {
  if (!isBytes(data) || !isUint(session) || !isUint(sequence) || !isUint(resolved)) return false
  switch (kind) {
    case "command":
      return true
    case "openSession":
    case "closeSession":
      return data.length === 0
    case "expireSessions":
    case "version":
      return data.length === 8 && isUint(decodeNumber(data))
    default:
      return false
  }
}

export const writeProposal = (writer: Writer, proposal: Proposal): void => {
  writer.byte(storedKinds.indexOf(proposal.kind))
  writer.uint(proposal.session)
  writer.uint(proposal.sequence)
  writer.uint(proposal.resolved)
  writer.blob(proposal.data)
}

export const readProposal = (reader: Reader): Proposal => {
  const kind = itemAt(storedKinds, reader.byte(), "a proposal kind")
  if (kind === "fragment" || kind === "noop" || kind === "configuration" || kind === "corrupted") {
    throw new MalformedBytes(`a proposal of kind ${kind}`, 0)
  }
  const session = reader.uint()
  const sequence = reader.uint()
  return { kind, session, sequence, resolved: reader.uint(), data: reader.blob() }
}
