/**
 * Resumes the fibers that wait for a `LocalLock` from a loop instead of nested calls. A resumed fiber runs on the
 * current stack, and its release resumes the next. With 10,000 waiters this would overflow the stack.
 */
export class Trampoline {
  private ready: Array<() => void> = []
  private isDraining = false

  /** Calls `resume` now, or after the call that is running. */
  run(resume: () => void): void {
    this.ready.push(resume)
    if (this.isDraining) return
    this.isDraining = true
    for (let i = 0; i < this.ready.length; i++) this.ready[i]!()
    this.ready = []
    this.isDraining = false
  }
}
