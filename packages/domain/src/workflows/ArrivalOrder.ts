/**
 * Delivers the signals and the clocks of a run in the order of their times.
 *
 * If no worker has run for a while, a replay may find both an approval and the end of its time limit. The side of the race
 * that asks first would win, even if it came last. So an arrival is held back while an earlier one is undelivered, until
 * the other branches have had their chance to ask for that. Most workflows ask in the order of time, and never wait here.
 *
 * A stored step holds later arrivals back, too. If it lost against a time limit that came after it, nothing would undo it.
 */
import * as Effect from "effect/Effect"
import * as Latch from "effect/Latch"

/** After so many turns of the scheduler without a call of the engine, all branches count as blocked. */
export const quietTurns: Effect.Effect<void> = Effect.replicateEffect(Effect.yieldNow, 4, { discard: true })

/** How long an arrival waits for one that the last run has asked for, in milliseconds. New code may never ask again. */
const patienceMillis = 1_000

interface Arrival {
  readonly label: string
  readonly at: number
}

const byTime = (a: Arrival, b: Arrival): number => a.at - b.at

export class ArrivalOrder {
  /** What the last run has waited for. Its branches ask again, even if they need a round trip or a digest before. */
  readonly #expected: ReadonlySet<string>
  /** What branches are asking for now. They may be waiting for the store. */
  readonly #asking: Array<string> = []
  readonly #delivered = new Set<string>()
  /** In the order of time. All before `#next` are delivered. */
  #arrivals: ReadonlyArray<Arrival> = []
  #next = 0
  readonly #held: Array<Arrival & { readonly turn: Latch.Latch }> = []
  readonly #changed = Latch.makeUnsafe()

  constructor(expected: Iterable<string>) {
    this.#expected = new Set(expected)
  }

  /** Takes all arrivals that the run knows. */
  know(arrivals: ReadonlyArray<Arrival>): void {
    this.#arrivals = arrivals.toSorted(byTime)
    this.#next = 0
  }

  /** Notes that a branch has made progress, so it may ask for more. */
  touch(): void {
    this.#changed.openUnsafe()
  }

  markDelivered(label: string): void {
    this.#delivered.add(label)
    this.touch()
  }

  isExpected(label: string): boolean {
    return this.#expected.has(label)
  }

  #hasEarlier(at: number): boolean {
    while (this.#next < this.#arrivals.length && this.#delivered.has(this.#arrivals[this.#next]!.label)) this.#next++
    return (this.#arrivals[this.#next]?.at ?? at) < at
  }

  #lacksExpected({ at, label }: Arrival): boolean {
    const willAsk = (other: string) =>
      this.#asking.includes(other) || (this.#expected.has(label) && this.#expected.has(other))
    return this.#arrivals.some((other) => other.at < at && !this.#delivered.has(other.label) && willAsk(other.label))
  }

  /** While `self` runs, later arrivals wait for the one with this label. */
  asking<A, E, R>(label: string, self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> {
    return Effect.acquireUseRelease(
      Effect.sync(() => this.#asking.push(label)),
      () => self,
      () =>
        Effect.sync(() => {
          this.#asking.splice(this.#asking.indexOf(label), 1)
          this.touch()
        })
    )
  }

  /** Waits until the arrival with this label may be delivered. */
  turn(label: string, at: number): Effect.Effect<void> {
    return Effect.suspend(() => {
      if (this.#delivered.has(label) || !this.#hasEarlier(at)) return Effect.sync(() => this.markDelivered(label))
      const held = { label, at, turn: Latch.makeUnsafe() }
      const before = this.#held.findLastIndex((other) => other.at <= at)
      this.#held.splice(before + 1, 0, held)
      this.#held[0]!.turn.openUnsafe()
      this.touch()
      const leave = Effect.sync(() => {
        this.#held.splice(this.#held.indexOf(held), 1)
        this.#held[0]?.turn.openUnsafe()
        this.markDelivered(label)
      })
      return Effect.ensuring(this.#untilFirst(held), leave)
    })
  }

  /** Only the earliest of the held arrivals looks for quiet, so that many of them cost no more each than one. */
  readonly #untilFirst = Effect.fnUntraced({ self: this }, function* (held: Arrival & { readonly turn: Latch.Latch }) {
    while (true) {
      if (this.#held[0] !== held) held.turn.closeUnsafe()
      yield* held.turn.await
      this.#changed.closeUnsafe()
      yield* quietTurns
      if (!this.#changed.isOpen() && this.#lacksExpected(held))
        yield* Effect.timeoutOption(this.#changed.await, patienceMillis)
      if (!this.#changed.isOpen() && this.#held[0] === held) return
    }
  })
}
