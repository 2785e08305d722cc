/**
 * Remembers the version and size of each row in the log of a store in Ceph, oldest first. Finds the rows that
 * `Committer.ts` can delete. No I/O.
 */
import * as Version from "@weft/domain/core/commits/Version"
import { withEpoch } from "@weft/domain/core/StoreIdentity"
import * as LogAge from "@weft/domain/core/commits/LogAge"

interface LogEntry {
  readonly seq: number
  readonly version: Version.Version
  readonly bytes: number
  /** The time of the row's last commit, if it has any. */
  readonly atMillis: number | undefined
  /** A running total: the number of commits up to the end of this row. */
  readonly commits: number
}

/**
 * `firstToKeep` looks for rows to delete once in this many calls. It also looks in its first call, because all
 * processes of a store may be too short-lived to make this many commits.
 */
const callsPerTrim = 256

/** The row that begins an epoch has no commits. */
const commitsBetween = (before: Version.Version, after: Version.Version): number =>
  Version.epochOf(before) === Version.epochOf(after) ? after - before : 0

export class LogIndex {
  private entries: Array<LogEntry> = []
  private bytes = 0
  private callsSinceTrim = callsPerTrim
  /** The first and last versions of the epochs that the rows cover, in the format of `Location.epochBounds`. */
  epochBounds: ReadonlyArray<Version.Version> = []

  /** The oldest row. */
  get first(): LogEntry {
    return this.entries[0]!
  }

  get last(): LogEntry {
    return this.entries.at(-1)!
  }

  // Returns the first row whose running total of commits is at least `commits`. `LogAge.nextStep` calls it.
  rowReaching(commits: number): LogEntry {
    return this.entries.find((entry) => entry.commits >= commits)!
  }

  push(entry: Omit<LogEntry, "commits">): void {
    const last = this.entries.at(-1)?.version
    if (last === undefined) this.epochBounds = [entry.seq === 1 ? entry.version : Version.none]
    else if (Version.epochOf(entry.version) !== Version.epochOf(last))
      this.epochBounds = withEpoch(this.epochBounds, last, entry.version)
    const commits = last === undefined ? 0 : this.last.commits + commitsBetween(last, entry.version)
    this.entries.push({ ...entry, commits })
    this.bytes += entry.bytes
  }

  clear(): void {
    this.entries = []
    this.bytes = 0
  }

  /**
   * Returns the row that should become the oldest one, or `undefined` if nothing is to be deleted. Keeps the last
   * `commits` commits, up to `maxBytes`, and always the last row. A log above `maxBytes` is truncated to 90 % of it, so
   * that not every commit has to delete rows.
   */
  firstToKeep(commits: number, maxBytes: number): number | undefined {
    const { entries } = this
    const isTooLarge = this.bytes > maxBytes
    if ((++this.callsSinceTrim < callsPerTrim && !isTooLarge) || entries.length === 0) return undefined
    this.callsSinceTrim = 0
    const bytesToKeep = isTooLarge ? 0.9 * maxBytes : maxBytes
    let from = entries.length - 1
    let bytes = entries[from]!.bytes
    for (let kept = 0; from > 0 && kept <= commits; from--) {
      bytes += entries[from - 1]!.bytes
      if (bytes > bytesToKeep) break
      kept += commitsBetween(entries[from - 1]!.version, entries[from]!.version)
    }
    return from === 0 ? undefined : entries[from]!.seq
  }

  /** Like `firstToKeep`, for the limit `recentMillis`. */
  firstByAge(nowMillis: number | undefined, recentMillis: number): number | undefined {
    if (recentMillis === LogAge.unlimited || nowMillis === undefined) return undefined
    // The log is truncated in steps. The rows before `step.end` may go once the later row `step.marginEnd` is older
    // than `recentMillis`.
    const step = LogAge.nextStep<LogEntry>(this)
    return step && LogAge.isOld(step.marginEnd.atMillis!, nowMillis, recentMillis) ? step.end.seq : undefined
  }

  /** Removes the rows before `seq`. */
  trim(seq: number): void {
    const from = this.entries.findIndex((entry) => entry.seq >= seq)
    if (from <= 0) return
    for (const { bytes } of this.entries.slice(0, from)) this.bytes -= bytes
    this.entries = this.entries.slice(from)
  }
}
