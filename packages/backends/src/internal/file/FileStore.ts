/**
 * Reads and commits on one SQLite file, with a copy of its recent state in memory, the read cache. Synchronous.
 * `Writer.ts` decides when this process may write.
 *
 * The read cache is as of one batch of the file's log. It has the cells (keys with their values) that are only in the log,
 * cached rows of the table of cells, the last commits, and the outcomes of requests. Before each read and each commit,
 * the store applies new log rows of other processes to the read cache. So no call uses data older than the call itself. A
 * commit is checked after BEGIN IMMEDIATE, and it is acknowledged after COMMIT returned.
 *
 * A commit goes to the log first. A *flush* later writes its cells to the table, in steps (`UnflushedCells.ts`). A
 * *bulk load* writes directly to the table, and its log row omits the new values (`BulkLoads.ts`).
 */
import type { ReadCache } from "@weft/domain/Backend"
import * as Apply from "@weft/domain/core/commits/Apply"
import type * as Commit from "@weft/domain/core/commits/Commit"
import type { Key } from "@weft/domain/core/keys/Key"
import type * as Limits from "@weft/domain/core/commits/Limits"
import { Outcomes } from "@weft/domain/core/machine/Outcomes"
import { expiringShare, RecentCommits } from "@weft/domain/core/machine/RecentCommits"
import * as Version from "@weft/domain/core/commits/Version"
import type { Database } from "./Database.ts"
import type { LogPosition, LogRow } from "./LogRow.ts"
import { decodeBatch, LogWriter, type LoggedDelta } from "../shared/logCodec.ts"
import { LogEnds } from "./LogEnds.ts"
import { readOutcomes, recordOutcomes } from "./loggedOutcomes.ts"
import { needsNoSync, versionAfterLoss } from "./unsyncedCommits.ts"
import { CellWrite } from "./blockWrites.ts"
import { BulkLoads } from "./BulkLoads.ts"
import { CellTable } from "./CellTable.ts"
import { commitsAfter, type Step } from "./loggedCommits.ts"
import { ReadCacheUndo } from "./ReadCacheUndo.ts"
import { UnflushedCells } from "./UnflushedCells.ts"
import { locationNameOf } from "./openFile.ts"

/** Log rows that one query reads. */
const rowsPerQuery = 256

/**
 * Memory for the keys of recent commits, in bytes. With a higher limit, the keys of a bulk load would live long enough
 * for V8 to move them to its old generation, where they stay long after they are garbage.
 */
const maxRecentKeyBytes = 1024 * 1024

/** How much of the log is read when the store is opened, in bytes, unless more of it is unflushed. */
const recentLogBytes = 512 * 1024

/** Default of `maxLogBytes`, in bytes. It applies even if `recentCommits` would keep more. */
export const defaultMaxLogBytes = 256 * 1024 * 1024

export interface Options {
  readonly limits: Limits.Limits
  readonly cacheBytes: number
  readonly maxLogBytes: number
  readonly flushCells: number
}

export class FileStore implements Apply.View {
  readonly limits: Limits.Limits
  readonly database: Database
  readonly locationName: string
  version: Version.Version = Version.none
  /** The last batch in the read cache. */
  seq = 0
  /** How many batches of other processes this store has read. */
  foreignBatches = 0
  private readonly options: Options
  private readonly table: CellTable
  private readonly unflushed: UnflushedCells
  /** The batch up to which the table has all changes. */
  private flushedTo = 0
  private readonly bulkLoads = new BulkLoads()
  private readonly writer = new LogWriter()
  recent: RecentCommits
  private outcomes: Outcomes
  /**
   * Opening reads only the end of the log. This is the last row that it has skipped. `outcomes` lacks the outcomes of
   * this row and of earlier ones, until a request needs them (`readOlderOutcomes`).
   */
  private lastUnread: Pick<LogPosition, "seq" | "version"> | undefined = undefined
  readonly log: LogEnds
  private hasWritten = false
  /**
   * Whether the read cache may differ from the file, as after a failed flush. The next `refresh` then builds it anew.
   */
  private isStale = false

  constructor(database: Database, options: Options) {
    this.database = database
    this.locationName = locationNameOf(database.db)
    this.options = options
    this.log = new LogEnds(database)
    this.limits = options.limits
    this.table = new CellTable(database, options.cacheBytes)
    this.unflushed = new UnflushedCells(options.flushCells)
    this.recent = this.recentAfter(Version.none)
    this.outcomes = new Outcomes(this.limits)
    this.reload()
    if (database.mayHaveLost) this.raiseEpoch(() => database.mayHaveLost)
  }

  /** A request of an unknown client that began before this version is refused as too old. */
  get versionWatermark(): Version.Version {
    return this.outcomes.versionWatermark
  }

  /** Version before the oldest commit of this epoch in the log. */
  get lowWatermark(): Version.Version {
    return Math.max(this.log.first.version, this.log.epochBounds.at(-1)!)
  }

  /** The cell of a key, `undefined` if it is absent, or `"unknown"` if only the file can tell. */
  private cachedCell(key: Key): Commit.Cell | "unknown" | undefined {
    return this.unflushed.get(key) ?? this.table.cachedCell(key)
  }

  /**
   * Returns the synchronous reads that the engine uses. They query the file only if no other process has committed
   * since `version`. Each such query thus confirms that `version` is still current, and `confirmations` counts them.
   */
  readCache(writer: { readonly isCurrent: boolean }): ReadCache {
    let confirmations = 0
    return {
      version: () => (this.isStale || !writer.isCurrent ? -1 : this.version),
      cell: (key) => {
        const known = this.cachedCell(key)
        if (known !== "unknown") return known
        const found = this.table.cellIfLast(this.seq, key)
        if (found !== "unknown") confirmations++
        return found
      },
      range: (range) => {
        const known = this.cachedRange(range)
        if (known !== undefined) return known
        const found = this.database.readIfLast(this.seq, () => this.range(range))
        if (found !== undefined) confirmations++
        return found
      },
      confirmations: () => confirmations,
      recentKeys: (from, to) => this.recent.recentKeys(from, to),
      evict: ({ keys }) => this.table.evict(keys)
    }
  }

  cell(key: Key): Commit.Cell | undefined {
    return this.unflushed.get(key) ?? this.table.cell(key)
  }

  entries(start: Key, end: Key, limit = Infinity): ReadonlyArray<Commit.Entry> {
    return this.range({ start, end, limit: Number.isFinite(limit) ? limit : undefined })
  }

  /** A range, if all of its cells are in memory. */
  private cachedRange(range: Commit.Range): ReadonlyArray<Commit.Entry> | undefined {
    return this.unflushed.range(range, (rows) => this.table.cachedRange(rows))
  }

  private range(range: Commit.Range): ReadonlyArray<Commit.Entry> {
    return this.unflushed.range(range, (rows) => this.table.range(rows))
  }

  changed(start: Key, end: Key, since: Version.Version): boolean | undefined {
    return this.recent.remembers(since) ? this.recent.changed(start, end, since) : undefined
  }

  client(client: string): Apply.ClientView | undefined {
    return this.outcomes.client(client)
  }

  /** Reads current cells and ranges. Checks the log first, and queries only what is not in memory. */
  read({ at, keys, ranges }: Commit.ReadRequest): Commit.ReadReply {
    if (!this.isStale) {
      // If everything is in memory, a single query shows that it is current. The cells that were found are returned
      // without a second lookup. The cache may have dropped some of them meanwhile, and a lookup in the file could then
      // return a newer version.
      const cells = keys.map((key) => this.cachedCell(key)).filter((cell) => cell !== "unknown")
      const entries = ranges.map((range) => this.cachedRange(range)).filter((range) => range !== undefined)
      if (cells.length === keys.length && entries.length === ranges.length && this.database.lastSeq() === this.seq)
        return this.reply(at, cells, entries)
    }
    this.database.begin()
    try {
      this.refresh()
      return this.reply(
        at,
        keys.map((key) => this.cell(key)),
        ranges.map((range) => this.range(range))
      )
    } finally {
      this.database.rollback()
    }
  }

  /**
   * Checks batches against the current state, and writes their effects in one transaction. When this returns, the
   * commits are on the disk, unless none of them needs a sync (`needsNoSync`). Throws SQLITE_BUSY if another process is
   * writing. After an error, the read cache is as before. The caller must roll the transaction back.
   */
  commit(batches: ReadonlyArray<ReadonlyArray<Commit.CommitRequest>>): ReadonlyArray<ReadonlyArray<Commit.Reply>> {
    const { database } = this
    const isUnsynced = batches.every((batch) => batch.every(needsNoSync))
    database.beginImmediate(isUnsynced && database.mayCommitUnsynced)
    this.refresh()
    this.readOlderOutcomes(batches)
    const { version } = this
    const undo = new ReadCacheUndo(this.unflushed, this.outcomes)
    try {
      const deltas: Array<LoggedDelta> = []
      const replies = batches.map((batch) => {
        const { delta, replies } = Apply.apply(this, batch)
        const isBulk = this.bulkLoads.record(delta.commits)
        deltas.push({ commits: delta.commits, outcomes: delta.outcomes, omitNewValues: isBulk })
        undo.save(delta)
        if (isBulk) this.writeToTable(delta)
        else this.writeToUnflushed(delta)
        this.recordOwnCommits(delta)
        return replies
      })
      // A seal is a request that fixes the outcome of an id as rejected. That outcome must last, so it needs a log row.
      const hasSeal = batches.some((batch) => batch.some(({ seal }) => seal === true))
      // If all requests were rejected, nothing is written. Their outcomes are kept in memory only. That is enough,
      // because a request that is sent again comes through this same process.
      if (!hasSeal && deltas.every(({ commits }) => commits.length === 0)) database.rollback()
      else {
        const updateReadCache = this.appendLogRow(deltas)
        const onCommitted = isUnsynced ? database.allowUnsynced() : undefined
        database.commit()
        onCommitted?.()
        updateReadCache()
        this.hasWritten = true
      }
      this.outcomes.trim(this.version)
      return replies
    } catch (error) {
      undo.run()
      this.resetCachesAt(version)
      throw error
    }
  }

  /**
   * Reads the outcomes of the whole log, if a request is so old that its outcome may be in a row that was skipped at
   * opening (`lastUnread`). This happens at most once.
   */
  private readOlderOutcomes(batches: ReadonlyArray<ReadonlyArray<Commit.CommitRequest>>): void {
    const { lastUnread, log } = this
    if (lastUnread === undefined || lastUnread.seq <= log.first.seq) return
    const mayBeUnread = ({ base, id }: Commit.CommitRequest): boolean =>
      base <= lastUnread.version && id !== undefined && this.client(id.client)?.known(id.sequence) === undefined
    if (!batches.some((batch) => batch.some(mayBeUnread))) return
    log.noticeTrim()
    if (log.first.seq < lastUnread.seq)
      this.outcomes = readOutcomes(this.database, log.first.seq, this.limits, this.outcomes)
    this.lastUnread = undefined
  }

  /**
   * Adds a row to the log, and deletes old rows. It also takes a step of a flush if one is due, or does the whole flush
   * with `flushAll`. The read cache already has the changes of the row. Returns a function that records the row and the
   * flush in the read cache. Call it after SQLite has committed.
   */
  private appendLogRow(deltas: ReadonlyArray<LoggedDelta>, flushAll = false): () => void {
    const { unflushed } = this
    const body = this.writer.encode(deltas)
    const { bytesBefore, commits, seq, version } = this.log.next(this.version)
    const newest = deltas.findLast((delta) => delta.commits.length > 0)?.commits.at(-1)
    const toKeep =
      this.log.firstToKeep(this.limits.recentCommits, this.options.maxLogBytes) ??
      (newest && this.log.firstByAge(newest.atMillis, this.limits.recentMillis))
    const isDue =
      unflushed.isStepDue(body.length) ||
      (toKeep !== undefined && toKeep > this.flushedTo) ||
      // A bulk load also makes a flush due. While its row counts as unflushed, each process that opens the file has to
      // decode the whole load.
      deltas.some(({ omitNewValues }) => omitNewValues === true)
    const endOfStep = isDue && !flushAll ? unflushed.endOfStep(unflushedChanges(deltas)) : undefined
    let { flushedTo } = this
    if (endOfStep !== undefined) {
      this.table.write(unflushed.entriesOfStep(endOfStep))
      flushedTo = unflushed.flushedToAfterStep(endOfStep) ?? flushedTo
    } else if (isDue || flushAll) {
      this.table.write(unflushed.entries())
      flushedTo = seq
    }
    const row = { seq, version, commits, bytesBefore, flushedTo, endOfStep, body }
    this.database.appendLog(row)
    // Cells must be in the table before their log rows are deleted.
    const first = toKeep === undefined ? undefined : Math.min(toKeep, flushedTo)
    if (first !== undefined) this.database.trimLog(first)
    const oldest = first === undefined ? undefined : this.database.logPositionFrom(first)
    return () => {
      this.recordFlush(row)
      this.recordLogRow(row)
      if (oldest !== undefined) this.log.first = oldest
    }
  }

  /** Removes from `unflushed` the cells that the batch of this row has written to the table. */
  private recordFlush({ body, endOfStep, flushedTo, seq }: LogRow): void {
    this.unflushed.addLogBytes(body.length)
    if (flushedTo === seq) this.unflushed.clear()
    else if (endOfStep !== undefined) this.unflushed.endStep(seq, endOfStep)
    this.flushedTo = Math.max(this.flushedTo, flushedTo)
  }

  /** Flushes the cells, so that the next process opens the file faster, and closes it. */
  close(): void {
    try {
      if (this.hasWritten && this.unflushed.size > 0 && !this.isStale && this.database.files.areInPlace()) this.flush()
    } catch {
      // Another process is writing, or the disk is full. The cells are safe in the log.
    } finally {
      this.database.close()
    }
  }

  /** Writes all unflushed cells to the table, with a log row that has no commit. */
  flush(): void {
    this.database.write(() => {
      this.refresh()
      // This row is not applied to the read cache, so the next `refresh` must rebuild that cache.
      this.isStale = true
      this.appendLogRow([], true)
    })
  }

  /** Applies new commits of other processes. Call it within a transaction, unless the result is only a hint. */
  refresh(): void {
    if (this.isStale) this.reload()
    const { seq } = this
    for (;;) {
      const rows = this.database.logAfter(this.seq, rowsPerQuery)
      if (rows.length === 0) break
      // If the new rows don't continue the read cache, for example because those in between were deleted, start over.
      if (rows[0]!.seq !== this.seq + 1 || rows[0]!.version < this.version) return this.reload()
      for (const row of rows) {
        this.foreignBatches++
        this.database.countLogRow(row)
        this.applyLogRow(row)
      }
      if (rows.length < rowsPerQuery) break
    }
    // The other processes may also have deleted old rows.
    if (this.seq !== seq) this.log.noticeTrim()
  }

  /** Discards the read cache and reads the log again, in one transaction. */
  reload(): void {
    const { database } = this
    if (database.db.isTransaction) return this.readLog()
    database.begin()
    try {
      this.readLog()
    } finally {
      database.rollback()
    }
  }

  /** Builds the read cache from the end of the log: all unflushed rows, and about `recentLogBytes` in any case. */
  private readLog(): void {
    const { database, log } = this
    this.isStale = true
    this.unflushed.clear()
    const last = log.load()
    this.flushedTo = last.flushedTo
    // The rows that `isOld` accepts are skipped. Rows at the last version are never skipped: new requests have that
    // version as their base, and would otherwise make `readOlderOutcomes` read the whole log.
    const isOld = (row: LogPosition): boolean =>
      row.seq <= last.flushedTo && row.version < last.version && log.bytesFrom(row) > recentLogBytes
    const { seq, version } = database.logRow(Math.min((log.newest(isOld) ?? log.first).seq, last.flushedTo))
    this.lastUnread = { seq, version }
    this.seq = seq
    this.resetCachesAt(version)
    this.outcomes = new Outcomes(this.limits, version)
    // Of the rows that are flushed already, only the keys are decoded. The table has their cells, and the read cache is
    // empty, so there is no cached cell to update.
    for (const row of database.logFrom(seq)) this.applyLogRow(row, row.seq > last.flushedTo ? "views" : "keys")
    if (this.seq < last.seq) database.refuseLogRow(this.seq + 1)
    this.isStale = false
  }

  /** The version up to which the log will soon be truncated (`Progress.expiring`). Use it within a transaction. */
  get expiring(): Version.Version | undefined {
    const { log } = this
    const isExpiring = (row: typeof log.first) => log.bytesFrom(row) > expiringShare * this.options.maxLogBytes
    return isExpiring(log.first) ? log.newest(isExpiring)?.version : undefined
  }

  /** Returns the next commits after `from`, and the version they reach. Call it within a transaction. */
  commitsAfter(from: Version.Version, request: Commit.ChangesRequest): Step {
    const { seq } = this.log.newest(({ version }) => version <= from) ?? this.log.first
    return commitsAfter(this, seq, from, request)
  }

  /**
   * Begins a new epoch, because commits up to `lost` may have been lost. `isNeeded` is asked again once the file is
   * locked.
   */
  raiseEpoch(isNeeded: () => boolean = () => true, lost = Version.none): void {
    const { database } = this
    database.beginImmediate()
    try {
      if (!isNeeded()) return
      this.refresh()
      this.isStale = true
      if (database.mayHaveLost) database.clearUnsynced()
      const last = Math.max(this.version, lost)
      // In the last epoch, no new one can begin. `versionAfterLoss` then skips versions, and the earlier log is
      // deleted.
      const isLast = Version.epochOf(last) === Version.maxEpoch
      this.version = versionAfterLoss(last)
      this.appendLogRow([], isLast)
      if (isLast) database.trimLog(this.seq + 1)
      database.commit()
    } finally {
      database.rollback()
    }
    this.reload()
  }

  private reply(
    at: Version.Version | undefined,
    cells: ReadonlyArray<Commit.Cell | undefined>,
    ranges: ReadonlyArray<ReadonlyArray<Commit.Entry>>
  ): Commit.ReadReply {
    const { version } = this
    if (at === undefined || at === version) return { version, cells, ranges }
    return { version, cells, ranges, changed: this.recent.changedKeys(at) }
  }

  /**
   * Applies a log row to the read cache. With `"views"`, it also decodes the values, which then share the memory of the
   * row. With `"keys"`, it only records the outcomes and the changed keys.
   */
  private applyLogRow(row: LogRow, detail: "views" | "keys" = "views"): void {
    const isFlush = row.flushedTo === row.seq && row.seq > this.flushedTo
    // Throws if the format is unknown. The read cache must not skip such a row.
    const batch = decodeBatch(row.body, isFlush ? "keys" : detail)
    if (isFlush) this.table.noticeWrites(this.unflushed.entries())
    this.recordLogRow(row)
    if (Version.epochOf(row.version) !== Version.epochOf(this.version)) this.resetCachesAt(row.version)
    for (const { atMillis, changes, id, version } of batch.commits) {
      this.version = version
      if (detail === "views") {
        // If this batch has flushed everything, its new cells are in the table, and were not decoded here. So the
        // cached cells of these keys are dropped. The same goes for each change that went straight to the table.
        for (const change of changes) if (isFlush || this.unflushed.apply(change, true)) this.table.forget(change.key)
      }
      this.recent.pushKeys(id, atMillis, changes)
    }
    recordOutcomes(this.outcomes, batch)
    this.recent.trim()
    this.outcomes.trim(this.version)
    if (detail !== "views") return
    if (row.endOfStep !== undefined) this.table.noticeWrites(this.unflushed.entriesOfStep(row.endOfStep))
    this.recordFlush(row)
  }

  private recentAfter(version: Version.Version): RecentCommits {
    const { batchRequests, recentCommits, recentMillis } = this.limits
    return new RecentCommits(version, recentCommits, batchRequests, maxRecentKeyBytes, recentMillis)
  }

  /** Evicts cached cells and recent commits, which are invalid in a new epoch. Outcomes stay valid. */
  private resetCachesAt(version: Version.Version): void {
    this.table.clear()
    this.recent = this.recentAfter(version)
    this.version = version
  }

  /** Writes a bulk load straight to the table, so that the log needs no second copy of it. */
  private writeToTable({ cells }: Apply.Delta): void {
    const writes: Array<CellWrite> = []
    cells.forEach((cell, key) => writes.push(new CellWrite(key, cell)))
    this.table.write(writes.sort((a, b) => (a.key < b.key ? -1 : 1)))
    if (this.unflushed.size > 0) for (const { key } of writes) this.unflushed.remove(key)
  }

  private writeToUnflushed({ commits }: Apply.Delta): void {
    const deleted: Array<Key> = []
    for (const { changes } of commits) {
      for (const change of changes) if (this.unflushed.apply(change)) deleted.push(change.key)
    }
    if (deleted.length > 0) this.table.write(deleted.sort().map((key) => new CellWrite(key, undefined)))
  }

  private recordOwnCommits(delta: Apply.Delta): void {
    for (const { atMillis, changes, id } of delta.commits) this.recent.pushKeys(id, atMillis, changes)
    this.version = delta.version
    for (const { committed, id, resolvedBelow, tookNumber, version } of delta.outcomes) {
      this.outcomes.record(id.client, id.sequence, resolvedBelow, committed, version, tookNumber)
    }
    this.recent.trim()
  }

  private recordLogRow(row: LogRow): void {
    this.seq = row.seq
    this.log.push(row)
  }
}

/** How many changes of these deltas went to the unflushed cells. */
const unflushedChanges = (deltas: ReadonlyArray<LoggedDelta>): number => {
  let count = 0
  for (const { commits, omitNewValues } of deltas)
    if (omitNewValues !== true) for (const { changes } of commits) count += changes.length
  return count
}
