/**
 * The search of the linearizability checker: finds an order of operations that explains all responses, or shows that
 * there is none (Wing & Gong 1993, with the memoization of Lowe 2017). Limited by counts, and by a clock only if one is
 * given.
 *
 * An *unknown* operation has no response. It may take effect at any time after its call, or never. A *configuration* is
 * a point of the search: which operations are placed in the order so far, and the state after them.
 *
 * Four additions to the textbook algorithm, each justified by an exchange argument:
 * - A completed operation that is legal now and changes nothing is placed immediately, without a branch. Any order that
 *   places it later can be changed to place it here.
 * - An unknown operation that changes nothing now is not placed. Omitting it leaves more choices.
 * - Of unknown operations with the same input, the one called first goes first. They are interchangeable, and it is
 *   available whenever the others are.
 * - If a configuration failed, it also fails if more of the unknown operations are placed already (dominance).
 */
import type * as Duration from "effect/Duration"
import { type Operation, unknown } from "./History.ts"
import { illegal, type Model, valueKey, type Value } from "./Model.ts"
import { millisOption } from "../../src/node/durations.ts"

export interface Limits {
  /** Calls of `model.step` in the whole check. Comparing 64 characters of state text also counts as a step. */
  readonly maxSteps: number
  /** Stored configurations (operations placed, state) per partition, 100 to 200 bytes each. Long states count more. */
  readonly maxConfigurations: number
  /**
   * Time after which the check gives up, measured with `now`. Default: none, so that a check gives the same result
   * everywhere.
   */
  readonly timeout?: Duration.Input | undefined
  readonly now?: () => number
}

/** Steps used so far, shared by all searches of a check. */
export interface Spent {
  steps: number
  readonly startedAt: number
}

export type Found<I, O> =
  | { readonly _tag: "Order"; readonly order: ReadonlyArray<Operation<I, O>> }
  /** `deepest`: the order that explains the most operations. */
  | { readonly _tag: "NoOrder"; readonly deepest: ReadonlyArray<Operation<I, O>> }
  | { readonly _tag: "GaveUp"; readonly limit: "maxSteps" | "maxConfigurations" | "timeout" }

/** A point of the search at which one of several operations (`candidates`) could come next. */
interface Frame<S> {
  readonly state: S
  readonly stateKey: string
  readonly candidates: ReadonlyArray<number>
  next: number
  /** Length of `order` before the operation that led here was placed. */
  readonly orderLength: number
  readonly highest: number
}

/** Nodes of the linked list of events: its start, and two for each completed operation. */
const head = 0
const callNode = (index: number): number => 2 * index + 1
const returnNode = (index: number): number => 2 * index + 2

/** Searches `operations` (in any order). Cost: linear if few overlap, exponential in the overlap at worst. */
export const search = <S, I, O>(
  model: Model<S, I, O>,
  operations: ReadonlyArray<Operation<I, O>>,
  limits: Limits,
  spent: Spent
): Found<I, O> => new Search(model, operations, limits, spent).run()

class Search<S, I, O> {
  private readonly model: Model<S, I, O>
  private readonly limits: Limits
  private readonly timeoutMillis: number
  private readonly spent: Spent
  /** Completed operations by call time, then the unknown ones by call time. */
  private readonly completed: ReadonlyArray<Operation<I, O>>
  private readonly unknowns: ReadonlyArray<Operation<I, O>>
  /** 1 for each completed operation that changes nothing. */
  private readonly changesNothing: Uint8Array
  /** Of several possible operations, the search tries the one with the lowest rank first. */
  private readonly rank: Float64Array
  /** For each unknown operation, the nearest earlier one with the same input, or -1. */
  private readonly sameBefore: Int32Array
  /** See `Model.deadEnd`. */
  private readonly deadEnd: ((state: S, input: I) => boolean) | undefined
  /** Doubly linked list of the call and return events of completed operations that are not placed yet. */
  private readonly after: Int32Array
  private readonly before: Int32Array
  /** Bit sets of the operations that are in `order`: the completed and the unknown ones. */
  private readonly placedCompleted: Uint32Array
  private readonly placedUnknowns: Uint32Array
  /** The configurations that the search has reached, each with the unknown operations placed. */
  private readonly seen = new Map<string, Array<Uint32Array>>()
  private readonly order: Array<number> = []
  private configurations = 0
  private rounds = 0
  private completedPlaced = 0
  /** The highest index of a completed operation in `order`. */
  private highest = -1
  private deepest: ReadonlyArray<number> = []
  private deepestCompleted = -1

  constructor(model: Model<S, I, O>, operations: ReadonlyArray<Operation<I, O>>, limits: Limits, spent: Spent) {
    this.model = model
    this.limits = limits
    this.timeoutMillis = millisOption("timeout", limits.timeout ?? Infinity)
    this.spent = spent
    const byCall = operations.toSorted((a, b) => a.call - b.call)
    this.completed = byCall.filter((operation) => operation.output !== unknown)
    const unknowns = byCall.filter(
      (operation) => operation.output === unknown && !model.observes(operation.input, unknown)
    )
    this.unknowns = model.useful === undefined ? unknowns : model.useful(unknowns, this.completed)
    const count = this.completed.length
    this.changesNothing = Uint8Array.from(this.completed, ({ input, output }) =>
      model.observes(input, output) ? 1 : 0
    )
    const hint = model.hint?.(operations)
    this.rank = Float64Array.from(this.completed, (operation) => hint?.(operation) ?? operation.returned ?? Infinity)
    this.deadEnd = model.deadEnd?.(operations)
    this.sameBefore = sameInputBefore(this.unknowns)
    this.placedCompleted = new Uint32Array((count >>> 5) + 1)
    this.placedUnknowns = new Uint32Array((this.unknowns.length + 31) >>> 5)
    this.after = new Int32Array(2 * count + 1).fill(-1)
    this.before = new Int32Array(2 * count + 1).fill(-1)
    this.linkEvents()
  }

  run(): Found<I, O> {
    const frames: Array<Frame<S>> = []
    const first = this.placeCertain(this.model.initial, 0)
    if (first === "ordered") return this.found()
    if (first !== undefined) frames.push(first)
    for (let frame = frames.at(-1); frame !== undefined; frame = frames.at(-1)) {
      const limit = this.exceeded()
      if (limit !== undefined) return { _tag: "GaveUp", limit }
      const candidate = frame.candidates[frame.next++]
      if (candidate === undefined) {
        this.noteDeepest()
        this.undoTo(frame.orderLength)
        this.highest = frame.highest
        frames.pop()
        continue
      }
      const next = this.step(frame, candidate)
      if (next === illegal) continue
      const orderLength = this.order.length
      const highest = this.highest
      this.place(candidate)
      const entered = this.placeCertain(next, orderLength, highest)
      if (entered === "ordered") return this.found()
      if (entered === undefined) {
        this.undoTo(orderLength)
        this.highest = highest
      } else frames.push(entered)
    }
    return { _tag: "NoOrder", deepest: this.deepest.map((index) => this.operation(index)) }
  }

  /** Places all operations that need no choice. Returns a frame, or `undefined` if this was reached before. */
  private placeCertain(state: S, orderLength: number, highest = -1): Frame<S> | "ordered" | undefined {
    let node = this.after[head]!
    while (node !== -1 && (node & 1) === 1) {
      const index = node >> 1
      const { input, output } = this.completed[index]!
      const before = this.before[node]!
      if (this.changesNothing[index] === 1) this.spent.steps++
      if (this.changesNothing[index] === 1 && this.model.step(state, input, output) !== illegal) {
        this.place(index)
        // Continue after `before`: the event that followed the call may be its own return, which was removed with it.
        node = this.after[before]!
      } else node = this.after[node]!
    }
    if (this.completedPlaced === this.completed.length) return "ordered"
    const stateKey = this.model.stateKey(state)
    if (this.wasReachedBefore(stateKey)) {
      this.noteDeepest()
      return undefined
    }
    // `node` is the first remaining return. Any operation called after it must wait for that operation.
    return { state, stateKey, candidates: this.candidates(node), next: 0, orderLength, highest }
  }

  private candidates(firstReturn: number): ReadonlyArray<number> {
    const candidates: Array<number> = []
    for (let node = this.after[head]!; node !== firstReturn; node = this.after[node]!) {
      if (this.changesNothing[node >> 1] === 0) candidates.push(node >> 1)
    }
    candidates.sort((a, b) => this.rank[a]! - this.rank[b]!)
    const deadline = this.completed[(firstReturn >> 1) - 1]!.returned!
    for (let index = 0; index < this.unknowns.length && this.unknowns[index]!.call <= deadline; index++) {
      const earlier = this.sameBefore[index]!
      if (!this.isUnknownPlaced(index) && (earlier === -1 || this.isUnknownPlaced(earlier)))
        candidates.push(this.completed.length + index)
    }
    return candidates
  }

  private step(frame: Frame<S>, candidate: number): S | typeof illegal {
    const { input, output } = this.operation(candidate)
    this.spent.steps++
    if (this.deadEnd?.(frame.state, input) === true) return illegal
    const next = this.model.step(frame.state, input, output)
    if (next === illegal || candidate < this.completed.length) return next
    return this.model.stateKey(next) === frame.stateKey ? illegal : next
  }

  /** Stores the configuration. True if it was reached before, or one with at least as many choices left. */
  private wasReachedBefore(stateKey: string): boolean {
    const lowest = this.after[head]! >> 1
    let key = String.fromCharCode(lowest & 0xffff, lowest >>> 16)
    for (let word = lowest >>> 5; word <= this.highest >>> 5 && this.highest >= 0; word++) {
      key += String.fromCharCode(this.placedCompleted[word]! & 0xffff, this.placedCompleted[word]! >>> 16)
    }
    key += `|${stateKey}`
    // States can be long (a queue), so their length counts towards the limit.
    const weight = 1 + (key.length >> 6)
    this.spent.steps += weight - 1
    const visits = this.seen.get(key)
    if (visits === undefined) {
      this.seen.set(key, [this.placedUnknowns.slice()])
      this.configurations += weight
      return false
    }
    this.spent.steps += visits.length
    if (visits.some((visit) => visit.every((word, index) => (word & ~this.placedUnknowns[index]!) === 0))) return true
    visits.push(this.placedUnknowns.slice())
    this.configurations += weight
    return false
  }

  private place(index: number): void {
    this.order.push(index)
    const unknownIndex = index - this.completed.length
    if (unknownIndex >= 0) {
      this.placedUnknowns[unknownIndex >>> 5]! |= 1 << (unknownIndex & 31)
      return
    }
    this.unlink(callNode(index))
    this.unlink(returnNode(index))
    this.placedCompleted[index >>> 5]! |= 1 << (index & 31)
    this.completedPlaced++
    if (index > this.highest) this.highest = index
  }

  private undoTo(length: number): void {
    while (this.order.length > length) {
      const index = this.order.pop()!
      const unknownIndex = index - this.completed.length
      if (unknownIndex >= 0) {
        this.placedUnknowns[unknownIndex >>> 5]! &= ~(1 << (unknownIndex & 31))
        continue
      }
      this.relink(returnNode(index))
      this.relink(callNode(index))
      this.placedCompleted[index >>> 5]! &= ~(1 << (index & 31))
      this.completedPlaced--
    }
  }

  /** Keeps the order that explains the most operations. Called just before undoing a step. */
  private noteDeepest(): void {
    if (this.completedPlaced <= this.deepestCompleted) return
    this.deepestCompleted = this.completedPlaced
    this.deepest = this.order.slice()
  }

  private exceeded(): "maxSteps" | "maxConfigurations" | "timeout" | undefined {
    if (this.spent.steps > this.limits.maxSteps) return "maxSteps"
    if (this.configurations > this.limits.maxConfigurations) return "maxConfigurations"
    const { now } = this.limits
    if (now === undefined || (this.rounds++ & 63) !== 0) return undefined
    return now() - this.spent.startedAt > this.timeoutMillis ? "timeout" : undefined
  }

  private found(): Found<I, O> {
    return { _tag: "Order", order: this.order.map((index) => this.operation(index)) }
  }

  private operation(index: number): Operation<I, O> {
    return index < this.completed.length ? this.completed[index]! : this.unknowns[index - this.completed.length]!
  }

  private isUnknownPlaced(unknownIndex: number): boolean {
    return (this.placedUnknowns[unknownIndex >>> 5]! & (1 << (unknownIndex & 31))) !== 0
  }

  private linkEvents(): void {
    const events: Array<{ readonly node: number; readonly time: number }> = []
    for (const [index, operation] of this.completed.entries()) {
      events.push({ node: callNode(index), time: operation.call })
      events.push({ node: returnNode(index), time: operation.returned! })
    }
    // Calls come before returns of the same time, because equal times are concurrent. Call nodes are odd.
    events.sort((a, b) => a.time - b.time || (b.node & 1) - (a.node & 1) || a.node - b.node)
    let last = head
    for (const { node } of events) {
      this.after[last] = node
      this.before[node] = last
      last = node
    }
  }

  private unlink(node: number): void {
    const before = this.before[node]!
    const after = this.after[node]!
    this.after[before] = after
    if (after !== -1) this.before[after] = before
  }

  private relink(node: number): void {
    const after = this.after[node]!
    this.after[this.before[node]!] = node
    if (after !== -1) this.before[after] = node
  }
}

/** For each operation, the nearest earlier one with the same input, or -1. */
const sameInputBefore = <I, O>(unknowns: ReadonlyArray<Operation<I, O>>): Int32Array => {
  const last = new Map<string, number>()
  return Int32Array.from(unknowns, ({ input }, index) => {
    // The rules of `Model` say that inputs are JSON values, so equal text means equal effects.
    const key = valueKey(input as Value)
    const earlier = last.get(key) ?? -1
    last.set(key, index)
    return earlier
  })
}
