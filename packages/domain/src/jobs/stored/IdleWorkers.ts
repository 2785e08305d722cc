/**
 * Lets a new job wake one idle worker instead of all. An idle worker leaves a cell in a list, and waits until that cell
 * is gone. Whoever makes a job ready lets the store delete the first cell. This reads nothing, so it never conflicts.
 *
 * A wake-up must end in a take. A worker that withdraws its cell without taking wakes another one instead, and so does
 * the cleanup after a worker that has died.
 */
import { type Key, prefixEnd } from "../../core/keys/Key.ts"
import { encode, encodePart } from "../../core/keys/KeyCodec.ts"
import { signalPart } from "../../core/keys/Signals.ts"
import { fromCounter } from "../../core/values/Value.ts"
import type { TxView } from "../../transaction/run/TxView.ts"

const marker = fromCounter(0)

export class IdleWorkers {
  /**
   * `(name, null, "idle", running, began, since, session, signal)`. The worker with the fewest running jobs comes first,
   * and of those the oldest. So few jobs keep one process busy, whose code and caches are warm, and the others sleep.
   * The scheduler is the newest, so it can step in if that process dies.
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
   * The key that a worker watches. `began` is when it first looked for jobs. `since` must be unique within the session.
   */
  keyOf(running: number, began: number, since: number, session: string): Key {
    return this.list + encode([running, began, since]) + this.endOf(session)
  }

  /** The last parts of the signals for a session. They share a channel. */
  endOf(session: string): Key {
    return encodePart(session) + signalPart(this.list + session)
  }

  /** Removes the cell of a worker, whether it was woken or not. */
  leave(tx: TxView, key: Key): void {
    tx.delete(key)
  }

  wakeOne(tx: TxView): void {
    tx.take(this.list, 1)
  }

  /** Removes the workers of a session that has ended. One of them may have got a wake-up, so this passes one on. */
  removeSession(tx: TxView, session: string): void {
    const suffix = this.endOf(session)
    for (const { key } of tx.peek({ start: this.list, end: prefixEnd(this.list) })) {
      if (key.endsWith(suffix)) this.leave(tx, key)
    }
    this.wakeOne(tx)
  }
}
