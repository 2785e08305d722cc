/**
 * What is known of the earlier requests of a client while a batch is applied.
 *
 * `Apply.ts` looks up each request's id here, so that a request takes effect once even if it arrives twice. The second
 * copy may be in the same batch as the first, whose outcome is not stored yet. So this joins the stored outcomes with
 * those of the batch so far.
 */
import type * as Version from "./Version.ts"

/** The recorded outcome of a request: committed at a version, or rejected. */
export type Known = { readonly committed: boolean; readonly version: Version.Version }

/** The recorded outcomes of one client. Sequences below `sequenceWatermark` are forgotten and refused. */
export interface ClientView {
  readonly sequenceWatermark: number
  readonly known: (sequence: number) => Known | undefined
  /**
   * A store may forget a client altogether, and learn of it again by a later request. Its earlier sequences then have
   * no outcome, although they are not below `sequenceWatermark`. Returns whether a sequence may be one of these.
   */
  readonly mayBeForgotten?: (sequence: number) => boolean
}

/** A client, including the outcomes of the requests that the batch has applied so far. */
export class Client {
  readonly name: string
  /** Sequences below it are forgotten. */
  sequenceWatermark: number
  private readonly stored: ClientView | undefined
  private readonly recorded = new Map<number, Known>()
  /**
   * Highest sequence in `recorded`. Most requests arrive in order, so their sequence is higher and needs no lookup
   * there.
   */
  private highestSequence = -1

  /** `stored` is `undefined` if the store does not know the client. */
  constructor(name: string, stored: ClientView | undefined) {
    this.name = name
    this.stored = stored
    this.sequenceWatermark = stored?.sequenceWatermark ?? 0
  }

  known(sequence: number): Known | undefined {
    if (sequence < this.sequenceWatermark) return undefined
    return (sequence > this.highestSequence ? undefined : this.recorded.get(sequence)) ?? this.stored?.known(sequence)
  }

  /**
   * Like `ClientView.mayBeForgotten`. If the store does not know the client, that holds for every sequence below the
   * first that this batch has recorded.
   */
  mayBeForgotten(sequence: number): boolean {
    if (this.stored !== undefined) return this.stored.mayBeForgotten?.(sequence) === true
    const first = this.recorded.keys().next().value ?? Infinity
    return sequence < first
  }

  recordOutcome(sequence: number, sequenceWatermark: number, known: Known): void {
    this.sequenceWatermark = Math.max(this.sequenceWatermark, sequenceWatermark)
    this.recorded.set(sequence, known)
    if (sequence > this.highestSequence) this.highestSequence = sequence
  }
}
