/**
 * The rules of locks with custom modes. Each mode has a function that decides whether a request is compatible with what
 * is held. Requests are granted strictly in order: a compatible request still waits behind an earlier one that can't be
 * granted. A semaphore is a lock with one mode.
 */

/** The current holders of a lock, as compatibility functions see them. */
export interface Holds<in M extends string = string> {
  /** Returns the number of holders in a mode. */
  readonly count: (mode: M) => number
  /** Returns the sum of their weights. */
  readonly weight: (mode: M) => number
  /** Number of holders in all modes. */
  readonly total: number
}

/**
 * Returns whether a request of `weight` in this mode can be granted next to what is held. Called when all earlier
 * requests are granted, and again after each release. Must give the same result in all processes.
 */
export type Compatible<out M extends string = string> = (holds: Holds<M>, weight: number) => boolean

/** The modes of a lock, by name. */
export type Modes<M extends string = string> = { readonly [K in M]: Compatible<M> }

/** The one mode of a semaphore, in which a request is compatible if its weight fits. */
export const permitModes = (permits: number): Modes => ({
  permit: (holds, weight) => holds.weight("permit") + weight <= permits
})

/** A request in the queue of a lock. */
export interface QueuedRequest<Id> {
  readonly id: Id
  readonly mode: string
  readonly weight: number
  /** The function of its mode, as the process that made the request defines it. */
  readonly compatible: Compatible
  readonly granted: boolean
  /** The requests for the same lock that the caller held when it made this request. */
  readonly holding: ReadonlyArray<Id>
}

type Candidate = Pick<QueuedRequest<unknown>, "mode" | "weight" | "compatible">

/** Counts what is held. */
class Tally implements Holds {
  private readonly counts = new Map<string, number>()
  private readonly weights = new Map<string, number>()
  private readonly base: Holds | undefined
  total: number

  constructor(base?: Holds) {
    this.base = base
    this.total = base?.total ?? 0
  }

  count = (mode: string): number => this.counts.get(mode) ?? this.base?.count(mode) ?? 0
  weight = (mode: string): number => this.weights.get(mode) ?? this.base?.weight(mode) ?? 0

  add(mode: string, weight: number): void {
    this.counts.set(mode, this.count(mode) + 1)
    this.weights.set(mode, this.weight(mode) + weight)
    this.total++
  }
}

/** Counts what some requests hold, in addition to `base`. */
export const tally = (holders: Iterable<{ readonly mode: string; readonly weight: number }>, base?: Holds): Holds => {
  const holds = new Tally(base)
  for (const { mode, weight } of holders) holds.add(mode, weight)
  return holds
}

/**
 * Returns how many of the `next` requests can be granted one after the other. If the compatibility function of a
 * request throws, the count stops there. The error then reaches only that request, when it tries its own grant.
 */
export const countGrantable = (held: Holds, next: ReadonlyArray<Candidate>): number => {
  const holds = new Tally(held)
  for (const request of next) {
    if (!isCompatible(request, holds)) break
    holds.add(request.mode, request.weight)
  }
  return holds.total - held.total
}

/**
 * Returns why the waiting request `id` can never be granted and must fail, or `undefined` if it may wait.
 * - `"alreadyHeld"`: the request's own caller holds the lock in a way that blocks the request.
 * - `"deadlock"`: several callers hold parts of the lock and wait for each other. Only the youngest of their requests
 *   fails.
 *
 * The check simulates the best case. It removes every holder whose caller doesn't wait for this lock, because that
 * caller will release some day. Then it grants what it can, and repeats until nothing changes (Holt 1972, "Some
 * deadlock properties of computer systems"). A compatibility function that throws counts as false.
 *
 * Takes O(requests x passes), and only for nested requests that wait.
 */
export const reasonNeverGranted = <Id>(
  queue: ReadonlyArray<QueuedRequest<Id>>,
  id: Id
): "alreadyHeld" | "deadlock" | undefined => {
  let remaining = queue
  for (let hasChanged = true; hasChanged;) {
    const heldByWaiting = new Set(remaining.flatMap((request) => (request.granted ? [] : request.holding)))
    const kept = remaining.filter((request) => !request.granted || heldByWaiting.has(request.id))
    const next = grantInOrder(kept)
    hasChanged = kept.length < remaining.length || next.some((request, i) => request.granted !== kept[i]!.granted)
    remaining = next
  }
  const own = remaining.find((request) => request.id === id)
  if (own === undefined || own.granted) return undefined
  const ownRequests = remaining.filter((request) => request === own || own.holding.includes(request.id))
  if (grantInOrder(ownRequests).some((request) => !request.granted)) return "alreadyHeld"
  return remaining.findLast((request) => !request.granted && request.holding.length > 0) === own
    ? "deadlock"
    : undefined
}

const grantInOrder = <Id>(queue: ReadonlyArray<QueuedRequest<Id>>): ReadonlyArray<QueuedRequest<Id>> => {
  const holds = new Tally()
  let isGranting = true
  return queue.map((request) => {
    if (!isGranting) return request
    if (!request.granted && !isCompatible(request, holds)) {
      isGranting = false
      return request
    }
    holds.add(request.mode, request.weight)
    return request.granted ? request : { ...request, granted: true }
  })
}

const isCompatible = ({ compatible, weight }: Candidate, holds: Holds): boolean => {
  try {
    return compatible(holds, weight)
  } catch {
    return false
  }
}

/** Returns the sorted names of the modes. Requests store this, to detect processes that define a lock differently. */
export const definitionOf = (modes: Modes): string => Object.keys(modes).toSorted().join(" ")
