/**
 * Finds a free permit of a group. That depends on all its taken permits, so an operation that gives permits to many jobs
 * keeps their summary, instead of reading them again for each job.
 */
import type { Key } from "../../../core/keys/Key.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"

interface Taken {
  readonly permit: number
  readonly concurrency: number
  readonly heldSince?: number | undefined
}

export class TakenPermits {
  private readonly numbers = new Set<number>()
  private capacity = Number.POSITIVE_INFINITY
  /** All lower numbers are taken. */
  private lowest = 0

  constructor(taken: ReadonlyArray<Taken>) {
    for (const each of taken) this.add(each)
  }

  add({ concurrency, heldSince, permit }: Taken): void {
    this.numbers.add(permit)
    this.capacity = Math.min(this.capacity, heldSince === undefined ? concurrency : 0)
  }

  /**
   * Returns the number of a free permit, or `undefined` if the group is full. Jobs of one group may give different
   * limits. The lowest limit counts, among the new job and the jobs that have a permit.
   *
   * A group with a held job counts as full. Further jobs would only be held, too. They would all try the gate again each
   * time that the rate limit allows one start.
   */
  findFree(limit: number): number | undefined {
    if (this.numbers.size >= Math.min(limit, this.capacity)) return undefined
    while (this.numbers.has(this.lowest)) this.lowest++
    return this.lowest
  }
}

const permitSummaries = new WeakMap<object, Map<Key, TakenPermits>>()

/** Returns the summaries of a transaction, by the prefix of each group's permits. Only within `keepingPermits`. */
export const keptPermits = (tx: object): Map<Key, TakenPermits> | undefined => permitSummaries.get(tx)

/** Keeps the summaries while `run` runs. A fetch ends that run, so they never outlast the reads that they came from. */
export const keepingPermits = <A>(tx: TxView, run: () => A): A => {
  permitSummaries.set(tx, new Map())
  try {
    return run()
  } finally {
    permitSummaries.delete(tx)
  }
}
