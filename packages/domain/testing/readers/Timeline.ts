/** The states that the models have had, in the order of the writes. It decides whether a reader's result is one of them. */
import { isDeepStrictEqual } from "node:util"
import { type Step, toComparable } from "../collections/subjects/Subject.ts"
import type { Part } from "./Part.ts"

/** A read or a write, with the part that it belongs to. */
export interface Call extends Step<any> {
  readonly part: Part
}

interface State {
  readonly models: ReadonlyMap<Part, unknown>
  readonly period: number
  /** What has led to this state. */
  readonly cause: string
}

/** A result as it survives JSON, so that a server can send it. */
export const toPlain = (result: unknown): unknown => JSON.parse(JSON.stringify(toComparable(result)))

const textOf = ({ part, text }: Call): string => `${part.name}.${text}`
const cut = (text: string): string => (text.length > 400 ? `${text.slice(0, 400)}…` : text)

export class Timeline {
  readonly #states: Array<State> = [{ models: new Map(), period: 0, cause: "the start" }]
  /** The number of the oldest state that a reader may see if it starts now. */
  acknowledged = 0

  /** The number of the newest state. Its write may be in flight. */
  get newest(): number {
    return this.#states.length - 1
  }

  get period(): number {
    return this.#states.at(-1)!.period
  }

  modelOf(part: Part, state = this.newest): unknown {
    return this.#states[state]!.models.get(part) ?? part.empty
  }

  /** Adds the state that one commit makes of the state `from`. Call it before the commit is sent. */
  add(writes: ReadonlyArray<Call>, from = this.newest): void {
    const { period } = this
    const models = new Map(this.#states[from]!.models)
    for (const { model, part } of writes) {
      models.set(part, structuredClone(models.get(part) ?? part.empty))
      model(models.get(part), period)
    }
    this.#states.push({ models, period, cause: writes.map(textOf).join(" and ") })
  }

  /** Adds the same data in the next period. */
  nextPeriod(): void {
    this.#states.push({ ...this.#states.at(-1)!, period: this.period + 1, cause: "the next period" })
  }

  /** The store has lost all commits after a state. */
  goBackTo(state: number): void {
    this.#states.push({ ...this.#states[state]!, period: this.period, cause: `back to state ${state}` })
    this.acknowledged = this.newest
  }

  /**
   * Returns the reads that differ from a state. A transaction may read the time before its version, so it may see an entry
   * that has expired since `start`. It must see each entry that was alive in the state.
   */
  #differences(reads: ReadonlyArray<Call>, results: ReadonlyArray<unknown>, state: number, start: number) {
    const [first, last] = [this.#states[start]!.period, this.#states[state]!.period]
    return reads.flatMap((read, i) => {
      const expectedAt = (period: number) => toPlain(read.model(this.modelOf(read.part, state), period))
      for (let period = first; period <= last; period++)
        if (isDeepStrictEqual(expectedAt(period), results[i])) return []
      const [actual, expected] = [results[i], expectedAt(last)].map((each) => cut(JSON.stringify(each)))
      return [`${textOf(read)}\n    gave     ${actual}\n    expected ${expected}`]
    })
  }

  /** Returns the states from `start` on in which the reads have these results. Throws if there is none. */
  statesOf(reads: ReadonlyArray<Call>, results: ReadonlyArray<unknown>, start: number): ReadonlyArray<number> {
    const all = this.#states.slice(start).map(({ cause }, i) => ({
      cause,
      state: start + i,
      differences: this.#differences(reads, results, start + i, start)
    }))
    const matches = all.filter(({ differences }) => differences.length === 0)
    if (matches.length > 0) return matches.map(({ state }) => state)
    const nearest = all.reduce((a, b) => (b.differences.length < a.differences.length ? b : a))
    throw new Error(
      [
        `The result is that of no state between the call's start and its end. The nearest is ${nearest.state}:`,
        ...nearest.differences,
        ...all.slice(0, 40).map(({ cause, state }) => `state ${state}: ${cut(cause)}`)
      ].join("\n  ")
    )
  }
}
