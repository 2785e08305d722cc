/**
 * The laws of leases that a whole history decides. `Consumer.ts` checks the results of calls, and `History.ts` what is
 * left in the store.
 *
 * - **No lease is lost.** The last delivery of each item acknowledges it, even if a dead client has held it. Only a
 *   backoff hides an item for long, and no cell is left at the end.
 * - **No lease is doubled.** No delivery follows an acknowledgement, or overlaps with one whose session is open. Only
 *   failures and lost sessions count as deliveries, and a session costs at most one for each slot.
 * - **Stale calls fail.** `done`, `complete`, `progress` and `ServerFunction.complete` never reach a later delivery, or
 *   another collection.
 * - **Slots.** After the faults, a backlog gives each slot of each taker exactly one item.
 * - **A waiting take delays no acknowledgement.**
 */
import { format } from "@weft/domain/core/keys/KeyDecode"
import type { Machine } from "@weft/domain/core/machine/Machine"
import { toCounter } from "@weft/domain/core/values/Value"
import { type Kind, kinds } from "./api.ts"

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
  /**
   * Whether an interruption, after any grace period, has come before the end of the turn in which the handler has ended.
   * As anywhere in Effect, it may then replace the handler's exit before Weft gets that.
   */
  isRaced?: () => boolean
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

/** The end of a session that a fault can outlast. */
export interface Crash {
  readonly version: number
  /** How many items of a kind its client could hold. */
  readonly slotsFor: (kind: Kind) => number
}

/**
 * A crash counts as a delivery of each item that its session has held, even if no handler has seen the item. Only that,
 * and a handler that has failed, may raise the number of a delivery.
 */
export function* checkCounts(deliveries: Deliveries, crashes: ReadonlyArray<Crash>): Generator<string> {
  for (const kind of kinds) {
    let total = 0
    for (const [item, all] of deliveries) {
      if (!item.startsWith(kind)) continue
      let [least, due, charged] = [1, 1, 0]
      for (const { isRaced, name, number, outcome, version } of inOrder(all)) {
        if (!Number.isFinite(number)) continue
        charged += Math.max(0, number - due)
        const possible = crashes.filter((crash) => crash.version <= version && crash.slotsFor(kind) > 0).length
        if (number < least || charged > possible)
          yield `count: ${name} is delivery ${number}, and not ${due}, after ${possible} crashes`
        due = outcome === "failed" ? number + 1 : number
        least = isRaced?.() === true ? number : due
      }
      total += charged
    }
    const slots = crashes.reduce((sum, { slotsFor }) => sum + slotsFor(kind), 0)
    if (total > slots) yield `count: crashes have cost ${total} deliveries of ${kind}, but had only ${slots} slots`
  }
}

/** The cells that outlast all items and sessions. */
const lasting = [
  /^\("(finished|weft\.calls|weft\.pipelines|weft\.rights)"/,
  /^\(null, "(due|report|retention|schema|session", "tokens)"/,
  // The session of a server that still runs. Those of clients have a colon in their id.
  /^\(null, "session", \w+, "[^:"]+"/,
  /^\("(queue|tuples)", null, "(capacity|mask|taken)"/,
  /^\("jobs", (true|false, "completed"|null, "failure"|null, "last value"),/,
  /^\("jobs", null, ("completed"\)|"scheduler")/
]

/** Returns a violation for each cell that a store must not have once all items are done, and all clients have left. */
export const leftovers = (machine: Machine): Array<string> =>
  machine
    .entries("", "\xff")
    // A counter keeps its cell when it returns to 0.
    .filter(({ cell, key }) => !(format(key).startsWith('("jobs", null, ') && toCounter(cell.value) === 0))
    .map(({ key }) => format(key))
    .filter((key) => !lasting.some((pattern) => pattern.test(key)))
    .map((key) => `left behind: ${key}`)

export function* checkDeliveries(deliveries: Deliveries): Generator<string> {
  for (const all of [...deliveries.values()].map(inOrder)) {
    for (const [i, { isConfirmed, isRaced, isSteady, name, outcome, progressVersion = 0 }] of all.entries()) {
      const next = all[i + 1]
      if (next === undefined) continue
      if (isConfirmed === true || (isSteady && outcome === "succeeded" && !isRaced!()))
        yield `doubled: ${name} has acknowledged its item, but ${next.name} got it later`
      if (progressVersion > next.version) yield `stale: the progress of ${name} has reached ${next.name}`
    }
  }
}
