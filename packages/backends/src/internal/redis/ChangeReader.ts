/**
 * Sends the changes of a store in Redis to all subscribers in this process.
 *
 * The store keeps its commits in a Redis stream. The server pushes each new entry, so following it costs no call. After
 * a missed push this reads the stream, and where there are no pushes, one blocking call follows it. The latest commits
 * stay in memory. It stops following until the next subscriber when the last one has left, or has fallen behind these.
 * A subscriber that starts at an older version reads the stream by itself until it has caught up.
 */
import type { Change, ChangesRequest, CommitRecord, KeyChange } from "@weft/domain/core/commits/Commit"
import { feed } from "@weft/domain/core/machine/MachineReads"
import { RecentCommits } from "@weft/domain/core/machine/RecentCommits"
import { type Wanted, WaitingStreams } from "@weft/domain/core/machine/WaitingStreams"
import * as Version from "@weft/domain/core/commits/Version"
import type { Connection, StreamEntry } from "./Connection.ts"
import { Reader } from "../shared/msgpack.ts"
import { readCell } from "./readCodec.ts"
import { failureOf } from "./redisError.ts"
import { CallFailed, type ScriptResponse } from "./Server.ts"

/** Commits and bytes that are kept in memory for subscribers. */
const keptCommits = 4096
const keptBytes = 16 * 1024 * 1024

/**
 * Limits of one read: the number of batches, and about their size in bytes. Unread replies count against the server's
 * memory.
 */
const maxBatches = 64
const readBytes = 1024 * 1024

/** Backoff after a failed call, in milliseconds. */
const retryMillis = 100

/**
 * While the stream is quiet, the store's version is read this often, in milliseconds. A stream that was restarted would
 * otherwise go unnoticed.
 */
export const statusMillis = 3000

/** The commits of one write. `history` is a random name that changes when acknowledged commits may have been lost. */
interface Batch {
  readonly history: string
  readonly records: ReadonlyArray<CommitRecord>
}

/** What a change reader needs of its connection. */
export type ChangeSource = Pick<Connection, "readStream" | "awaitEntries" | "listen" | "stopListening">

export class ChangeReader {
  private readonly connection: ChangeSource
  private readonly readStatus: () => Promise<ScriptResponse>
  private history = ""
  version: Version.Version = -1
  private recent = new RecentCommits(0, 0, 1)
  private readonly waiting = new WaitingStreams()
  private isClosed = false
  /** Calls of `next` that have not ended, and the version when the last one ended. */
  private calls = 0
  private askedVersion: Version.Version = -1
  /** Whether the last call was aborted. Its subscriber is gone then, not busy with the changes. */
  private wasAborted = false
  private statusReadMillis = 0
  /** Whether the stream may have entries whose pushes were missed. */
  private isBehind = false
  private wakeFollower = (): void => {}
  /** Whether the server pushes to this reader. `undefined`: it has not asked on the present connection. */
  private isPushed: Promise<boolean> | undefined
  /** The last refusal by the server. Each ends the calls of `next` that wait at that time. */
  private refusal: unknown
  /** Number of batches to read in the next call. The first call reads one, because its size is unknown. */
  private batchesPerRead = 1

  constructor(connection: ChangeSource, readStatus: () => Promise<ScriptResponse>) {
    this.connection = connection
    this.readStatus = readStatus
  }

  close(): void {
    this.isClosed = true
    this.wakeFollower()
    this.waiting.wakeAll()
  }

  /** Returns the next part of the changes after `from`. Waits until there is one, or until the signal aborts. */
  async next(request: ChangesRequest, after: Version.Version, signal: AbortSignal): Promise<ReadonlyArray<Change>> {
    this.calls++
    const { refusal } = this
    try {
      for (let from = after; ;) {
        if (this.isClosed || signal.aborted) return []
        if (this.refusal !== refusal) throw this.refusal
        if (this.remembers(from)) {
          const { elements } = feed(this, request, from)
          if (elements.length > 0) return elements
          from = await this.nextCommit(signal, request)
          continue
        }
        const { history, kept, version } = await this.readStatus()
        if (this.version < 0 || history !== this.history) this.restart(history, version)
        if (from > version || Version.epochOf(from) !== Version.epochOf(version))
          return [{ _tag: "Gap", from, to: version, reason: "epoch" }]
        if (from < kept) return [{ _tag: "Gap", from, to: version, reason: "trimmed" }]
        if (this.remembers(from)) continue
        // The change reader has not reached `from` yet.
        if (from > this.version) await this.nextCommit(signal)
        else {
          const records = await this.readAfter(history, from)
          if (records !== undefined) return feed(records, request, from).elements
        }
      }
    } finally {
      this.calls--
      this.askedVersion = this.version
      this.wasAborted = signal.aborted
    }
  }

  /** Whether following is only a cost. Otherwise a process that has waited once would decode all commits for ever. */
  private get isUnused(): boolean {
    return this.calls === 0 && (this.wasAborted || !this.remembers(this.askedVersion))
  }

  remembers(since: Version.Version): boolean {
    return this.version >= 0 && this.recent.remembers(since)
  }

  record(version: Version.Version): CommitRecord {
    return this.recent.record(version)
  }

  /** Reads the stream directly. Returns `undefined` if it does not continue from there. */
  private async readAfter(history: string, from: Version.Version): Promise<ChangeReader | undefined> {
    const reader = new ChangeReader(this.connection, this.readStatus)
    reader.setStart(history, from)
    for (const entry of this.adaptCount(await this.connection.readStream(`${from}-1`, this.batchesPerRead)))
      // With more commits than it keeps, it would forget the first ones, and report a gap.
      if (!reader.addBatch(entry) || reader.version - from >= keptCommits) break
    return reader.version > from ? reader : undefined
  }

  /** Returns the entries, and sets `batchesPerRead` by their size. */
  private adaptCount(entries: ReadonlyArray<StreamEntry>): ReadonlyArray<StreamEntry> {
    const bytes = entries.reduce((sum, { value }) => sum + value.length, 0)
    const fitting = Math.floor((readBytes * entries.length) / bytes)
    if (bytes > 0) this.batchesPerRead = Math.max(1, Math.min(maxBatches, this.batchesPerRead * 2, fitting))
    return entries
  }

  /** Waits for a commit after the last one. Returns from where to continue. */
  private nextCommit(signal: AbortSignal, wanted?: Wanted): Promise<Version.Version> {
    return new Promise((resolve) => {
      const { version } = this
      const end = (next: Version.Version) => {
        signal.removeEventListener("abort", abort)
        resolve(next)
      }
      const remove = this.waiting.add(version, wanted, end)
      const abort = () => {
        remove()
        end(version)
      }
      signal.addEventListener("abort", abort)
      if (signal.aborted) abort()
    })
  }

  private setStart(history: string, version: Version.Version): void {
    this.history = history
    this.version = version
    this.recent = new RecentCommits(version, keptCommits, 4096, keptBytes)
  }

  private restart(history: string, version: Version.Version): void {
    const isFirst = this.version < 0
    this.setStart(history, version)
    this.statusReadMillis = performance.now()
    this.waiting.wakeAll()
    this.fallBehind()
    if (isFirst) void this.follow()
  }

  private async follow(): Promise<void> {
    while (!this.isClosed) {
      try {
        const isPushed = await (this.isPushed ??= this.listen())
        if (isPushed && !this.isBehind) await this.untilBehind()
        if (this.isClosed) return
        if (this.isUnused) return this.stop(isPushed)
        const { history, version } = this
        const entries = this.adaptCount(
          await (isPushed ? this.readMissed() : this.connection.awaitEntries(`${version}-1`, this.batchesPerRead))
        )
        if (history !== this.history || (!isPushed && version !== this.version)) continue
        const isWhole = entries.every((entry) => this.addBatch(entry))
        this.recent.trim()
        if (entries.length > 0) this.waiting.notify(this.recent)
        if (!isWhole || performance.now() - this.statusReadMillis > statusMillis) await this.checkHistory(isWhole)
      } catch (error) {
        if (error instanceof CallFailed ? error.error.reason._tag === "Denied" : failureOf(error) === "denied") {
          // The next subscriber starts again.
          this.refusal = error
          this.version = -1
          return this.waiting.wakeAll()
        }
        this.isBehind = true
        // After a failover, or if a slot has moved, the next call finds the new position and misses nothing.
        if (!this.isClosed) await new Promise((resolve) => setTimeout(resolve, retryMillis))
      }
    }
  }

  /** The next subscriber starts again. */
  private stop(isPushed: boolean): void {
    this.setStart("", -1)
    if (!isPushed) return
    this.isPushed = undefined
    this.connection.stopListening()
  }

  private listen(): Promise<boolean> {
    const onLost = () => {
      this.isPushed = undefined
      this.fallBehind()
    }
    this.isBehind = true
    return this.connection.listen(this.onPush, onLost).catch((error: unknown) => {
      onLost()
      throw error
    })
  }

  private readonly onPush = (value: Buffer): void => {
    if (value.length > 0 && this.addBatch({ value })) {
      this.recent.trim()
      this.waiting.notify(this.recent)
      if (this.isUnused) this.wakeFollower()
    } else this.fallBehind()
  }

  private fallBehind(): void {
    this.isBehind = true
    this.wakeFollower()
  }

  /** Waits until a push was missed, or until the store's version must be read. */
  private untilBehind(): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, this.statusReadMillis + statusMillis + 1 - performance.now())
      this.wakeFollower = () => {
        clearTimeout(timer)
        resolve()
      }
    })
  }

  /** Reads the entries whose pushes were missed, if there may be any. */
  private async readMissed(): Promise<ReadonlyArray<StreamEntry>> {
    if (!this.isBehind) return []
    this.isBehind = false
    const count = this.batchesPerRead
    const entries = await this.connection.readStream(`${this.version}-1`, count)
    if (entries.length === count) this.isBehind = true
    return entries
  }

  /** Starts again if the stream does not continue after the last commit, or if the store has a new history. */
  private async checkHistory(isWhole: boolean): Promise<void> {
    // Pushes may arrive before the response.
    const known = this.version
    const { history, kept, version } = await this.readStatus()
    this.statusReadMillis = performance.now()
    if (!isWhole || history !== this.history || version < known || kept > this.version) this.restart(history, version)
    else if (version > this.version) this.isBehind = true
  }

  /** Adds a batch that continues after the last commit. Returns false for any other. */
  private addBatch(entry: Pick<StreamEntry, "value">): boolean {
    const { history, records } = readBatch(entry)
    if (history !== this.history) return false
    for (const record of records) {
      if (record.version <= this.version) continue
      if (record.version !== this.version + 1) return false
      this.recent.push(record.id, record.atMillis, record.changes)
      this.version = record.version
    }
    return true
  }
}

const readBatch = ({ value }: Pick<StreamEntry, "value">): Batch => {
  const from = new Reader(value)
  from.array()
  const history = from.text()
  return { history, records: Array.from({ length: from.array() }, () => readRecord(from)) }
}

const readRecord = (from: Reader): CommitRecord => {
  const length = from.array()
  const version = from.number()
  const id = { client: from.text(), sequence: from.number() }
  const atMillis = from.number()
  const changes = Array.from({ length: (length - 4) / 3 }, (): KeyChange => ({
    key: from.text(),
    before: readCell(from),
    after: readCell(from)
  }))
  if (changes.length > 1) changes.sort((a, b) => (a.key < b.key ? -1 : 1))
  return { _tag: "Commit", version, id, atMillis, changes }
}
