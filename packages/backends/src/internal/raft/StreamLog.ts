/**
 * The commits that one node keeps for its streams of changes.
 *
 * The machine's own recent commits are replicated state. Each snapshot of Raft contains them, so they are few, and one
 * commit within the limits can push out all others. This log is the node's own, and as long as that of other stores. It
 * shares its values with the machine.
 */
import type { CommitRecord } from "@weft/domain/core/commits/Commit"
import type { Version } from "@weft/domain/core/commits/Version"
import type { Machine } from "@weft/domain/core/machine/Machine"
import { defaultRecentBytes, RecentCommits } from "@weft/domain/core/machine/RecentCommits"

/** Of a commit with more bytes of values, the log keeps only the keys. Only a stream that wants these values has a gap. */
const maxCommitBytes = defaultRecentBytes / 4

export class StreamLog {
  readonly recent: RecentCommits
  /** The versions of the kept commits without values, in order. */
  private withoutValues: ReadonlyArray<Version> = []

  /** Begins with what the machine remembers. */
  constructor(machine: Machine) {
    const { lowWatermark } = machine.recent
    const { recentCommits, recentMillis } = machine.limits
    this.recent = new RecentCommits(lowWatermark, recentCommits, 1, defaultRecentBytes, recentMillis)
    for (let version = lowWatermark + 1; version <= machine.version; version++) this.add(machine.record(version))
  }

  add({ atMillis, changes, id, version }: CommitRecord): void {
    const { recent } = this
    const bytes = changes.reduce(
      (sum, { after, before }) => sum + (before?.value.size ?? 0) + (after?.value.size ?? 0),
      0
    )
    if (bytes <= maxCommitBytes) recent.push(id, atMillis, changes)
    else {
      recent.pushKeys(id, atMillis, changes)
      this.withoutValues = [...this.withoutValues.filter((each) => each > recent.lowWatermark), version]
    }
    recent.trim()
    recent.trimByAge()
  }

  lacksValues(version: Version): boolean {
    return this.withoutValues.includes(version)
  }
}
