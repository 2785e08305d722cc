/**
 * The laws of leases that a whole history decides. `Consumer.ts` checks the results of calls, and `History.ts` what is
 * left in the store.
 */

/** One run of a handler, or a tuple that `take` has returned. */
export interface Delivery {
  readonly name: string
  /** `attempts` or `deliveries`. A plain `take` has none, and is always the last. */
  readonly number: number
  /** Whether its client has a lease that no fault outlasts. */
  readonly isSteady: boolean
  /** The version of the store when the handler began. */
  readonly version: number
  /** `undefined` while the handler runs. */
  outcome?: "succeeded" | "failed" | "interrupted"
  /** Set when the handler has begun a call that acknowledges the item. */
  hasAsked?: boolean
  /** Set when the client was told, or the store shows, that this delivery has acknowledged the item. */
  isConfirmed?: boolean
  /** The version of the last commit of its progress. */
  progressVersion?: number
  /** Makes a call with its lease, which must be refused. */
  readonly callLate: () => void
}

/** The deliveries of each item, in the order in which their handlers began. */
export type Deliveries = Map<string, Array<Delivery>>

/** A client that was paused may begin its handler after the next delivery has begun. */
const inOrder = (all: ReadonlyArray<Delivery>) => all.toSorted((a, b) => a.number - b.number || 0)

const mayHaveAcknowledged = ({ hasAsked, outcome }: Delivery) => hasAsked === true || outcome === "succeeded"

export const lostItems = (deliveries: Deliveries): Array<string> =>
  [...deliveries]
    .filter(([, all]) => !inOrder(all).slice(-1).some(mayHaveAcknowledged))
    .map(([item]) => `lost: the last delivery of ${item} has not acknowledged it`)

/** With `hasCrashes`, a session may have ended. That counts as a delivery, even if no handler has seen the item. */
export function* checkDeliveries(deliveries: Deliveries, hasCrashes: boolean): Generator<string> {
  for (const all of [...deliveries.values()].map(inOrder)) {
    let due = 1
    for (const [i, { isConfirmed, isSteady, name, number, outcome, progressVersion = 0 }] of all.entries()) {
      if (number < due || (number > due && !hasCrashes && Number.isFinite(number)))
        yield `count: ${name} is delivery ${number}, and not ${due}`
      due = outcome === "failed" ? number + 1 : number
      const next = all[i + 1]
      if (next === undefined) continue
      if (isConfirmed === true || (isSteady && outcome === "succeeded"))
        yield `doubled: ${name} has acknowledged its item, but ${next.name} got it later`
      if (progressVersion > next.version) yield `stale: the progress of ${name} has reached ${next.name}`
    }
  }
}
