/**
 * Single-flight: lets many callers share one run of an operation, such as reading the latest commits. A call during a
 * run gets the next run, because the current one may have started too early to see what the caller needs.
 */
export class SharedRun {
  private readonly work: () => Promise<void>
  private running: Promise<void> | undefined
  private next: Promise<void> | undefined

  constructor(work: () => Promise<void>) {
    this.work = work
  }

  /** Runs the work once after this call. */
  run(): Promise<void> {
    return (this.next ??= this.begin())
  }

  private async begin(): Promise<void> {
    await this.running?.catch(() => {})
    // Gives other callers of the same iteration of the event loop the time to join.
    await undefined
    this.next = undefined
    this.running = this.work()
    return this.running
  }
}
