/**
 * The commits that one Raft node keeps for its change streams.
 *
 * The state machine (`StoreMachine.ts`) also keeps recent commits, but as replicated state that goes into each Raft
 * snapshot. So it keeps few, and one large commit can evict all others, which would give streams a gap. This log is
 * local to the node, and as large as the logs of other kinds of stores. It shares its values with the machine.
 */
import type { CommitRecord } from "@weft/domain/core/commits/Commit"
import type { Version } from "@weft/domain/core/commits/Version"
import type { Machine } from "@weft/domain/core/machine/Machine"
import { defaultRecentBytes, RecentCommits } from "@weft/domain/core/machine/RecentCommits"

/**
 * If a commit's values exceed this many bytes, the log keeps only its keys. Only a stream that wants these values has a
 * gap.
 */
const maxCommitBytes = defaultRecentBytes / 4

export class StreamLog {
  readonly recent: RecentCommits
  /** The versions of the kept commits without values, in order. */
  private withoutValues: ReadonlyArray<Version> = []

  /** Begins with the recent commits that the state machine has. */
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
