/**
 * The failures with which a branch would end if it failed now, so that a resume can run their work again. Pure.
 *
 * `Activity.retry` stores the failure of each attempt, so a plain replay would fail in the same way. But a failure that the
 * workflow has handled must stay. If the workflow has paid by invoice after the card was declined, a resume must not try
 * the card again.
 */

interface Failed {
  readonly attempt: number
  /** Of the failure, and of the timers that have followed it. */
  readonly labels: Array<string>
  readonly error: unknown
}

export class UnhandledFailures {
  /** The last failure of each attempt, in their order. */
  #failed: Array<Failed> = []
  #hasGoneOn = false
  #group: object | undefined

  add(failed: Failed): void {
    this.#failed = [...this.#failed.filter(({ attempt }) => attempt < failed.attempt), failed]
    this.#hasGoneOn = false
  }

  /** Adds what follows from the last failure: a timer of its retry, or the stored failure of its race. */
  addToLast(label: string): void {
    this.#failed.at(-1)?.labels.push(label)
  }

  /** Takes over the failures of a branch that has ended with `error`. Those of one `group`, such as a race, add up. */
  inherit(inner: UnhandledFailures, error: unknown, group: object | undefined): void {
    const isFurther = group !== undefined && group === this.#group
    for (const failed of inner.#behind(error)) {
      if (isFurther && this.#failed.length > 0) this.#failed.at(-1)!.labels.push(...failed.labels)
      else this.add(failed)
      this.#group = group
      this.#hasGoneOn = false
    }
  }

  /** Notes that the branch asks for something else. It has handled the failures, unless it is in their next attempt. */
  goOn(): void {
    this.#hasGoneOn = true
  }

  /** Notes that a step with a compensation has succeeded. Each replay must reach it, so the way there must stay. */
  keepWayHere(): void {
    this.#failed = this.#hasGoneOn ? [] : this.#failed.slice(-1)
  }

  /** A branch may run a step, and then fail with the error from before, as in `Effect.tapError`. */
  #behind(error: unknown): ReadonlyArray<Failed> {
    return !this.#hasGoneOn || this.#failed.at(-1)?.error === error ? this.#failed : []
  }

  /** Returns the labels that a resume must forget if the branch ends with `error`. */
  labelsBehind(error: unknown): Array<string> {
    return this.#behind(error).flatMap(({ labels }) => labels)
  }
}
