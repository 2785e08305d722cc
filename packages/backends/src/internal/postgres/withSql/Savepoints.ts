/**
 * Gives each branch of a transaction (a nested transaction, or a side of `Tx.orElse`) a SQL savepoint, so that its SQL
 * is dropped whenever its writes to the store are. The savepoint is made at the branch's first statement, so branches
 * without SQL cost nothing. It is released or rolled back before the next statement after the branch has ended.
 *
 * Savepoints form a stack, but branches may run concurrently. So from its first statement to its end, a branch has the
 * connection for itself and its own branches.
 */
import type { Attempt } from "@weft/domain/internal"
import * as Latch from "effect/Latch"

interface Savepoint {
  readonly name: string
  readonly branch: Attempt
  readonly ended: Latch.Latch
  state: "open" | "merged" | "discarded"
}

/** Returns the branches from the outermost one down to `attempt`. */
const pathTo = (attempt: Attempt): Array<Attempt> =>
  attempt.parent === undefined ? [] : [...pathTo(attempt.parent), attempt]

export class Savepoints {
  private readonly stack: Array<Savepoint> = []
  private count = 0

  /** Returns what a statement of `attempt` has to wait for, if another branch has the connection. */
  blockerOf(attempt: Attempt): Latch.Latch | undefined {
    const path = pathTo(attempt)
    const inUse = this.stack.slice(0, this.firstEnded())
    return inUse.find(({ branch }, depth) => branch !== path[depth])?.ended
  }

  /** Returns the savepoint statements that must precede a statement of `attempt`, once nothing blocks it. */
  enter(attempt: Attempt): Array<string> {
    const statements = this.closeEnded()
    for (const branch of pathTo(attempt).slice(this.stack.length)) {
      const savepoint: Savepoint = { name: `weft_${++this.count}`, branch, ended: Latch.makeUnsafe(), state: "open" }
      branch.onEnd = (isMerged) => {
        savepoint.state = isMerged ? "merged" : "discarded"
        // Its waiters continue in a later microtask, when the engine has finished with the branch.
        queueMicrotask(() => savepoint.ended.openUnsafe())
      }
      this.stack.push(savepoint)
      statements.push(`SAVEPOINT ${savepoint.name}`)
    }
    return statements
  }

  /** Returns the statements that end the savepoints of branches that have ended. */
  closeEnded(): Array<string> {
    return this.closeFrom(this.firstEnded())
  }

  /** Returns the statements that must precede `COMMIT`. */
  closeAll(): Array<string> {
    return this.closeFrom(0)
  }

  private firstEnded(): number {
    const index = this.stack.findIndex(({ state }) => state !== "open")
    return index < 0 ? this.stack.length : index
  }

  /**
   * Ends the savepoints from `depth` on, and rolls back from the first one whose branch was not merged. A branch that
   * is still open has outlived its parent, in a forked fiber. It can't merge any more, so it is discarded.
   */
  private closeFrom(depth: number): Array<string> {
    const closed = this.stack.splice(depth)
    if (closed.length === 0) return []
    const dropped = closed.find(({ state }) => state !== "merged")
    for (const { branch } of closed) branch.discard()
    const release = `RELEASE SAVEPOINT ${closed[0]!.name}`
    return dropped === undefined ? [release] : [`ROLLBACK TO SAVEPOINT ${dropped.name}`, release]
  }
}
