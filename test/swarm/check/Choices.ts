/**
 * Enumerates all paths through a nondeterministic computation, by running it once for each sequence of choices. The
 * swarm's checker uses this to try each outcome that the model allows.
 */
export class Choices {
  private readonly path: Array<{ chosen: number; readonly count: number }> = []
  private depth = 0
  /** The choices that have first led to each point. */
  private readonly firstPaths = new Map<string, string>()

  /** Returns a number below `count`. */
  readonly choose = (count: number): number => (this.path[this.depth++] ??= { chosen: 0, count }).chosen

  /** Whether other choices have led to the same point. The run can then stop, because it would find nothing new. */
  isDuplicate(describePoint: () => string): boolean {
    if (this.depth === 0) return false
    const point = describePoint()
    const path = JSON.stringify(this.path.slice(0, this.depth))
    if (!this.firstPaths.has(point)) this.firstPaths.set(point, path)
    return this.firstPaths.get(point) !== path
  }

  /** Prepares the next run. Returns `false` if there is none. */
  advance(): boolean {
    const { path } = this
    while (path.length > 0 && ++path.at(-1)!.chosen === path.at(-1)!.count) path.pop()
    this.depth = 0
    return path.length > 0
  }
}
