/** What a process remembers of a job while one of its handlers runs it. */
import type { Cell } from "../../core/commits/Commit.ts"
import type { Key } from "../../core/keys/Key.ts"
import type { LeasedItem } from "../../collections/queue/leases/LeasedHandlers.ts"
import type { JobRecord } from "../stored/JobValue.ts"

/** A job that a handler of this process runs. */
export interface ActiveJob<A> extends LeasedItem {
  readonly id: string
  readonly value: A
  /** When the run began. */
  readonly started: number
  /** How long it may take. */
  readonly timeoutMillis: number | undefined
  /** The record as it was when the run began. */
  readonly record: JobRecord
  /** The key of its entry in the active list. */
  readonly key: Key
  /** That entry, unless this process has reason to think that it has changed. */
  entry: Cell | undefined
  /** Whether the handler has completed it. Its transaction may still fail. */
  isCompleted: boolean
  /** Whether the handler has put it off. That transaction may fail, too. */
  isPostponed: boolean
}

/** A job whose handler has returned a result. */
export interface Succeeded<A, B> {
  readonly job: ActiveJob<A>
  readonly result: B
}
