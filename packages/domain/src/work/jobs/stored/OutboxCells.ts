/**
 * The cells by which a job queue sends jobs to other partitions (`partitions/Outbox.ts`).
 *
 * They are among the queue's own cells, and a job is stored as a plain value of the queue's Schema. So `Migrations`
 * checks, rewrites and drops these jobs like all others.
 */
import type { Key, KeySpan } from "../../../core/keys/Key.ts"
import { encode, encodePart } from "../../../core/keys/KeyCodec.ts"
import { decode } from "../../../core/keys/KeyDecode.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { keysAfter } from "./JobKeys.ts"

/** A job in an outbox. `target` is the index of the partition that it is sent to. */
export interface SentJob {
  readonly id: string
  readonly target: number
  readonly sentMillis: number
}

const idPattern = /^to-(\d{1,4})-([\da-z]{9})-/

/** Returns the id of a job that is sent. The time comes before the unique part, so that old jobs leave first. */
export const sentId = (target: number, nowMillis: number, unique: string): string =>
  `to-${target}-${Math.floor(nowMillis).toString(36).padStart(9, "0")}-${unique}`

/** Whether `sentId` may have made an id. */
export const isSentId = (id: string): boolean => idPattern.test(id)

export class OutboxCells {
  /** `(name, null, "outbox", id)`: the value of each job that waits to be delivered to its partition. */
  readonly jobs: Key
  /**
   * `(name, null, "receipt", source)`: the ids of the last batch of jobs that has arrived from the partition `source`.
   */
  readonly receipts: Key

  constructor(name: string) {
    this.jobs = encode([name, null, "outbox"])
    this.receipts = encode([name, null, "receipt"])
  }

  keyOf(id: string): Key {
    return this.jobs + encodePart(id)
  }

  receiptKey(source: number): Key {
    return this.receipts + encodePart(source)
  }

  /** Returns the range of the jobs for one partition. In ASCII, "." follows "-". */
  rangeTo(target: number): KeySpan {
    return { start: this.keyOf(`to-${target}-`), end: this.keyOf(`to-${target}.`) }
  }

  jobAt(key: Key): SentJob {
    const id = String(decode(key.slice(this.jobs.length))[0])
    const [, target, time] = idPattern.exec(id)!
    return { id, target: Number(target), sentMillis: Number.parseInt(time!, 36) }
  }

  /** Returns the range whose first cell is the first job from `start` on. */
  first(start = this.jobs) {
    return { start, end: keysAfter(this.jobs).end, limit: 1 }
  }

  /** Returns the oldest job for each partition. Costs one read for each, and one more. Causes no conflict. */
  oldest(tx: TxView): ReadonlyArray<SentJob> {
    const found: Array<SentJob> = []
    for (let [item] = tx.peek(this.first()); item !== undefined;) {
      const job = this.jobAt(item.key)
      found.push(job)
      item = tx.peek(this.first(this.rangeTo(job.target).end))[0]
    }
    return found
  }

  /** Removes a job, and returns whether it was there. */
  remove(tx: TxView, id: string): boolean {
    const isThere = tx.get(this.keyOf(id)) !== undefined
    if (isThere) tx.delete(this.keyOf(id))
    return isThere
  }
}
