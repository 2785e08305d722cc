/**
 * Adds up the requests in the queue of a semaphore or of a lock with custom modes, within a transaction. If the queue is
 * long, the process keeps the totals, and later transactions read only the requests that have changed (`KnownRange.ts`).
 */
import { sharedByCopies } from "../../../backend/copies.ts"
import type { Range } from "../../../core/commits/Commit.ts"
import { type Key, successor } from "../../../core/keys/Key.ts"
import { fromValue, type StoredModeRequest } from "../../../core/locks/CoordinationCells.ts"
import type { Holds } from "../../../core/locks/ModeRules.ts"
import { setRecent } from "../../../core/setRecent.ts"
import type { TxView } from "../../../stm/kernel/TxView.ts"
import { KnownRange } from "../../../stm/reads/KnownRange.ts"

/** A process keeps nothing of a queue with fewer requests, because reading them costs less. */
export const minKeptRequests = 32
/** The maximum number of queues of one store that a process keeps. */
export const maxKeptQueues = 64

type Counted = Pick<StoredModeRequest, "definition" | "granted" | "mode" | "sid" | "weight">

/** Requests that differ only in their weights and sessions. A `bigint`, because a rounded sum can't be reduced again. */
interface Group extends Pick<Counted, "definition" | "granted" | "mode"> {
  readonly count: number
  readonly weight: bigint
}

const groupOf = ({ definition, granted, mode, weight }: Counted): Group => ({
  definition,
  granted,
  mode,
  count: 1,
  weight: BigInt(weight)
})

export interface Totals {
  readonly groups: ReadonlyArray<Group>
  /** Returns the ids of the sessions that have made the requests. */
  readonly sessions: () => ReadonlyArray<string>
}

/** Returns what some groups of requests hold. */
export const holdsOf = (groups: ReadonlyArray<Group>): Holds => {
  const inMode = (mode: string) => groups.filter((group) => group.mode === mode)
  return {
    count: (mode) => inMode(mode).reduce((sum, { count }) => sum + count, 0),
    weight: (mode) => Number(inMode(mode).reduce((sum, { weight }) => sum + weight, 0n)),
    total: groups.reduce((sum, { count }) => sum + count, 0)
  }
}

/** The requests of a queue that this process need not read again. */
class KeptRequests {
  readonly range: KnownRange
  readonly groups = new Map<string, Group>()
  readonly countBySession = new Map<string, number>()
  private readonly byKey = new Map<Key, Counted>()

  constructor(queue: Key) {
    this.range = new KnownRange(queue, this)
  }

  get size(): number {
    return this.byKey.size
  }

  add(key: Key, { definition, granted, mode, sid, weight }: Counted): void {
    const request = { definition, granted, mode, sid, weight }
    this.byKey.set(key, request)
    this.count(request, 1)
  }

  delete(key: Key): void {
    const request = this.byKey.get(key)
    if (request !== undefined) this.count(request, -1)
    this.byKey.delete(key)
  }

  private count(request: Counted, by: 1 | -1): void {
    const { definition, granted, mode, sid } = request
    const name = JSON.stringify([definition, granted, mode])
    const { count = 0, weight = 0n } = this.groups.get(name) ?? {}
    if (count + by === 0) this.groups.delete(name)
    else this.groups.set(name, { ...groupOf(request), count: count + by, weight: weight + BigInt(by * request.weight) })
    const ofSession = (this.countBySession.get(sid) ?? 0) + by
    if (ofSession === 0) this.countBySession.delete(sid)
    else this.countBySession.set(sid, ofSession)
  }
}

const keptQueues = sharedByCopies("keptRequests", () => new WeakMap<object, Map<Key, KeptRequests>>())

/**
 * Returns the totals of the requests from the start of a queue up to `end`. They may include later requests that this
 * process has read before. `first` is a short range of the queue that the caller has read, or will.
 */
export const totalsOf = (tx: TxView, { end, start }: Range, first: Range): Totals => {
  const last = keptQueues.get(tx.store)?.get(start)
  const all = last === undefined ? tx.range({ start, end }) : undefined
  if (all !== undefined && all.length < minKeptRequests)
    return withOthers(
      undefined,
      all.map(({ value }) => fromValue(value))
    )
  const ofStore = keptQueues.get(tx.store) ?? new Map<Key, KeptRequests>()
  if (last !== undefined) tx.prefetch([], last.range.end < end ? [first, { start: last.range.end, end }] : [first])
  const kept = last?.range.skip(tx, first) === true ? last : new KeptRequests(start)
  const { range } = kept
  const open = range.openKeys(start, Infinity)
  const rest = { start: range.end, end }
  tx.prefetch(open, rest.start < end ? [rest] : [])
  const changed = open.map((key) => ({ key, value: tx.get(key) }))
  const added = all ?? tx.range(rest)
  const isLong = kept.size + open.length + added.length >= minKeptRequests
  if (isLong && added.length > 0)
    range.extend(
      tx,
      successor(added.at(-1)!.key),
      added.map(({ key }) => key)
    )
  const others: Array<Counted> = []
  for (const { key, value } of [...changed, ...added]) {
    const request = value && fromValue<StoredModeRequest>(value)
    const isKept = isLong && range.close(tx, key)
    if (request !== undefined && isKept) kept.add(key, request)
    else if (request !== undefined) others.push(request)
  }
  if (isLong && range.end > start) {
    keptQueues.set(tx.store, ofStore)
    setRecent(ofStore, start, kept, maxKeptQueues)
  } else ofStore.delete(start)
  return withOthers(kept, others)
}

const withOthers = (kept: KeptRequests | undefined, others: ReadonlyArray<Counted>): Totals => ({
  groups: [...(kept?.groups.values() ?? []), ...others.map(groupOf)],
  sessions: () => [...(kept?.countBySession.keys() ?? []), ...others.map(({ sid }) => sid)]
})
