/**
 * The state machine that Raft runs on each node of a store. The commands of the log are batches of commit requests. All
 * nodes apply the same rules to them in the same order, so all have the same data.
 *
 * The replies are not part of the log. The node whose caller waits for them takes them from its own replica.
 */
import { randomBytes } from "node:crypto"
import type { CommitRecord, CommitRequest, Reply } from "@weft/domain/core/commits/Commit"
import { Machine } from "@weft/domain/core/machine/Machine"
import { MachineSnapshot } from "@weft/domain/core/machine/MachineSnapshot"
import type { RecentCommits } from "@weft/domain/core/machine/RecentCommits"
import type { Recent } from "@weft/domain/internal/MemoryBackend"
import * as Version from "@weft/domain/core/commits/Version"
import type { ChunkRestore, StateMachine } from "@weft/raft"
import { Reader, Writer } from "../shared/msgpack.ts"
import { readRequests, writeRequests } from "./requestCodec.ts"
import { encode, SnapshotRestore, type Settings } from "./snapshotCodec.ts"
import { StreamLog } from "./StreamLog.ts"
import { withEpoch } from "@weft/domain/core/StoreIdentity"

/**
 * The first element of each command. A new kind also needs a new code version (`supports` of the node), so that older
 * nodes stop before it.
 */
const Command = { commit: 0, create: 1, raiseEpoch: 2 } as const

/**
 * The code version with which this version of Weft validates commits. Nodes that validate one command differently would
 * have different data. So a change that alters a reply gets the next number, and keeps the old rules for commands of
 * lower versions. Raft passes the version of each command to `apply`. A new cluster begins at 0, which has the same
 * rules as 1.
 */
export const codeVersion = 1

const noBytes = new Uint8Array(0)

/**
 * Returns a copy of exactly the written bytes. A command may stay in the log for long, and must not keep the larger
 * buffer of the writer alive.
 */
const toBytes = (to: Writer): Uint8Array => new Uint8Array(to.finish())

/** Encodes the command that creates the store, if no other node has done so. */
export const encodeCreate = (settings: Settings): Uint8Array =>
  toBytes(new Writer().number(Command.create).text(JSON.stringify(settings)))

/**
 * Encodes the command that begins an epoch at the version `first`, unless the store has reached that epoch. A new epoch
 * tells clients that commits may have been lost.
 */
export const encodeRaiseEpoch = (first: Version.Version): Uint8Array =>
  toBytes(new Writer().number(Command.raiseEpoch).number(first))

/** A batch whose caller waits for the replies. */
export interface PendingBatch {
  readonly number: number
  readonly command: Uint8Array
  /** Set when this node has applied the command. */
  replies: ReadonlyArray<Reply> | undefined
}

export class StoreMachine implements StateMachine, Recent {
  /**
   * The versions at which epochs have begun and ended, as `Location.epochBounds` lists them. It has only the epochs
   * whose beginning this replica has applied.
   */
  epochBounds: ReadonlyArray<Version.Version> = [Version.none]
  /** Empty until this replica has applied the creation of the store. A restored snapshot replaces it. */
  machine: Machine = new Machine()
  private log = new StreamLog(this.machine)
  private settings: Settings | undefined
  /** Ends the last snapshot, so that the machine no longer keeps old values for it. */
  private closeSnapshot = (): void => {}
  /** A random id for this process, by which it recognizes its own commands in the log. */
  private readonly runId = randomBytes(12).toString("latin1")
  /** The batches of this node whose callers wait, by their numbers. */
  private readonly pending = new Map<number, PendingBatch>()
  private lastNumber = 0
  private readonly listeners = new Set<() => void>()

  get isCreated(): boolean {
    return this.settings !== undefined
  }

  /** The random name of the store. It changes if the cluster has lost all of its logs, and began anew. */
  get identity(): string | undefined {
    return this.settings?.identity
  }

  get version(): Version.Version {
    return this.machine.version
  }

  get recent(): RecentCommits {
    return this.log.recent
  }

  get expiring(): Version.Version | undefined {
    return this.recent.expiring
  }

  remembers(since: Version.Version): boolean {
    return this.recent.remembers(since)
  }

  record(version: Version.Version): CommitRecord {
    return this.recent.record(version)
  }

  lacksValues(version: Version.Version): boolean {
    return this.log.lacksValues(version)
  }

  /** Calls `listener` after each command and each restored snapshot. Returns a function that removes it. */
  watchKeys(listener: () => void): () => void {
    this.listeners.add(listener)
    return () => void this.listeners.delete(listener)
  }

  /**
   * Encodes a batch as a command. When this node applies that command, it puts the replies into the returned object,
   * unless `removeBatch` was called before.
   */
  addBatch(requests: ReadonlyArray<CommitRequest>): PendingBatch {
    const number = ++this.lastNumber
    const to = new Writer().number(Command.commit).text(this.runId).number(number)
    writeRequests(to, requests)
    const batch: PendingBatch = { number, command: toBytes(to), replies: undefined }
    this.pending.set(number, batch)
    return batch
  }

  removeBatch({ number }: PendingBatch): void {
    this.pending.delete(number)
  }

  apply(command: Uint8Array): Uint8Array {
    const from = new Reader(Buffer.from(command.buffer, command.byteOffset, command.byteLength))
    const kind = from.number()
    if (kind === Command.commit) this.commit(from)
    else if (kind === Command.create) this.create(JSON.parse(from.text()))
    else if (kind === Command.raiseEpoch) this.raiseEpoch(from.number())
    else throw new RangeError(`the command has the unknown kind ${kind}`)
    this.notifyListeners()
    return noBytes
  }

  private commit(from: Reader): void {
    const origin = from.text()
    const number = from.number()
    const requests = readRequests(from)
    if (!this.isCreated) throw new Error("the store was not created yet")
    const replies = this.machine.commit(requests)
    const batch = origin === this.runId ? this.pending.get(number) : undefined
    // The log may have a command twice, if it was proposed again. The replies to the first copy are kept, because the
    // reply to a repeated request has only its outcome, without details such as the keys of a conflict.
    if (batch !== undefined) batch.replies ??= replies
  }

  private create(settings: Settings): void {
    if (this.isCreated) return
    this.settings = settings
    this.setMachine(new Machine(settings))
  }

  private setMachine(machine: Machine): void {
    this.machine = machine
    this.log = new StreamLog(machine)
    machine.watch((record) => this.log.add(record))
  }

  private raiseEpoch(first: Version.Version): void {
    if (Version.epochOf(this.version) >= Version.epochOf(first)) return
    this.epochBounds = withEpoch(this.epochBounds, this.version, first)
    this.machine.raiseEpoch(first)
    this.log = new StreamLog(this.machine)
  }

  private notifyListeners(): void {
    for (const listener of this.listeners) listener()
  }

  snapshot(): Iterable<Uint8Array> {
    this.closeSnapshot()
    const { machine, settings } = this
    if (settings === undefined) return []
    const cells = new MachineSnapshot(machine)
    const close = (this.closeSnapshot = cells.follow())
    return closeAtEnd(encode(settings, machine.memory, cells), close)
  }

  restoreChunks(): ChunkRestore {
    return new SnapshotRestore((restored) => {
      this.setMachine(restored.machine)
      this.settings = restored.settings
      this.notifyListeners()
    })
  }

  restore(bytes: Uint8Array): void {
    const restore = this.restoreChunks()
    restore.add(bytes)
    restore.finish()
  }
}

function* closeAtEnd(chunks: Iterable<Uint8Array>, close: () => void): Generator<Uint8Array> {
  try {
    yield* chunks
  } finally {
    close()
  }
}
