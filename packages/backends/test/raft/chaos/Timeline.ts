/** Records when operations ended and when faults lasted, for the plots of a report. Times are in milliseconds since the start. */

/** What the clients got in one second. */
export interface Second {
  readonly operations: number
  /** Refused, or without a response. */
  readonly failures: number
  readonly medianMillis: number
  /** The p99 latency of the operations. */
  readonly p99Millis: number
}

export interface FaultTime {
  readonly kind: string
  readonly fromMillis: number
  readonly toMillis: number
}

export class Timeline {
  readonly faults: Array<FaultTime> = []
  private readonly start = performance.now()
  private readonly perSecond: Array<{ readonly millis: Array<number>; failures: number }> = []

  /** Records an operation that has just ended. */
  operation(millis: number, isDone: boolean): void {
    const second = Math.floor((performance.now() - this.start) / 1000)
    while (this.perSecond.length <= second) this.perSecond.push({ millis: [], failures: 0 })
    const at = this.perSecond[second]!
    if (isDone) at.millis.push(millis)
    else at.failures++
  }

  /** Runs a fault and records how long it lasted. */
  async fault(kind: string, run: () => Promise<void>): Promise<void> {
    const fromMillis = performance.now() - this.start
    await run()
    this.faults.push({ kind, fromMillis, toMillis: performance.now() - this.start })
  }

  get seconds(): ReadonlyArray<Second> {
    return this.perSecond.map(({ failures, millis }) => {
      const sorted = millis.toSorted((a, b) => a - b)
      const at = (share: number) => Math.round((sorted[Math.floor(share * sorted.length)] ?? 0) * 10) / 10
      return { operations: sorted.length, failures, medianMillis: at(0.5), p99Millis: at(0.99) }
    })
  }
}
