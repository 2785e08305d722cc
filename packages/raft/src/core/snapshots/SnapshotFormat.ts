/**
 * Encodes and decodes a snapshot of a Raft node as a sequence of sections: a header, the client sessions, and the state
 * of the user's state machine. Each section is prefixed with its length (8 bytes). So a restore gets the same sections
 * again, even if the disk or the network returns the bytes in chunks of other sizes.
 */
import { joinBytes, MalformedBytes, Reader, Writer } from "../encoding/Bytes.ts"
import { decodeNumber, encodeNumber } from "../membership/Configurations.ts"
import { ENTRY_OVERHEAD_BYTES, noData } from "../replication/Log.ts"
import type { Index } from "../Types.ts"

const FORMAT = 1
const LENGTH_BYTES = 8
/** Sessions are joined into sections of about this size. */
const SESSION_PART_BYTES = 64 * 1024

/** The stored result of a command: its response, or the message of its error. */
export interface StoredResult {
  readonly failed: boolean
  readonly data: Uint8Array
  readonly message: string
}

export interface Session {
  readonly id: number
  /** Log index of its last command. */
  lastUsed: Index
  /** The client has the results of all commands with a lower number, so they are not stored any more. */
  resolved: number
  /** By the number of the command in the session. */
  readonly results: Map<number, StoredResult>
  /** Bytes of `results`. */
  bytes: number
}

export interface SnapshotHead {
  /** The code version by which all nodes apply commands now. A log entry can raise it. */
  readonly codeVersion: number
  /** Number of sessions. */
  readonly sessions: number
}

/**
 * Returns the bytes that a stored result counts towards `maxSessionBytes`. This uses only what a snapshot preserves, so
 * that a node which was restored from a snapshot counts the same as the others.
 */
export const bytesOfResult = ({ data, message }: StoredResult): number =>
  data.length + message.length + ENTRY_OVERHEAD_BYTES

const encodeHead = ({ codeVersion, sessions }: SnapshotHead): Uint8Array => {
  const writer = new Writer()
  for (const value of [FORMAT, codeVersion, sessions]) writer.uint(value)
  return writer.done()
}

export const decodeHead = (bytes: Uint8Array): SnapshotHead => {
  const reader = new Reader(bytes)
  if (reader.uint() !== FORMAT) throw new MalformedBytes("a snapshot of this format", 0)
  const head = { codeVersion: reader.uint(), sessions: reader.uint() }
  reader.end()
  return head
}

const writeSession = (writer: Writer, { id, lastUsed, resolved, results }: Session): void => {
  for (const value of [id, lastUsed, resolved, results.size]) writer.uint(value)
  for (const [sequence, result] of results) {
    writer.uint(sequence)
    writer.bool(result.failed)
    if (result.failed) writer.text(result.message)
    else writer.blob(result.data)
  }
}

const readSession = (reader: Reader): Session => {
  const id = reader.uint()
  const lastUsed = reader.uint()
  const resolved = reader.uint()
  const results = new Map<number, StoredResult>()
  let bytes = 0
  for (let count = reader.uint(); count > 0; count--) {
    const sequence = reader.uint()
    const failed = reader.bool()
    const message = failed ? reader.text() : ""
    // Copy, because the snapshot's buffer belongs to the caller.
    const result = { failed, message, data: failed ? noData : reader.blob().slice() }
    results.set(sequence, result)
    bytes += bytesOfResult(result)
  }
  return { id, lastUsed, resolved, results, bytes }
}

/** Adds the sessions of one section to the table. */
export const readSessions = (bytes: Uint8Array, table: Map<number, Session>): void => {
  for (const reader = new Reader(bytes); !reader.atEnd;) {
    const session = readSession(reader)
    table.set(session.id, session)
  }
}

function* encodeSections(
  codeVersion: number,
  sessions: ReadonlyArray<Session>,
  state: Iterable<Uint8Array>
): Generator<Uint8Array> {
  yield encodeHead({ codeVersion, sessions: sessions.length })
  let writer = new Writer()
  for (const session of sessions) {
    writeSession(writer, session)
    if (writer.size < SESSION_PART_BYTES) continue
    yield writer.done()
    writer = new Writer()
  }
  if (writer.size > 0) yield writer.done()
  yield* state
}

/** Encodes a snapshot. Reads `state` lazily, one section at a time. */
export function* encodeSnapshot(
  codeVersion: number,
  sessions: ReadonlyArray<Session>,
  state: Iterable<Uint8Array>
): Generator<Uint8Array> {
  for (const section of encodeSections(codeVersion, sessions, state)) {
    yield encodeNumber(section.length)
    yield section
  }
}

/** Reads the sections of a snapshot from its bytes, which may come in chunks of any size. */
export class SectionReader {
  private chunks: Array<Uint8Array> = []
  private bufferedBytes = 0
  /** Length of the next section, once it is known. */
  private sectionBytes: number | undefined = undefined

  /** Whether all bytes so far belonged to complete sections. */
  get isEmpty(): boolean {
    return this.bufferedBytes === 0 && this.sectionBytes === undefined
  }

  add(bytes: Uint8Array): void {
    this.chunks.push(bytes)
    this.bufferedBytes += bytes.length
  }

  /** Returns the next section, or `undefined` if more bytes are needed. */
  next(): Uint8Array | undefined {
    if (this.sectionBytes === undefined) {
      if (this.bufferedBytes < LENGTH_BYTES) return undefined
      this.sectionBytes = decodeNumber(this.take(LENGTH_BYTES))
    }
    if (this.bufferedBytes < this.sectionBytes) return undefined
    const section = this.take(this.sectionBytes)
    this.sectionBytes = undefined
    return section
  }

  private take(size: number): Uint8Array {
    const taken: Array<Uint8Array> = []
    let missing = size
    let used = 0
    for (; missing > 0; used++) {
      const chunk = this.chunks[used] as Uint8Array
      taken.push(chunk.subarray(0, missing))
      if (chunk.length > missing) {
        this.chunks[used] = chunk.subarray(missing)
        break
      }
      missing -= chunk.length
    }
    this.chunks.splice(0, used)
    this.bufferedBytes -= size
    return joinBytes(taken)
  }
}
