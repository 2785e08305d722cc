/**
 * Lets a new job wake one idle worker instead of all. An idle worker puts a cell into a list, and waits until that cell
 * is gone. A transaction that makes a job ready deletes the first cell of the list by a take, which the store performs
 * at the commit. That needs no read, so it never conflicts.
 *
 * A woken worker must try to take a job, or the job would wait although other workers are idle. So a worker that leaves
 * the list without doing so wakes another worker. So does the cleanup after a worker that has died.
 *
 * A parked worker (`Parker.ts`) has no work either, but is not in this list. A new job wakes all parked workers.
 */
import { type Key, prefixEnd } from "../../../core/keys/Key.ts"
import { encode, encodePart } from "../../../core/keys/KeyCodec.ts"
import { wakeKeyPart } from "../../../core/keys/WakeKeys.ts"
import { fromCounter } from "../../../core/values/Value.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"

const marker = fromCounter(0)

export class IdleWorkers {
  /**
   * Prefix of the list: `(name, null, "idle", running, startedAt, idleSince, session, wakeKey)`.
   *
   * The worker with the fewest running jobs comes first, and among those the oldest worker. So a trickle of jobs goes
   * to one process, whose code and caches stay warm, while the others sleep. The *scheduler*, the one worker that does
   * the queue's scheduled maintenance, is the newest worker (`Scheduler.ts`). It is therefore rarely the process that
   * gets the jobs, and can wake another worker if that process dies.
   */
  readonly list: Key

  constructor(name: string) {
    this.list = encode([name, null, "idle"])
  }

  /** Adds a worker to the list. */
  join(tx: TxView, key: Key): void {
    tx.set(key, marker)
  }

  /**
   * Returns the key of a worker's cell in the list. `running` is the number of its running jobs, and `startedAt` is
   * when it first looked for jobs. `idleSince` is when it joins now, and must be unique within the session.
   */
  keyOf(running: number, startedAt: number, idleSince: number, session: string): Key {
    return this.list + encode([running, startedAt, idleSince]) + this.keySuffixOf(session)
  }

  /**
   * Returns the last two parts of the keys that a session's workers wait for. The last part names the session's own
   * notification channel (`WakeKeys.ts`), so its process is not notified of the queue's other keys.
   */
  keySuffixOf(session: string): Key {
    return encodePart(session) + wakeKeyPart(this.list + session)
  }

  /** Removes the cell of a worker, whether it was woken or not. */
  leave(tx: TxView, key: Key): void {
    tx.delete(key)
  }

  wakeOne(tx: TxView): void {
    tx.take(this.list, 1)
  }

  /**
   * Removes the cells of the workers of a session that has ended. One of these workers may have been woken for a job
   * that it never took, so this wakes another worker.
   */
  removeSession(tx: TxView, session: string): void {
    const suffix = this.keySuffixOf(session)
    for (const { key } of tx.peek({ start: this.list, end: prefixEnd(this.list) })) {
      if (key.endsWith(suffix)) this.leave(tx, key)
    }
    this.wakeOne(tx)
  }
}
