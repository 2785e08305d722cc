/**
 * Encodes the whole state of a store on a Raft node as a snapshot, chunk by chunk, and restores it. The restored store
 * gives the same replies to all further batches.
 *
 * A snapshot is a list of records in MessagePack. Each begins with its kind: the head, a client, a recent commit, or a
 * cell (a key with its value). Clients and commits are copied immediately. The cells are read incrementally, while the
 * store continues committing. Until the last cell is read, the store keeps the old value of each key that changes, so
 * that the snapshot shows one version.
 */
import type { CommitRecord } from "@weft/domain/core/commits/Commit"
import { Machine, type Memory, type Options } from "@weft/domain/core/machine/Machine"
import type { MachineSnapshot } from "@weft/domain/core/machine/MachineSnapshot"
import type { ClientState } from "@weft/domain/core/machine/Outcomes"
import { Value } from "@weft/domain/core/values/Value"
import type { Version } from "@weft/domain/core/commits/Version"
import type { ChunkRestore } from "@weft/raft"
import { ProgramTooOld } from "@weft/raft/internal/Replica"
import { decodeBatch, LogWriter } from "../shared/logCodec.ts"
import { Reader, Writer } from "../shared/msgpack.ts"

/** The options of a machine that decide its replies. They are the same on all nodes, because the log has them. */
export interface Settings extends Pick<Options, "limits" | "recentBytes"> {
  /** Random, to recognise this store. The machine of a store that is not created yet has none. */
  readonly identity?: string
}

const RecordKind = { head: 0, client: 1, commit: 2, cell: 3 } as const

const formatNumber = 1

/** A chunk ends when it has this many bytes. */
const minChunkBytes = 64 * 1024

/** Cells that are looked up in one step. */
const cellsPerStep = 64

/** Above every key. */
const endOfKeys = "\uffff"

/**
 * Yields the chunks of a snapshot. `memory` has the clients and the recent commits, and must be of the same version as
 * `cells`.
 */
export function* encode(settings: Settings, memory: Memory, cells: MachineSnapshot): Generator<Uint8Array> {
  let to = new Writer()
  for (const write of records(settings, memory, cells)) {
    write(to)
    if (to.length < minChunkBytes) continue
    yield to.finish()
    to = new Writer()
  }
  yield to.finish()
}

type Write = (to: Writer) => void

function* records(settings: Settings, memory: Memory, cells: MachineSnapshot): Generator<Write> {
  const { commits, versionWatermark, clients, version } = memory
  yield (to) =>
    to
      .number(RecordKind.head)
      .number(formatNumber)
      .text(JSON.stringify(settings))
      .number(version)
      .number(versionWatermark)
  for (const client of clients) yield (to) => writeClient(to, client)
  const log = new LogWriter()
  for (const commit of commits) {
    yield (to) => to.number(RecordKind.commit).bytes(log.encode([{ commits: [commit], outcomes: [outcomeOf(commit)] }]))
  }
  for (let start = ""; ;) {
    const entries = cells.read({ keys: [], ranges: [{ start, end: endOfKeys, limit: cellsPerStep }] }).ranges[0]!
    for (const { cell, key } of entries) {
      yield (to) => to.number(RecordKind.cell).text(key).number(cell.version).value(cell.value)
    }
    if (entries.length < cellsPerStep) return
    start = `${entries[entries.length - 1]!.key}\0`
  }
}

const writeClient = (to: Writer, { sequenceWatermark, versionWatermark, outcomeCodes, name }: ClientState): void => {
  to.number(RecordKind.client).text(name).number(sequenceWatermark).number(versionWatermark).array(outcomeCodes.length)
  for (const code of outcomeCodes) to.number(code)
}

/**
 * The log's format needs an outcome for each commit. This one is a placeholder: the real outcomes are in the clients'
 * records.
 */
const outcomeOf = ({ id, version }: CommitRecord) => ({
  id,
  version,
  resolvedBelow: 0,
  committed: true,
  tookNumber: true
})

export interface Restored {
  readonly settings: Settings
  readonly machine: Machine
}

/** Restores a store from the chunks of a snapshot, in order. Calls `onDone` with it at the end. */
export class SnapshotRestore implements ChunkRestore {
  private readonly onDone: (restored: Restored) => void
  private restored: Restored | undefined
  private version: Version = 0
  private versionWatermark: Version = 0
  private readonly clients: Array<ClientState> = []
  private readonly commits: Array<CommitRecord> = []

  constructor(done: (restored: Restored) => void) {
    this.onDone = done
  }

  /** Copies all values, so that none of them keeps the chunk in memory. */
  add(chunk: Uint8Array): void {
    const from = new Reader(Buffer.from(chunk.buffer, chunk.byteOffset, chunk.byteLength))
    while (!from.isAtEnd) this.readRecord(from)
  }

  private readRecord(from: Reader): void {
    switch (from.number()) {
      case RecordKind.head:
        return this.readHead(from)
      case RecordKind.client: {
        const client = { name: from.text(), sequenceWatermark: from.number(), versionWatermark: from.number() }
        return void this.clients.push({
          ...client,
          outcomeCodes: Array.from({ length: from.array() }, () => from.number())
        })
      }
      case RecordKind.commit:
        return void this.commits.push(...decodeBatch(from.bytes()!).commits)
      case RecordKind.cell: {
        const key = from.text()
        const version = from.number()
        return this.restored!.machine.cells.setValue(key, undefined, new Value(from.bytes()!), version)
      }
    }
    throw new ProgramTooOld("the snapshot has a record of an unknown kind. Start a newer Weft")
  }

  private readHead(from: Reader): void {
    const format = from.number()
    if (format !== formatNumber) throw new ProgramTooOld(`the snapshot has format ${format}. Start a newer Weft`)
    const settings: Settings = JSON.parse(from.text())
    this.restored = { settings, machine: new Machine(settings) }
    this.version = from.number()
    this.versionWatermark = from.number()
  }

  finish(): void {
    const { commits, versionWatermark, restored, clients, version } = this
    // Before the store is created, a snapshot is empty.
    if (restored === undefined) return
    restored.machine.remember({ commits, versionWatermark, clients, version })
    this.onDone(restored)
  }
}
