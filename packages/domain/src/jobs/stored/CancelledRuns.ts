/**
 * Tells a process which of its runs were cancelled. Each such run has a cell until it ends. A cancel also writes a signal
 * of the run's session, which is all that the process waits for.
 */
import type { Key } from "../../core/keys/Key.ts"
import { encode, encodePart } from "../../core/keys/KeyCodec.ts"
import { decodePart } from "../../core/keys/KeyDecode.ts"
import { fromCounter } from "../../core/values/Value.ts"
import { retry, type TxView } from "../../transaction/run/TxView.ts"
import type { IdleWorkers } from "./IdleWorkers.ts"
import type { JobRecord } from "./JobValue.ts"
import { type Cancellations, runName } from "../worker/CancelWatch.ts"

interface StoredJob {
  readonly id: string
  readonly record: JobRecord
}

const marker = fromCounter(0)

const isCancelledRun = (job: StoredJob | undefined): job is StoredJob =>
  job?.record.cancel !== undefined && job.record.state === "active"

export class CancelledRuns {
  /** `(name, null, "cancelled runs", session, run)` */
  readonly #runs: Key
  /** `(name, null, "cancel", session, signal)`, on the channel of the session's idle workers. */
  readonly #signals: Key
  readonly #idleWorkers: IdleWorkers

  constructor(name: string, idleWorkers: IdleWorkers) {
    this.#runs = encode([name, null, "cancelled runs"])
    this.#signals = encode([name, null, "cancel"])
    this.#idleWorkers = idleWorkers
  }

  #signalOf(session: string): Key {
    return this.#signals + this.#idleWorkers.endOf(session)
  }

  #keyOf({ id, record }: StoredJob): Key {
    return this.#runs + encode([record.session!, runName(id, record.started!)])
  }

  /** Follows a change of a job. `after` is missing if the job is deleted. */
  update(tx: TxView, before: StoredJob | undefined, after: StoredJob | undefined): void {
    if (isCancelledRun(before)) {
      if (!isCancelledRun(after)) tx.delete(this.#keyOf(before))
    } else if (isCancelledRun(after)) {
      tx.set(this.#keyOf(after), marker)
      tx.set(this.#signalOf(after.record.session!), marker)
    }
  }

  /** Waits until the signal of a session has another version than `seen`. 0 is the version before the first cancel. */
  next(tx: TxView, session: string, seen: number): Cancellations {
    const version = tx.versionOf(this.#signalOf(session))
    if (version === seen) throw retry
    const start = this.#runs + encodePart(session)
    const cells = tx.range({ start, end: `${start}\xff` })
    return { version, runs: cells.map(({ key }) => decodePart(key, start.length).part as string) } // as `#keyOf` wrote it
  }

  removeSession(tx: TxView, session: string): void {
    tx.delete(this.#signalOf(session))
  }
}
