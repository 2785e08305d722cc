/** Counts what happens under one name until the next report. A call costs a few increments. */
import * as Cause from "effect/Cause"
import { hasProperty } from "effect/Predicate"
import type { Key } from "../../core/keys/Key.ts"
import { type Stats, type Kind, maxCharacters } from "../../core/reports/Stats.ts"
import * as Histogram from "../../core/reports/Histogram.ts"
import { StoreError } from "../../backend/StoreError.ts"

/**
 * Reading the clock twice costs a tenth of a transaction in memory. So after `timedCalls` calls in a report, only one in
 * `sampleStride` is timed. That is a prime, so that the samples don't follow a pattern of the program.
 */
const timedCalls = 256
const sampleStride = 17

/** Keys that are counted at once. */
const maxKeys = 64

/** Names the kind of an error. Its message may have the user's data, and would outlive that data by a week. */
const kindOf = (cause: Cause.Cause<unknown>): string => {
  const error = Cause.squash(cause)
  if (StoreError.is(error)) return error.reason._tag
  const kind = hasProperty(error, "_tag") ? error._tag : error instanceof Error ? error.name : undefined
  return typeof kind === "string" ? kind : "an error"
}

export class Tally {
  readonly kind: Kind
  readonly name: string
  readonly job: string
  /** Whether it has counted something since the last report. */
  isActive = false
  detail = ""
  private readonly onActive: (tally: Tally) => void
  private begun = 0
  private calls = 0
  private errors = 0
  private conflicts = 0
  private roundTrips = 0
  private buckets: Array<number> | undefined = undefined
  private lost: Map<Key, number> | undefined = undefined

  constructor(kind: Kind, name: string, onActive: (tally: Tally) => void, job = "") {
    this.kind = kind
    this.name = name
    this.job = job
    this.onActive = onActive
  }

  private activate(): void {
    this.isActive = true
    this.onActive(this)
  }

  /** Called when a call begins. Returns for how many calls its time stands, or 0 if it need not be timed. */
  begin(): number {
    const begun = ++this.begun
    return begun <= timedCalls ? 1 : begun % sampleStride === 0 ? sampleStride : 0
  }

  /** Counts a call that has ended. `cause` is why it has failed. */
  call(cause?: Cause.Cause<unknown>, roundTrips = 0): void {
    if (!this.isActive) this.activate()
    this.calls++
    this.roundTrips += roundTrips
    if (cause === undefined) return
    this.errors++
    this.detail = kindOf(cause)
  }

  time(millis: number, weight = 1): void {
    this.buckets ??= Array.from({ length: Histogram.bucketCount }, () => 0)
    this.buckets[Histogram.bucketOf(millis)]! += weight
  }

  /** Counts an attempt that has lost on these keys. */
  conflict(keys: ReadonlyArray<Key>): void {
    if (!this.isActive) this.activate()
    this.conflicts++
    const lost = (this.lost ??= new Map<Key, number>())
    for (const whole of keys) {
      const key = whole.slice(0, maxCharacters)
      if (lost.size < maxKeys || lost.has(key)) lost.set(key, (lost.get(key) ?? 0) + 1)
      // Without room, all keys lose one, as in the algorithm of Misra and Gries. So a hot key gets in, however late.
      else for (const [other, count] of lost) void (count === 1 ? lost.delete(other) : lost.set(other, count - 1))
    }
  }

  /** Returns the stats, and begins at 0 again. */
  take(): Stats {
    const { buckets = [], calls, conflicts, detail, errors, kind, lost = [], name, roundTrips } = this
    this.begun = this.calls = this.errors = this.conflicts = this.roundTrips = 0
    this.buckets = this.lost = undefined
    this.detail = ""
    this.isActive = false
    const times = Histogram.fromCounts(buckets)
    return { kind, name, job: this.job, calls, errors, conflicts, roundTrips, times, lost: [...lost], detail }
  }
}
