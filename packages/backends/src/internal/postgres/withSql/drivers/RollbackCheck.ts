/**
 * Notices if the body of `PostgresTx.transactOn` rolls back SQL without the store. Weft can't see the statements of a
 * driver. If the body makes a savepoint, writes to the store, and returns to the savepoint in a later query, the write
 * would stay although its rows are gone. So the first query after a write increments a counter in a setting of the SQL
 * transaction. A rollback undoes increments, and the commit checks that none is missing.
 */
import type { Attempt } from "@weft/domain/internal"

/** The SQLSTATE that the check raises if it fails. */
export const unseenRollback = "WF012"

/** The counter is the length of this string. */
const counter = "coalesce(current_setting('weft.counter', true), '')"

const storeWriteCountOf = (attempt: Attempt | undefined): number =>
  attempt === undefined ? 0 : attempt.journal.changeCount + storeWriteCountOf(attempt.parent)

export class RollbackCheck {
  /** What the counter of the SQL transaction must be. */
  private count = 0
  /**
   * The count at each of Weft's own savepoints. A rollback to one of them also undoes the writes to the store, so it
   * may legitimately undo increments.
   */
  private readonly countAtSavepoint = new Map<string, number>()
  /** The number of writes to the store that the attempt had made before the last query. */
  private storeWriteCount: number | undefined = undefined

  /** Returns Weft's statements for savepoints, and an increment if the next query of `attempt` needs one. */
  beforeQuery(savepoints: ReadonlyArray<string>, attempt: Attempt): ReadonlyArray<string> {
    const last = this.storeWriteCount
    this.storeWriteCount = storeWriteCountOf(attempt)
    this.trackSavepoints(savepoints)
    if (last === undefined || (last === this.storeWriteCount && savepoints.length === 0)) return savepoints
    this.count++
    return [...savepoints, `select set_config('weft.counter', ${counter} || 'x', true) is null`]
  }

  /** Returns Weft's last statements for savepoints, and the check. */
  beforeCommit(savepoints: ReadonlyArray<string>): ReadonlyArray<string> {
    this.trackSavepoints(savepoints)
    if (this.count === 0) return savepoints
    const raise = `raise 'The SQL was rolled back without the store of Weft' using errcode = '${unseenRollback}'`
    return [...savepoints, `do $$ begin if length(${counter}) <> ${this.count} then ${raise}; end if; end $$`]
  }

  /** Keeps `count` in step with Weft's own statements for savepoints. */
  private trackSavepoints(savepoints: ReadonlyArray<string>): void {
    for (const statement of savepoints) {
      const name = statement.split(" ").at(-1)!
      if (statement.startsWith("SAVEPOINT")) this.countAtSavepoint.set(name, this.count)
      if (statement.startsWith("ROLLBACK")) this.count = this.countAtSavepoint.get(name)!
    }
  }
}
