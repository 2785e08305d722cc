/** What is known of the earlier requests of a session while a batch is applied. */
import type * as Version from "./Version.ts"

/** The recorded outcome of a request: committed at a version, or rejected. */
export type Known = { readonly committed: boolean; readonly version: Version.Version }

/** The recorded outcomes of one session. Sequences below `floor` are forgotten and refused. */
export interface SessionView {
  readonly floor: number
  readonly known: (sequence: number) => Known | undefined
  /** Whether a sequence from `floor` on may have an outcome that the store has forgotten, if its base is old enough. */
  readonly mayBeForgotten?: (sequence: number) => boolean
}

/** A session, including the outcomes of the requests that the batch has applied so far. */
export class Session {
  readonly name: string
  /** Sequences below it are forgotten. */
  floor: number
  private readonly stored: SessionView | undefined
  private readonly recorded = new Map<number, Known>()
  /** Highest sequence in `recorded`. Most requests arrive in order, so they are above it. */
  private highestSequence = -1

  /** `stored` is `undefined` if the store does not know the session. */
  constructor(name: string, stored: SessionView | undefined) {
    this.name = name
    this.stored = stored
    this.floor = stored?.floor ?? 0
  }

  known(sequence: number): Known | undefined {
    if (sequence < this.floor) return undefined
    return (sequence > this.highestSequence ? undefined : this.recorded.get(sequence)) ?? this.stored?.known(sequence)
  }

  /** Like `SessionView.mayBeForgotten`. In an unknown session, that is every sequence before the first recorded one. */
  mayBeForgotten(sequence: number): boolean {
    if (this.stored !== undefined) return this.stored.mayBeForgotten?.(sequence) === true
    const first = this.recorded.keys().next().value ?? Infinity
    return sequence < first
  }

  recordOutcome(sequence: number, floor: number, known: Known): void {
    this.floor = Math.max(this.floor, floor)
    this.recorded.set(sequence, known)
    if (sequence > this.highestSequence) this.highestSequence = sequence
  }
}
