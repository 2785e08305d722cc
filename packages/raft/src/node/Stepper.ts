/**
 * Implements the option `stepped`, with which a node works only when the application's own loop calls `step`. The
 * driver defers all its work through this class, which holds it until then.
 */
import type { DeferPort } from "../driver/Ports.ts"

/** After this time a step begins no further work, in milliseconds. The rest waits for the next one. */
const maxStepMillis = 5

export class Stepper {
  private readonly waiting: Array<() => void> = []
  /** `false` while the node starts and stops. The caller waits for that, so its loop can't step. */
  private isHolding = false
  private isStepping = false

  /** Replaces the driver's `defer` and `soon`. */
  readonly defer: DeferPort = (work) => {
    if (this.isHolding) this.waiting.push(work)
    else setImmediate(() => (this.isHolding ? this.waiting.push(work) : work()))
  }

  hold(): void {
    this.isHolding = true
  }

  release(): void {
    this.isHolding = false
    for (const work of this.waiting.splice(0)) this.defer(work)
  }

  /** Does all work that waits, and then for a short time the work that follows from it. */
  step(): void {
    // The work may resume a fiber that calls `step` again.
    if (this.isStepping) return
    this.isStepping = true
    try {
      const until = performance.now() + maxStepMillis
      for (let due = this.waiting.length; due > 0 || performance.now() < until; due--) {
        const work = this.waiting.shift()
        if (work === undefined) return
        work()
      }
    } finally {
      this.isStepping = false
    }
  }
}
