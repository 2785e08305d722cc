/**
 * A model checker: it visits every state that a small model can reach, and reports the shortest way to a wrong one. A
 * model has an initial state, the possible steps of each state, a key that is equal for equivalent states, and two
 * checks: one for every state, and one for states in which it ends.
 *
 * The search goes depth first, which needs little memory. If it finds a violation, a second search goes breadth first
 * to find the shortest way. Cost: one key per state and per step.
 */

/** A possible step: its name, and the state after it. */
export interface Step<S> {
  readonly name: string
  readonly to: S
  /** Whether the step may never happen, like a fault. A state with only optional steps is an end. */
  readonly isOptional?: boolean | undefined
}

/** A small model. All functions are pure. */
export interface Model<S> {
  readonly name: string
  readonly initial: S
  readonly steps: (state: S) => ReadonlyArray<Step<S>>
  /** Must be equal exactly for states with the same future. */
  readonly key: (state: S) => string
  /** Returns what is wrong with a state, or `undefined`. */
  readonly checkState: (state: S) => string | undefined
  /** Returns what is wrong with a state that has only optional steps left, or `undefined`. */
  readonly checkEnd: (state: S) => string | undefined
}

/** A violation, with the shortest way to it. */
export interface Violation {
  readonly what: string
  readonly trace: ReadonlyArray<string>
}

export interface CheckResult {
  readonly name: string
  readonly states: number
  readonly steps: number
  /** Number of states with only optional steps. */
  readonly ends: number
  /** Number of steps of the longest path. */
  readonly depth: number
  /** Whether every state was visited. `false` after `maxStates` or a violation. */
  readonly complete: boolean
  readonly violation: Violation | undefined
}

export interface Options {
  /** The search gives up after this many states. */
  readonly maxStates?: number | undefined
  /** Called after every `progressStates` states. */
  readonly progress?: ((states: number) => void) | undefined
}

/** Number of states between two calls of `progress`. */
export const progressStates = 20_000

/** Checks every state. */
export const check = <S>(model: Model<S>, options: Options = {}): CheckResult => {
  const search = new Search(model, options)
  const isWrong = search.run()
  const { depth, ends, states, steps } = search
  const found = { name: model.name, states, steps, ends, depth }
  if (isWrong) return { ...found, complete: false, violation: findShortest(model) }
  return { ...found, complete: !search.isStopped, violation: undefined }
}

class Search<S> {
  states = 0
  steps = 0
  ends = 0
  depth = 0
  isStopped = false
  private readonly model: Model<S>
  private readonly maxStates: number
  private readonly progress: ((states: number) => void) | undefined
  private readonly seen = new Set<string>()

  constructor(model: Model<S>, { progress, maxStates }: Options) {
    this.model = model
    this.maxStates = maxStates ?? Number.POSITIVE_INFINITY
    this.progress = progress
  }

  /** Returns whether there is a violation. */
  run(): boolean {
    const { initial } = this.model
    const stack: Array<{ readonly steps: ReadonlyArray<Step<S>>; at: number }> = []
    const first = this.visit(initial)
    if (first === undefined) return true
    stack.push({ steps: first, at: 0 })
    while (stack.length > 0) {
      const top = stack[stack.length - 1]!
      const step = top.steps[top.at++]
      if (step === undefined) {
        stack.pop()
        continue
      }
      this.steps++
      if (!this.isNew(step.to)) continue
      if (this.states >= this.maxStates) {
        this.isStopped = true
        return false
      }
      const next = this.visit(step.to)
      if (next === undefined) return true
      stack.push({ steps: next, at: 0 })
      if (stack.length > this.depth) this.depth = stack.length
    }
    return false
  }

  private isNew(state: S): boolean {
    const { size } = this.seen
    this.seen.add(this.model.key(state))
    return this.seen.size > size
  }

  /** Returns the steps of a new state, or `undefined` if it violates a rule. */
  private visit(state: S): ReadonlyArray<Step<S>> | undefined {
    if (this.states === 0) this.isNew(state)
    this.states++
    if (this.states % progressStates === 0) this.progress?.(this.states)
    if (this.model.checkState(state) !== undefined) return undefined
    const steps = this.model.steps(state)
    if (!isEnd(steps)) return steps
    this.ends++
    return this.model.checkEnd(state) === undefined ? steps : undefined
  }
}

const isEnd = (steps: ReadonlyArray<Step<unknown>>): boolean => steps.every(({ isOptional }) => isOptional === true)

interface Visited<S> {
  readonly state: S
  readonly step: string
  readonly from: Visited<S> | undefined
}

/** Finds the shortest way to a violation that is known to exist. */
const findShortest = <S>(model: Model<S>): Violation | undefined => {
  let level: Array<Visited<S>> = [{ state: model.initial, step: "", from: undefined }]
  const seen = new Set([model.key(model.initial)])
  while (level.length > 0) {
    const next: Array<Visited<S>> = []
    for (const visited of level) {
      const steps = model.steps(visited.state)
      const what = model.checkState(visited.state) ?? (isEnd(steps) ? model.checkEnd(visited.state) : undefined)
      if (what !== undefined) return { what, trace: traceTo(visited) }
      for (const { name, to } of steps) {
        const key = model.key(to)
        if (seen.has(key)) continue
        seen.add(key)
        next.push({ state: to, step: name, from: visited })
      }
    }
    level = next
  }
  return undefined
}

const traceTo = <S>(visited: Visited<S>): ReadonlyArray<string> => {
  const trace: Array<string> = []
  for (let at: Visited<S> | undefined = visited; at?.from !== undefined; at = at.from) trace.unshift(at.step)
  return trace
}

/** A violation as text: one line per step, then what is wrong. */
export const render = (name: string, { trace, what }: Violation): string =>
  [`${name}: ${what}, after ${trace.length} steps:`, ...trace.map((step, i) => `  ${i + 1}. ${step}`)].join("\n")
