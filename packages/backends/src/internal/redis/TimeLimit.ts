/** Limits the time of calls to Redis. All calls of a connection share one timer, because setting a timer slows a small call. */

interface Waiting {
  /** In the time of `performance.now()`. */
  readonly untilMillis: number
  readonly reject: (error: unknown) => void
}

export class TimeLimit {
  private readonly millis: number
  /** The oldest call comes first. */
  private readonly waiting = new Set<Waiting>()
  private hasTimer = false

  constructor(millis: number) {
    this.millis = millis
  }

  /** Rejects unless `work` ends in time. The call may still run. */
  apply<A>(work: Promise<A>): Promise<A> {
    return new Promise((resolve, reject) => {
      const call = { untilMillis: performance.now() + this.millis, reject }
      this.waiting.add(call)
      if (!this.hasTimer) this.expireIn(this.millis)
      work.then(
        (result) => {
          this.waiting.delete(call)
          resolve(result)
        },
        (error: unknown) => {
          this.waiting.delete(call)
          reject(error)
        }
      )
    })
  }

  private expireIn(millis: number): void {
    this.hasTimer = true
    // The socket of a call keeps the process alive. The timer may outlast both.
    setTimeout(() => this.expire(), millis).unref()
  }

  private expire(): void {
    this.hasTimer = false
    const now = performance.now()
    for (const call of this.waiting) {
      if (call.untilMillis > now) return this.expireIn(call.untilMillis - now)
      this.waiting.delete(call)
      call.reject(new Error(`no response within ${this.millis} ms`))
    }
  }
}
