/**
 * Describes how a set, a queue and a lock behave, for the linearizability checker. In outputs, `null` means "empty", or
 * that an operation returns nothing.
 */
import { type Operation, type Unknown, unknown } from "./History.ts"
import { illegal, type Model, type Value, valueKey } from "./Model.ts"

const text = (value: Value | Unknown): string => (value === unknown ? "?" : valueKey(value))

export type SetInput =
  | { readonly op: "add" | "remove" | "has"; readonly element: Value }
  | { readonly op: "size" }
  | { readonly op: "members" }

/** `add`: was it new; `remove`: was it there; `has`: is it there. Boolean, or null if the client got no result. */
export type SetOutput = Value

type SetState = ReadonlyMap<string, Value>

const stepSet = (state: SetState, input: SetInput): readonly [SetState, Value] => {
  if (input.op === "size") return [state, state.size]
  if (input.op === "members") return [state, membersOf(state)]
  const key = valueKey(input.element)
  const present = state.has(key)
  if (input.op === "has") return [state, present]
  if (input.op === "add") return [present ? state : new Map(state).set(key, input.element), !present]
  if (!present) return [state, false]
  const next = new Map(state)
  next.delete(key)
  return [next, true]
}

const membersOf = (state: SetState): ReadonlyArray<Value> =>
  Array.from(state)
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([, element]) => element)

const sortedMembers = (output: Value): Value =>
  Array.isArray(output) ? output.toSorted((a, b) => (valueKey(a) < valueKey(b) ? -1 : 1)) : output

/** A set. Split by element unless an operation asks for its size or members. Members may be listed in any order. */
export const set = (initial: Iterable<Value> = []): Model<SetState, SetInput, SetOutput> => ({
  name: "set",
  initial: new Map(Array.from(initial, (element) => [valueKey(element), element])),
  step: (state, input, output) => {
    const [next, result] = stepSet(state, input)
    if (output === unknown || (output === null && (input.op === "add" || input.op === "remove"))) return next
    return valueKey(input.op === "members" ? sortedMembers(output) : output) === valueKey(result) ? next : illegal
  },
  stateKey: (state) => Array.from(state.keys()).sort().join(","),
  observes: (input, output) => input.op === "has" || input.op === "size" || input.op === "members" || output === false,
  partition: (input) => ("element" in input ? valueKey(input.element) : undefined),
  show: (input, output) => `${input.op}${"element" in input ? ` ${text(input.element)}` : ""} -> ${text(output)}`,
  showState: (state) => `{${Array.from(state.keys()).sort().join(", ")}}`
})

export type QueueInput = { readonly op: "offer"; readonly value: Value } | { readonly op: "poll" | "peek" | "size" }

/** `offer`: true, or false if full, or null if not reported. `poll`, `peek`: the value, or null if empty. */
export type QueueOutput = Value

type QueueOperation = Operation<QueueInput, QueueOutput>

/** First in, first out, with at most `capacity` values. Checking is faster if all values in a history differ. */
export const queue = (
  options: { readonly capacity?: number; readonly initial?: ReadonlyArray<Value> } = {}
): Model<ReadonlyArray<Value>, QueueInput, QueueOutput> => {
  const capacity = options.capacity ?? Infinity
  return {
    name: "queue",
    initial: options.initial ?? [],
    step: (state, input, output) => {
      if (input.op === "offer") {
        const fits = state.length < capacity
        return output === unknown || output === null || output === fits
          ? fits
            ? [...state, input.value]
            : state
          : illegal
      }
      const result = input.op === "size" ? state.length : (state[0] ?? null)
      if (output !== unknown && valueKey(output) !== valueKey(result)) return illegal
      return input.op === "poll" && state.length > 0 ? state.slice(1) : state
    },
    stateKey: (state) => state.map(valueKey).join(","),
    observes: (input, output) =>
      input.op === "peek" || input.op === "size" || (input.op === "poll" ? output === null : output === false),
    useful: (unknowns, known) => (capacity === Infinity ? usefulOffers(unknowns, known) : unknowns),
    refute: (operations) => (options.initial === undefined ? refuteQueue(operations, capacity) : undefined),
    hint: rankByDeadline,
    deadEnd: breaksOrder,
    show: (input, output) => {
      if (input.op === "offer") return `offer ${text(input.value)}${output === true ? "" : ` -> ${text(output)}`}`
      return `${input.op} -> ${input.op !== "size" && output === null ? "empty" : text(output)}`
    },
    showState: (state) => `[${state.map(valueKey).join(", ")}]`
  }
}

/** If nobody saw an offered value, it stayed in the queue or went to an unknown poll. Both can be omitted. */
const usefulOffers = (
  unknowns: ReadonlyArray<QueueOperation>,
  known: ReadonlyArray<QueueOperation>
): ReadonlyArray<QueueOperation> => {
  if (known.some(({ input }) => input.op === "size")) return unknowns
  const seen = new Set(known.map(({ input, output }) => (input.op === "offer" ? "" : text(output))))
  return unknowns.filter(({ input }) => input.op !== "offer" || seen.has(valueKey(input.value)))
}

/**
 * Orders offers by the latest time at which their value must have come out: when its own poll returned, or that of any
 * value offered entirely after it (earliest due date with precedence). Polls come before offers, because taking the
 * head early never hurts.
 */
const rankByDeadline = (operations: ReadonlyArray<QueueOperation>): ((operation: QueueOperation) => number) => {
  const polledAt = new Map<string, number>()
  for (const { input, output, returned } of operations) {
    if (input.op === "poll" && output !== unknown && output !== null) polledAt.set(valueKey(output), returned!)
  }
  const due = ({ input }: QueueOperation): number =>
    input.op === "offer" ? (polledAt.get(valueKey(input.value)) ?? Infinity) : Infinity
  const offers = operations.filter(({ input }) => input.op === "offer").sort((a, b) => b.call - a.call)
  const earliest: Array<number> = []
  for (const offer of offers) earliest.push(Math.min(due(offer), earliest.at(-1) ?? Infinity))
  return (operation) => {
    const { input, returned } = operation
    if (input.op !== "offer") return -1 / (1 + Math.abs(returned ?? 0))
    // Count the offers that were called after this one returned. They come first, latest call first.
    let low = 0
    let high = offers.length
    while (low < high) {
      const middle = (low + high) >>> 1
      if (offers[middle]!.call > (returned ?? Infinity)) low = middle + 1
      else high = middle
    }
    return Math.min(due(operation), low === 0 ? Infinity : earliest[low - 1]!)
  }
}

/** True if a value was offered behind one that comes out later, which breaks the order. For values offered once. */
const breaksOrder = (
  operations: ReadonlyArray<QueueOperation>
): ((state: ReadonlyArray<Value>, input: QueueInput) => boolean) => {
  const polls = new Map<string, { readonly call: number; readonly returned: number }>()
  const offered = new Map<string, number>()
  let unknownPolls = false
  for (const { call, input, output, returned } of operations) {
    if (input.op === "offer") offered.set(valueKey(input.value), (offered.get(valueKey(input.value)) ?? 0) + 1)
    else if (input.op === "poll" && output === unknown) unknownPolls = true
    else if (input.op === "poll" && output !== null) polls.set(valueKey(output as Value), { call, returned: returned! })
  }
  return (state, input) => {
    if (input.op !== "offer" || offered.get(valueKey(input.value)) !== 1) return false
    const own = polls.get(valueKey(input.value))
    if (own === undefined) return false
    return state.some((value) => {
      const key = valueKey(value)
      if (offered.get(key) !== 1) return false
      const other = polls.get(key)
      return other === undefined ? !unknownPolls : own.returned < other.call
    })
  }
}

interface OffersAndPolls {
  offers: Array<QueueOperation>
  polls: Array<QueueOperation>
}

/**
 * Finds violations of first in, first out that need at most four operations (after Henzinger, Sezgin & Vafeiadis 2013):
 * a value that was never offered, a value polled twice, two values in the wrong order, a value that was skipped, and
 * "empty" while a value was certainly inside. Ignores values that were offered twice.
 */
const refuteQueue = (
  operations: ReadonlyArray<QueueOperation>,
  capacity: number
): ReadonlyArray<QueueOperation> | undefined => {
  if (operations.some(({ input }) => input.op === "size" || input.op === "peek")) return undefined
  const operationsByValue = new Map<string, OffersAndPolls>()
  const operationsOf = (value: Value): OffersAndPolls => {
    const key = valueKey(value)
    const found = operationsByValue.get(key) ?? { offers: [], polls: [] }
    operationsByValue.set(key, found)
    return found
  }
  for (const operation of operations) {
    const { input, output } = operation
    if (input.op === "offer") {
      if (output !== false) operationsOf(input.value).offers.push(operation)
    } else if (output !== unknown && output !== null) operationsOf(output).polls.push(operation)
  }
  for (const { offers, polls } of operationsByValue.values()) {
    const returned = polls.toSorted((a, b) => a.returned! - b.returned!)
    for (const [index, poll] of returned.entries()) {
      if (offers.filter((offer) => offer.call <= poll.returned!).length <= index) {
        return [...offers, ...returned.slice(0, index + 1)]
      }
    }
  }
  const single = Array.from(operationsByValue.values()).flatMap(({ offers, polls }): ReadonlyArray<OfferAndPoll> => {
    const [offer] = offers
    return offers.length === 1 && offer!.output !== unknown ? [{ offer: offer!, poll: polls[0] }] : []
  })
  // With an unknown poll, a value that nobody received may have gone to it.
  const stayed = !operations.some(({ input, output }) => input.op === "poll" && output === unknown)
  // A bounded queue may have been full if the client got no result. Then the value was never inside.
  const certain = single.filter(
    ({ offer, poll }) => poll !== undefined || (stayed && (capacity === Infinity || offer.output === true))
  )
  return findWrongOrder(certain) ?? findWrongEmpty(certain, operations)
}

/** A value that was offered once. `poll` undefined: it never came out. */
interface OfferAndPoll {
  readonly offer: QueueOperation
  readonly poll: QueueOperation | undefined
}

/** Time at which its poll was called, or infinity for a value that stayed. */
const leftAt = ({ poll }: OfferAndPoll): number => poll?.call ?? Infinity

const withoutMissing = (...operations: ReadonlyArray<QueueOperation | undefined>): ReadonlyArray<QueueOperation> =>
  operations.filter((operation) => operation !== undefined)

/** Finds a value that was offered before another but polled after it, or never. Cost: O(n log n). */
const findWrongOrder = (moved: ReadonlyArray<OfferAndPoll>): ReadonlyArray<QueueOperation> | undefined => {
  const byOffered = moved.toSorted((a, b) => a.offer.returned! - b.offer.returned!)
  const byCall = moved.toSorted((a, b) => a.offer.call - b.offer.call)
  let offered = 0
  let latest: OfferAndPoll | undefined
  for (const b of byCall) {
    // Of all values offered entirely before b, the one polled latest is the best witness.
    for (; offered < byOffered.length && byOffered[offered]!.offer.returned! < b.offer.call; offered++) {
      const a = byOffered[offered]!
      if (latest === undefined || leftAt(a) > leftAt(latest)) latest = a
    }
    if (latest !== undefined && b.poll !== undefined && b.poll.returned! < leftAt(latest)) {
      return withoutMissing(latest.offer, b.offer, b.poll, latest.poll)
    }
  }
  return undefined
}

/** Finds a poll that returned "empty" while some value was inside all the time. Cost: O(n log n). */
const findWrongEmpty = (
  moved: ReadonlyArray<OfferAndPoll>,
  operations: ReadonlyArray<QueueOperation>
): ReadonlyArray<QueueOperation> | undefined => {
  const byOffered = moved.toSorted((a, b) => a.offer.returned! - b.offer.returned!)
  const empties = operations.filter(({ input, output }) => input.op === "poll" && output === null)
  let offered = 0
  let latest: OfferAndPoll | undefined
  for (const empty of empties.toSorted((a, b) => a.call - b.call)) {
    for (; offered < byOffered.length && byOffered[offered]!.offer.returned! < empty.call; offered++) {
      const value = byOffered[offered]!
      if (latest === undefined || leftAt(value) > leftAt(latest)) latest = value
    }
    if (latest !== undefined && empty.returned! < leftAt(latest))
      return withoutMissing(latest.offer, empty, latest.poll)
  }
  return undefined
}

export type LockInput =
  | { readonly op: "acquire"; readonly owner: string; readonly mode?: "shared" | "exclusive" }
  | { readonly op: "release"; readonly owner: string }
  | { readonly op: "holders" }

/** `acquire`: the fencing token, true if there is none, false if refused. `release`: was it held. `holders`: owners. */
export type LockOutput = number | boolean | ReadonlyArray<string>

interface LockState {
  readonly holders: ReadonlyArray<readonly [owner: string, mode: "shared" | "exclusive"]>
  /** The highest token granted so far. */
  readonly token: number
}

/** A shared or exclusive lock, not re-entrant. Its fencing tokens increase with each grant. */
export const lock = (): Model<LockState, LockInput, LockOutput> => ({
  name: "lock",
  initial: { holders: [], token: -Infinity },
  step: (state, input, output) => {
    if (input.op === "holders") {
      const owners = state.holders.map(([owner]) => owner)
      const told = Array.isArray(output) ? output.toSorted().join("\n") : undefined
      return output === unknown || told === owners.join("\n") ? state : illegal
    }
    const others = state.holders.filter(([owner]) => owner !== input.owner)
    const held = others.length < state.holders.length
    if (input.op === "release") {
      return output === unknown || output === held ? { ...state, holders: others } : illegal
    }
    const mode = input.mode ?? "exclusive"
    const free = !held && state.holders.every(([, other]) => other === "shared" && mode === "shared")
    if (output === false) return free ? illegal : state
    if (!free) return output === unknown ? state : illegal
    if (typeof output === "number" && output <= state.token) return illegal
    const holders = [...state.holders, [input.owner, mode] as const].sort(([a], [b]) => (a < b ? -1 : 1))
    return { holders, token: typeof output === "number" ? output : state.token }
  },
  stateKey: ({ holders, token }) => `${JSON.stringify(holders)}${token}`,
  observes: (input, output) => input.op === "holders" || output === false,
  show: (input, output) => {
    const result = output === unknown ? "?" : JSON.stringify(output)
    if (input.op === "holders") return `holders -> ${result}`
    return `${input.op}${"mode" in input ? ` ${input.mode}` : ""} by ${input.owner} -> ${result}`
  },
  showState: ({ holders, token }) => {
    const owners = holders.map(([owner, mode]) => `${owner} (${mode})`).join(", ")
    return `${owners === "" ? "free" : `held by ${owners}`}${token === -Infinity ? "" : `, last token ${token}`}`
  }
})
