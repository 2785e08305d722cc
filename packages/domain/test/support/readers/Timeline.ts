/** The states that the models have had, in the order of the writes. It decides whether a reader's result is one of them. */
import { isDeepStrictEqual } from "node:util"
import { type Step, toComparable } from "../collections/subjects/Subject.ts"
import { numbers, type Subject } from "./Subject.ts"

/** A read or a write, with the subject that it belongs to. */
export interface Call extends Step<any> {
  readonly subject: Subject
}

interface State {
  readonly models: ReadonlyMap<Subject, unknown>
  readonly period: number
  /** What has led to this state. */
  readonly cause: string
}

/** A result as it survives JSON, so that a server can send it. */
export const toPlain = (result: unknown): unknown => JSON.parse(JSON.stringify(toComparable(result)))

const textOf = ({ subject, text }: Call): string => `${subject.name}.${text}`

export class Timeline {
  private readonly states: Array<State> = [{ models: new Map(), period: 0, cause: "the start" }]
  /** The number of the oldest state that a reader may see if it starts now. */
  acknowledged = 0

  /** The number of the newest state. Its write may be in flight. */
  get newest(): number {
    return this.states.length - 1
  }

  get period(): number {
    return this.states.at(-1)!.period
  }

  modelOf(subject: Subject, state = this.newest): unknown {
    return this.states[state]!.models.get(subject) ?? subject.empty
  }

  /** Adds the state that one commit makes of the state `from`. Call it before the commit is sent. */
  add(writes: ReadonlyArray<Call>, from = this.newest): void {
    const { period } = this
    const models = new Map(this.states[from]!.models)
    for (const { model, subject } of writes) {
      models.set(subject, structuredClone(models.get(subject) ?? subject.empty))
      model(models.get(subject), period)
    }
    this.states.push({ models, period, cause: writes.map(textOf).join(" and ") })
  }

  /** Adds the same data in the next period. */
  nextPeriod(): void {
    this.states.push({ ...this.states.at(-1)!, period: this.period + 1, cause: "the next period" })
  }

  /** The store has lost all commits after a state. */
  goBackTo(state: number): void {
    this.states.push({ ...this.states[state]!, period: this.period, cause: `back to state ${state}` })
    this.acknowledged = this.newest
  }

  private expected(read: Call, state: number, period = this.states[state]!.period): unknown {
    return toPlain(read.model(this.modelOf(read.subject, state), period))
  }

  /**
   * Whether a read has this result in a state. A transaction may read the time before its version, so it may see an entry
   * that has expired since `start`. It must see each entry that was alive in the state.
   */
  private matches(read: Call, result: unknown, state: number, start: number): boolean {
    for (let period = this.states[start]!.period; period <= this.states[state]!.period; period++)
      if (isDeepStrictEqual(this.expected(read, state, period), result)) return true
    return false
  }

  /** Returns the states from `start` on in which the reads have these results. Throws if there is none. */
  statesOf(reads: ReadonlyArray<Call>, results: ReadonlyArray<unknown>, start: number): ReadonlyArray<number> {
    const states = numbers(this.states.length).slice(start)
    const matches = states.filter((state) => reads.every((read, i) => this.matches(read, results[i], state, start)))
    if (matches.length > 0) return matches
    const [nearest] = states
      .map((state) => ({ state, wrong: reads.filter((read, i) => !this.matches(read, results[i], state, start)) }))
      .sort((a, b) => a.wrong.length - b.wrong.length)
    const { state, wrong } = nearest!
    const lines = [
      `The result is that of no state between the call's start and its end. The nearest is ${state}:`,
      ...wrong.flatMap((read) => [
        textOf(read),
        `  gave     ${JSON.stringify(results[reads.indexOf(read)])}`,
        `  expected ${JSON.stringify(this.expected(read, state))}`
      ]),
      ...states.slice(0, 40).map((each) => `state ${each}: ${this.states[each]!.cause}`)
    ]
    throw new Error(lines.map((line) => (line.length > 400 ? `${line.slice(0, 400)}…` : line)).join("\n  "))
  }
}
