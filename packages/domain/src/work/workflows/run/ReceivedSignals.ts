/**
 * Remembers the signals that a coroutine has received, so that `WorkflowRun.ts` can refuse a second wait for one. Pure.
 *
 * A signal has one value. A loop that waits for it in each iteration would book one payment again and again, so the run
 * refuses the second wait. Parallel coroutines may each receive a signal once, and so may each attempt of a retry.
 */
export class ReceivedSignals {
  private readonly outer: ReceivedSignals | undefined
  /** How many signals the outer coroutine had received when this one began. Later ones are concurrent with this one. */
  private readonly inherited: number
  /**
   * The order in which the signals were received. The key is the attempt of `Activity.retry`, and the signal's label.
   */
  private readonly positions = new Map<string, number>()

  constructor(outer: ReceivedSignals | undefined) {
    this.outer = outer
    this.inherited = outer === undefined ? 0 : outer.positions.size
  }

  has(label: string, attempt: number, before = Infinity): boolean {
    const position = this.positions.get(`${attempt} ${label}`) ?? Infinity
    return position < before || this.outer?.has(label, attempt, this.inherited) === true
  }

  /**
   * Records a signal for this attempt and all earlier ones. If a loop contains a retry, its next iteration begins with
   * attempt 1 again, and must not receive the signal a second time.
   */
  add(label: string, attempt: number): void {
    for (let each = attempt; each > 0 && !this.positions.has(`${each} ${label}`); each--)
      this.positions.set(`${each} ${label}`, this.positions.size)
  }

  /** Copies the signals of a coroutine that has ended to the outer coroutine. */
  copyToOuter(): void {
    const outer = this.outer
    if (outer === undefined) return
    for (const key of this.positions.keys())
      if (!outer.positions.has(key)) outer.positions.set(key, outer.positions.size)
  }
}
