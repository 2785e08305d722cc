/**
 * Tracks the oldest and the newest row of a file store's commit log, and finds the rows between them by binary search.
 * So a process can open a store without reading its log, which may be most of the file. Synchronous. Call it within a
 * transaction.
 *
 * A search reads a few columns of about 30 rows, without their checksums. So a caller that relies on a row must read it.
 */
import * as Version from "@weft/domain/core/commits/Version"
import { maxPastEpochs, withEpoch } from "@weft/domain/core/StoreIdentity"
import * as LogAge from "@weft/domain/core/commits/LogAge"
import type { Database } from "./Database.ts"
import type { LogPosition, LogRow } from "./LogRow.ts"
import { decodeBatch } from "../shared/logCodec.ts"

/**
 * `firstToKeep` looks for rows to delete once in this many calls. It also looks in its first call, because all
 * processes of a store may be too short-lived to make this many commits.
 */
const callsPerTrim = 256

const noPosition: LogPosition = { seq: 0, version: Version.none, commits: 0, bytesBefore: 0 }

export class LogEnds {
  private readonly database: Database
  /** The oldest row. The log has all commits after it. */
  first: LogPosition = noPosition
  /** The newest row that this process has read or written. */
  last: LogPosition = noPosition
  /** The `bytesBefore` of the next row. */
  private totalBytes = 0
  private callsSinceTrim = callsPerTrim
  /** The time of the commit that `firstByAge` has last checked. No search is needed until that commit is old. */
  private checkedCommitMillis = -Infinity
  /**
   * The versions at which epochs have begun and ended, in the format of `Location.epochBounds`. It has only the bounds
   * that the rows of the log still show.
   */
  epochBounds: ReadonlyArray<Version.Version> = []

  constructor(database: Database) {
    this.database = database
  }

  /** Reads both ends from the file, and returns the newest row. */
  load(): LogRow {
    const row = this.database.lastLogRow()
    this.noticeTrim()
    this.setLast(row)
    this.epochBounds = this.findEpochBounds()
    return row
  }

  /** Call it when rows may have been deleted. */
  noticeTrim(): void {
    this.first = this.database.logPositionFrom(0)
  }

  /** Call it with each new row. */
  push(row: LogRow): void {
    if (row.seq <= this.last.seq) return
    if (!this.isOfLastEpoch(row.version)) this.epochBounds = withEpoch(this.epochBounds, this.last.version, row.version)
    this.setLast(row)
  }

  /** The position of the next row, which reaches `version`. A row that begins an epoch has no commits. */
  next(version: Version.Version): LogPosition {
    const { totalBytes, last } = this
    const commits = last.commits + (this.isOfLastEpoch(version) ? version - last.version : 0)
    return { seq: last.seq + 1, version, commits, bytesBefore: totalBytes }
  }

  /** The size of a row and of all later ones, in bytes. */
  bytesFrom({ bytesBefore }: LogPosition): number {
    return this.totalBytes - bytesBefore
  }

  /**
   * Returns the newest row that is old enough, or `undefined` if none is. The search goes back from the end of the log
   * in steps that double, so it finds a recent row sooner.
   */
  newest(isOldEnough: (row: LogPosition) => boolean): LogPosition | undefined {
    if (!isOldEnough(this.first)) return undefined
    let [found, low, high] = [this.first, this.first.seq, this.last.seq + 1]
    for (let step = 1; high - low > 1; step *= 2) {
      const seq = Math.max(high - step, Math.floor((low + high) / 2))
      const row = this.database.logPositionFrom(seq)
      if (isOldEnough(row)) [found, low] = [row, seq]
      else high = seq
    }
    return found
  }

  /**
   * Returns the row that should become the oldest one, or `undefined` if nothing is to be deleted. Keeps the last
   * `commits` commits, up to `maxBytes`, and always the last row. A log above `maxBytes` is truncated to 90 % of it, so
   * that not every commit has to delete rows.
   */
  firstToKeep(commits: number, maxBytes: number): number | undefined {
    const isTooLarge = this.bytesFrom(this.first) > maxBytes
    if (++this.callsSinceTrim < callsPerTrim && !isTooLarge) return undefined
    this.callsSinceTrim = 0
    const seq = Math.max(
      this.newest((row) => this.last.commits - row.commits > commits)?.seq ?? 0,
      isTooLarge ? this.firstWithin(0.9 * maxBytes) : 0
    )
    return seq > this.first.seq ? seq : undefined
  }

  /** Like `firstToKeep`, for the limit `recentMillis`. */
  firstByAge(nowMillis: number, recentMillis: number): number | undefined {
    if (recentMillis === LogAge.unlimited || !LogAge.isOld(this.checkedCommitMillis, nowMillis, recentMillis))
      return undefined
    // The log is truncated in steps. The rows before `step.end` may go once the later row `step.marginEnd` is older
    // than `recentMillis`.
    const step = LogAge.nextStep<LogPosition>(this)
    if (step === undefined) return undefined
    this.checkedCommitMillis =
      decodeBatch(this.database.logRow(step.marginEnd.seq).body, "ids").commits.at(-1)?.atMillis ?? nowMillis
    return LogAge.isOld(this.checkedCommitMillis, nowMillis, recentMillis) ? step.end.seq : undefined
  }

  // Returns the first row whose running total of commits is at least `commits`. `LogAge.nextStep` calls it.
  rowReaching(commits: number): LogPosition {
    return this.database.logPositionFrom(this.newest((row) => row.commits < commits)!.seq + 1)
  }

  /** Returns the oldest row to keep if the log may have at most `bytes`. The last row is always kept. */
  firstWithin(bytes: number): number {
    return Math.min((this.newest((row) => this.bytesFrom(row) > bytes)?.seq ?? 0) + 1, this.last.seq)
  }

  private isOfLastEpoch(version: Version.Version): boolean {
    return Version.epochOf(version) === Version.epochOf(this.last.version)
  }

  private setLast({ body, bytesBefore, commits, seq, version }: LogRow): void {
    this.last = { seq, version, commits, bytesBefore }
    this.totalBytes = bytesBefore + body.length
  }

  /** Searches the log for the last row of each past epoch, from the newest epoch back. */
  private findEpochBounds(): ReadonlyArray<Version.Version> {
    const bounds: Array<Version.Version> = []
    while (bounds.length <= 2 * maxPastEpochs) {
      const epoch = Version.epochOf(bounds[0] ?? this.last.version)
      const lastOfEpoch = this.newest(({ version }) => Version.epochOf(version) < epoch)
      if (lastOfEpoch === undefined) return [this.first.seq === 1 ? this.first.version : Version.none, ...bounds]
      bounds.unshift(this.database.logRow(lastOfEpoch.seq).version, this.database.logRow(lastOfEpoch.seq + 1).version)
      // The search verifies no checksums. If the row, now verified, is not of an earlier epoch, the file is corrupted.
      if (Version.epochOf(bounds[0]!) >= epoch) this.database.refuseLogRow(lastOfEpoch.seq)
    }
    return bounds.slice(1)
  }
}
