/**
 * Tracks the versions that the commits of this engine have skipped, to tell whether a conflict is local. A gap alone
 * does not prove that another process has committed: the store may have applied a later batch of this engine first.
 * This affects fairness, never correctness.
 */
import type { Version } from "../../core/commits/Version.ts"

export class VersionGaps {
  /** The newest version known to come from another engine. */
  foreign: Version = -1
  /** Each skipped version, with the position of the last commit in flight that may have made it. */
  private readonly unexplained = new Map<Version, number>()

  /**
   * Notes a commit at `version`, where `last` was the newest so far. `inFlight` further commits await their response,
   * and `position` is that of the last of them in this engine's commit order.
   */
  committed(version: Version, last: Version, inFlight: number, position: number): void {
    this.unexplained.delete(version)
    if (version - last - 1 > inFlight) this.foreign = version - 1
    else for (let skipped = last + 1; skipped < version; skipped++) this.unexplained.set(skipped, position)
  }

  /** Called when all commits up to `position` have their outcomes. */
  resolvedUpTo(position: number): void {
    for (const [version, lastPosition] of this.unexplained) {
      if (lastPosition > position) return
      this.unexplained.delete(version)
      this.foreign = Math.max(this.foreign, version)
    }
  }

  /** Whether `inFlight` commits of this engine can account for all gaps after `base`. */
  mayBeOwn(base: Version, inFlight: number): boolean {
    if (this.foreign > base) return false
    let count = 0
    for (const version of this.unexplained.keys()) if (version > base) count++
    return count <= inFlight
  }
}
