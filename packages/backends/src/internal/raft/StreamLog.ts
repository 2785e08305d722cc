/**
 * The commits that one Raft node keeps for its change streams.
 *
 * The recent commits of the state machine (`StoreMachine.ts`) are replicated state. Each snapshot of Raft contains
 * them, so they are few, and one commit within the limits can push out all others. This log is local to the node, and
 * has the same size as the logs of other kinds of stores. It shares its values with the machine.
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
