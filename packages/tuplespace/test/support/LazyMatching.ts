/**
 * Tests which taker gets which tuple. By Linda's rule, a tuple goes immediately to the first waiting taker that
 * matches. A store decides this some time later, in several steps. For random orders of takes and tuples, the result
 * must be the same.
 */
import { Prng } from "@weft/domain/testing/Prng"
import * as matchTakers from "../../src/core/matchTakers.ts"
import { SpaceTable } from "../../src/core/SpaceTable.ts"

/** An event: a tuple of a kind, or a take that accepts the kinds in `takes`. */
type Event = { readonly kind: string } | { readonly takes: string }

interface Ticket {
  readonly stamp: string
  readonly takes: string
}

interface Tuple {
  readonly stamp: string
  readonly kind: string
}

/** The tuple that each take got. Both are positions in the order of events. */
type Outcome = ReadonlyMap<number, number>

export interface Comparison {
  readonly orders: number
  /** Number of takes that got a tuple. */
  readonly pairs: number
  /** The first order with a difference. */
  readonly difference: string | undefined
}

/** Compares `orders` random orders. Cost: about 20 microseconds each. */
export const compare = (seed: number, orders: number): Comparison => {
  const random = new Prng(seed)
  let pairs = 0
  for (let order = 0; order < orders; order++) {
    const events = randomEvents(random)
    const [rule, lazy, local] = [matchByRule(events), matchLazily(events, random), matchInProcess(events)]
    pairs += rule.size
    const difference = [lazy, local].find((outcome) => formatOutcome(outcome) !== formatOutcome(rule))
    if (difference === undefined) continue
    const description = `${JSON.stringify(events)}: ${formatOutcome(difference)}, by the rule ${formatOutcome(rule)} (order ${order} of seed ${seed})`
    return { orders: order + 1, pairs, difference: description }
  }
  return { orders, pairs, difference: undefined }
}

const kinds = ["a", "b", "c"]
const acceptedKinds = ["a", "b", "c", "ab", "bc", "ac", "abc"]

const randomEvents = (random: Prng): ReadonlyArray<Event> =>
  Array.from({ length: 2 + random.below(9) }, () =>
    random.chance(0.5)
      ? { kind: kinds[random.below(kinds.length)]! }
      : { takes: acceptedKinds[random.below(acceptedKinds.length)]! }
  )

const formatOutcome = (outcome: Outcome): string =>
  [...outcome]
    .sort(([a], [b]) => a - b)
    .map(([take, tuple]) => `${take}<${tuple}`)
    .join(" ")

/**
 * Linda's rule. A tuple goes to the first waiting take that it matches. A take gets its oldest match. Otherwise each
 * waits.
 */
const matchByRule = (events: ReadonlyArray<Event>): Outcome => {
  const outcome = new Map<number, number>()
  const stored: Array<{ readonly position: number; readonly kind: string }> = []
  const waiting: Array<{ readonly position: number; readonly takes: string }> = []
  events.forEach((event, position) => {
    if ("kind" in event) {
      const first = waiting.findIndex(({ takes }) => takes.includes(event.kind))
      if (first === -1) stored.push({ position, kind: event.kind })
      else outcome.set(waiting.splice(first, 1)[0]!.position, position)
    } else {
      const oldest = stored.findIndex(({ kind }) => event.takes.includes(kind))
      if (oldest === -1) waiting.push({ position, takes: event.takes })
      else outcome.set(position, stored.splice(oldest, 1)[0]!.position)
    }
  })
  return outcome
}

/** As in a store: a take first looks for a tuple. Takers that wait are served later, step by step. */
const matchLazily = (events: ReadonlyArray<Event>, random: Prng): Outcome => {
  const space = new LazySpace(random)
  events.forEach((event, position) => {
    space.addEvent(event, stampOf(position))
    if (random.chance(0.4)) space.match(0.5)
  })
  space.match(1)
  return space.outcome
}

const stampOf = (position: number): string => String(position).padStart(3, "0")

class LazySpace {
  readonly outcome = new Map<number, number>()
  private readonly random: Prng
  private tuples: Array<Tuple> = []
  private tickets: Array<Ticket> = []

  constructor(random: Prng) {
    this.random = random
  }

  addEvent(event: Event, stamp: string): void {
    if ("kind" in event) {
      this.tuples.push({ stamp, kind: event.kind })
      return
    }
    const ticket = { stamp, takes: event.takes }
    const isAwaited = ({ kind }: Tuple): boolean => this.first(kind, new Set()) !== undefined
    const [found] = matchTakers.oldestUpToAwaited(this.matches(ticket), isAwaited, 1)
    if (found !== undefined) {
      this.recordPair(ticket, found)
      return
    }
    this.tickets.push(ticket)
  }

  /**
   * Lets each waiting taker check the store with this probability. A taker takes the tuple that it is owed, and leaves
   * the tuples of earlier takers.
   */
  match(chance: number): void {
    const chosen = this.tickets.filter(() => this.random.chance(chance))
    const reader = {
      matches: (ticket: Ticket) => this.matches(ticket),
      first: ({ kind }: Tuple, except: ReadonlySet<string>) => this.first(kind, except)
    }
    for (const { ticket, tuple } of matchTakers.plan(reader, chosen))
      if (chosen.includes(ticket)) this.recordPair(ticket, tuple)
  }

  private matches({ takes }: Ticket): ReadonlyArray<Tuple> {
    return this.tuples.filter(({ kind }) => takes.includes(kind))
  }

  private first(kind: string, except: ReadonlySet<string>): Ticket | undefined {
    return this.tickets.find(({ stamp, takes }) => takes.includes(kind) && !except.has(stamp))
  }

  private recordPair(ticket: Ticket, tuple: Tuple): void {
    this.outcome.set(Number(ticket.stamp), Number(tuple.stamp))
    this.tuples = this.tuples.filter((each) => each !== tuple)
    this.tickets = this.tickets.filter((each) => each !== ticket)
  }
}

/** As in a tuple space within one process. */
const matchInProcess = (events: ReadonlyArray<Event>): Outcome => {
  const outcome = new Map<number, number>()
  const table = new SpaceTable<readonly [kind: string, at: number]>()
  events.forEach((event, position) => {
    if ("kind" in event) {
      table.out([event.kind, position])
      return
    }
    const { takes } = event
    const matchesRest = ([kind]: ReadonlyArray<unknown>): boolean => takes.includes(kind as string)
    const template = { arity: 2, fields: [], mask: 0, literals: undefined, matchesRest }
    const found = table.find(template, 0)
    if (found !== undefined) {
      table.remove(found)
      outcome.set(position, found.tuple[1])
      return
    }
    const deliver = ({ tuple }: { readonly tuple: readonly [string, number] }) => void outcome.set(position, tuple[1])
    table.wait({ template, takes: true, templateText: [], deliver, fail: () => {} })
  })
  return outcome
}
