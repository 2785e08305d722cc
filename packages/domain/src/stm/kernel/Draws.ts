/**
 * Memoizes the unique values that an operation generates with `TxView.draw`. If the operation is suspended for a fetch
 * and runs again, it gets the same values.
 */
import type { TxView } from "./TxView.ts"

interface Series {
  readonly values: Array<unknown>
  /** How many of the values the current run has drawn. */
  used: number
}

export class Draws {
  private readonly bySource = new Map<unknown, Series>()

  next<A>(source: (tx: TxView) => A, tx: TxView): A {
    let series = this.bySource.get(source)
    if (series === undefined) this.bySource.set(source, (series = { values: [], used: 0 }))
    if (series.used === series.values.length) series.values.push(source(tx))
    // The cast is right, because a series has only the results of its source.
    return series.values[series.used++] as A
  }

  /** Begins the next run of the operation. */
  rewind(): this {
    for (const series of this.bySource.values()) series.used = 0
    return this
  }
}
