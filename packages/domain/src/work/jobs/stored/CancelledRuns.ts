/**
 * Notifies a process of its runs that were cancelled. Each cancelled run has a cell until it ends. Waiting for a range
 * of such cells would make the process follow all commits of the store. So a cancel also writes a wake key for the
 * run's session: a key with a narrow channel, which is cheap to watch (`WakeKeys.ts`). The process waits only for that
 * wake key, and then reads the cells.
 */
import type { Key } from "../../../core/keys/Key.ts"
import { encode, encodePart } from "../../../core/keys/KeyCodec.ts"
import { decodePart } from "../../../core/keys/KeyDecode.ts"
import { fromCounter } from "../../../core/values/Value.ts"
import { retry, type TxView } from "../../../stm/kernel/TxView.ts"
import { type Cancellations, runName } from "./Cancellations.ts"
import type { IdleWorkers } from "./IdleWorkers.ts"
import type { JobMetadata } from "./JobValue.ts"

interface StoredJob {
  readonly id: string
  readonly metadata: JobMetadata
}

const marker = fromCounter(0)

const isCancelledRun = (job: StoredJob | undefined): job is StoredJob =>
  job?.metadata.cancel !== undefined && job.metadata.state === "active"

export class CancelledRuns {
  /** Prefix of the cells of cancelled runs: `(name, null, "cancelled runs", session, run)`. */
  private readonly runs: Key
  /**
   * Prefix of the wake keys: `(name, null, "cancel", session, wakeKey)`. They use the channel of the session's idle
   * workers, so the process needs no second subscription.
   */
  private readonly wakeKeys: Key
  private readonly idleWorkers: IdleWorkers

  constructor(name: string, idleWorkers: IdleWorkers) {
    this.runs = encode([name, null, "cancelled runs"])
    this.wakeKeys = encode([name, null, "cancel"])
    this.idleWorkers = idleWorkers
  }

  wakeKeyOf(session: string): Key {
    return this.wakeKeys + this.idleWorkers.keySuffixOf(session)
  }

  private keyOf({ id, metadata }: StoredJob): Key {
    return this.runs + encode([metadata.session!, runName(id, metadata.started!)])
  }

  /**
   * Updates these cells for the change of a job from `before` to `after`. `after` is `undefined` if the job is deleted.
   */
  update(tx: TxView, before: StoredJob | undefined, after: StoredJob | undefined): void {
    if (isCancelledRun(before)) {
      if (!isCancelledRun(after)) tx.delete(this.keyOf(before))
    } else if (isCancelledRun(after)) {
      tx.set(this.keyOf(after), marker)
      tx.set(this.wakeKeyOf(after.metadata.session!), marker)
    }
  }

  /**
   * Waits until the wake key of a session has another version than `seen`, and returns the session's cancelled runs.
   * Before the first cancel, the version is 0.
   */
  next(tx: TxView, session: string, seen: number): Cancellations {
    const version = tx.versionOf(this.wakeKeyOf(session))
    if (version === seen) throw retry
    const start = this.runs + encodePart(session)
    const cells = tx.range({ start, end: `${start}\xff` })
    return { version, runs: cells.map(({ key }) => decodePart(key, start.length).part as string) } // as `keyOf` wrote it
  }

  removeSession(tx: TxView, session: string): void {
    tx.delete(this.wakeKeyOf(session))
  }
}
