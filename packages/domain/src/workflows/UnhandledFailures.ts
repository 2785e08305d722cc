/**
 * Finds the failed steps that have stopped an execution or a compensation, so that a resume can run them again.
 *
 * `Activity.retry` stores the failure of each attempt, so a plain replay would fail in the same way. But a failure that the
 * workflow has handled must stay. If the workflow has paid by invoice after the card was declined, a resume must not try
 * the card again.
 */
import * as Cause from "effect/Cause"
import * as Exit from "effect/Exit"
import type { Halt } from "./Executions.ts"

/** The steps and clocks that `Activity.retry` makes for its schedule. */
const ofSchedule = /^(DurableClock\/)?Activity\.retry\//

interface Failed {
  readonly attempts: ReadonlyArray<number>
  readonly error: unknown
  /** The value of `#progress` when the last attempt failed. */
  readonly progress: number
}

export class UnhandledFailures {
  /** By the name of the activity, the latest failure last. An activity that has succeeded in the end is not here. */
  readonly #failed = new Map<string, Failed>()
  #progress = 0

  /** Notes that the workflow asks for a step, a signal or a child. So it has gone on after all earlier failures. */
  asks(name: string): void {
    if (!ofSchedule.test(name)) this.#progress++
  }

  /** Notes that a compensation begins. The failures before it are not its own. */
  clear(): void {
    this.#failed.clear()
  }

  gets(name: string, attempt: number, exit: Exit.Exit<unknown, unknown>): void {
    const attempts = [...(this.#failed.get(name)?.attempts ?? []), attempt]
    this.#failed.delete(name)
    if (Exit.isFailure(exit))
      this.#failed.set(name, { attempts, error: Cause.squash(exit.cause), progress: this.#progress })
  }

  /**
   * Returns the entries of the activities after whose failure the workflow has asked for nothing. Another branch may have
   * gone on meanwhile, so the last activity that has failed with the workflow's own `error` counts, too.
   */
  entries(error: unknown): Halt["forget"] {
    const all = [...this.#failed]
    const last = all.filter(([, failed]) => failed.progress === this.#progress)
    const unhandled = last.length > 0 ? last : all.filter(([, failed]) => failed.error === error).slice(-1)
    return unhandled.flatMap(([name, { attempts }]) =>
      attempts.flatMap((attempt): Halt["forget"] => [
        ["step", `${name}/${attempt}`],
        ["step", `Activity.retry/${name}/${attempt}/1`],
        ["step", `DurableClock/Activity.retry/${name}/${attempt}/1`],
        ["clock", `DurableClock/Activity.retry/${name}/${attempt}`]
      ])
    )
  }
}
