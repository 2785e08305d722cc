/**
 * The swarm's model (see `Kind.ts`) of queues whose takes run inside transactions. `consumers.ts` has the takes that
 * run outside.
 */
import { Deferred, Effect } from "effect"
import { type Changes, DPriorityQueue, DQueue } from "@weft/domain"
import { someOf } from "../../ownWrites/subject.ts"
import {
  type Argument,
  between,
  dayMillis,
  type Dice,
  invalid,
  type Lifetime,
  lifetime,
  oneOf,
  pair,
  plain,
  several,
  small,
  value,
  valueOrNull
} from "./arguments.ts"
import { type Expiry, fails, kind, type Model, rowsFor, waits, type Work } from "./Kind.ts"
import { toPlain, type Value } from "./schemas.ts"

interface Item {
  readonly value: string
  readonly priority: number
  readonly expiry?: Expiry | undefined
  state: "available" | "delayed" | "dead"
}

/** In the order of their offers. A removed item leaves `null`, so that a requeue finds its place. */
type Items = Array<Item | null>
type Queue = DQueue.DQueue<Value>
type Offer = Lifetime & { readonly priority?: number; readonly delay?: number }

interface Bound {
  readonly capacity: number
  readonly strategy: "suspend" | "dropping" | "sliding"
}

const { read, write } = rowsFor<Queue, Items>()

const stored = (data: Items) => data.filter((item) => item !== null).sort((a, b) => a.priority - b.priority)
const waiting = (data: Items) => stored(data).filter(({ state }) => state !== "dead")

const find = ({ data, isAlive }: Model<Items>, state: Item["state"], limit = Infinity): Array<Item> => {
  const found: Array<Item> = []
  // Dead letters are listed by age, whatever their priorities.
  for (const item of state === "dead" ? data : stored(data))
    if (found.length < limit && item?.state === state && isAlive(item.value, item.expiry)) found.push(item)
  return found
}

const valuesOf = (items: Array<Item>) => items.map(({ value }) => value)

const remove = (model: Model<Items>, items: Array<Item>) => {
  for (const item of items) model.data[model.data.indexOf(item)] = null
  return valuesOf(items)
}

const poll = (model: Model<Items>, max: number) => remove(model, find(model, "available", max))

const take = (model: Model<Items>, min: number, max: number) =>
  find(model, "available", min).length < min ? waits : poll(model, max)

/** Returns the values that the queue refuses. */
const offer = (model: Model<Items>, values: Array<string>, options: Offer, { capacity, strategy }: Bound) => {
  const free = () => Math.max(0, capacity - stored(model.data).length)
  let room = free()
  if (values.length > room && strategy === "suspend") return values.length > capacity ? fails("InvalidInput") : waits
  if (values.length > room && strategy === "sliding") {
    const dropped = poll(model, Math.min(values.length, capacity) - room).length
    // Dead letters may have pushed the queue over its capacity. A new item then needs a second one to be dropped. The
    // newest item is accepted in any case.
    const unused = room + dropped - free()
    room = Math.max(1, free() + poll(model, unused).length)
  }
  const first = strategy === "sliding" ? Math.max(0, values.length - room) : 0
  const accepted = values.slice(first, first + room)
  const { delay = 0, priority = 0, timeToLive } = options
  for (const value of accepted)
    model.data.push({
      value,
      priority,
      expiry: model.expiryAfter(timeToLive),
      state: delay > 0 ? "delayed" : "available"
    })

  return values.slice(first + accepted.length)
}

const offerRows = (
  owner: string,
  options: Argument<Offer>,
  bound: Bound = { capacity: Infinity, strategy: "dropping" }
) => {
  const mayWait = bound.strategy === "suspend"
  return {
    [`${owner}.offer`]: write(
      [valueOrNull, options],
      (h, ...args) => h.offer(...args),
      (m, value, options) => {
        const refused = offer(m, [value], options, bound)
        return refused === waits ? waits : refused.length === 0
      },
      { mayWait }
    ),
    [`${owner}.offerIfRoom`]: write(
      [value, options],
      (h, ...args) => h.offerIfRoom(...args),
      (m, value, options) => offer(m, [value], options, { ...bound, strategy: "dropping" }).length === 0
    ),
    [`${owner}.offerAll`]: write(
      [several(value, Math.min(6, bound.capacity + 1)), options],
      (h, ...args) => h.offerAll(...args),
      (m, values, options) => offer(m, values, options, bound),
      { mayWait }
    ),
    [`${owner}.offerAll with an invalid value`]: write(
      [value],
      (h, value) => h.offerAll([value, invalid]),
      () => fails("InvalidInput"),
      { needsStore: true }
    ),
    "DQueue.isFull": read(
      [],
      (h) => h.isFull,
      ({ data }) => stored(data).length >= bound.capacity
    )
  }
}

/** A take waits for at most as many items as the queue can hold. */
const takeRows = (capacity = Infinity) => ({
  contents: read(
    [],
    (h) => h.values(),
    (m) => valuesOf(find(m, "available"))
  ),
  "DQueue.values": read(
    [small],
    (h, limit) => h.values({ limit }),
    (m, limit) => valuesOf(find(m, "available", limit))
  ),
  "DQueue.peek": read(
    [],
    (h) => h.peek,
    (m) => find(m, "available", 1)[0]?.value
  ),
  "DQueue.isEmpty": read(
    [],
    (h) => h.isEmpty,
    (m) => find(m, "available", 1).length === 0
  ),
  "DQueue.take": write(
    [],
    (h) => h.take,
    (m) => poll(m, 1)[0] ?? waits,
    { runsOnly: "inTransaction", mayWait: true }
  ),
  "DQueue.takeN": write(
    [small],
    (h, count) => h.takeN(count),
    (m, count) => take(m, Math.min(count, capacity), count),
    { runsOnly: "inTransaction", mayWait: true }
  ),
  "DQueue.takeBetween": write(
    [small, oneOf(0, 1, 100)],
    (h, min, more) => h.takeBetween(min, min + more),
    (m, min, more) => take(m, Math.min(min, capacity), min + more),
    {
      runsOnly: "inTransaction",
      mayWait: true
    }
  ),
  "DQueue.poll": write(
    [],
    (h) => h.poll,
    (m) => poll(m, 1)[0],
    { runsOnly: "inTransaction" }
  ),
  "DQueue.pollUpTo": write([small], (h, max) => h.pollUpTo(max), poll, { runsOnly: "inTransaction" }),
  "DQueue.clear": write(
    [],
    (h) => h.clear,
    (m) => void remove(m, waiting(m.data))
  )
})

/**
 * Only for queues without expiry, because an expired item counts until the cleanup removes it. `size` says so. To leave
 * it out, `size` would have to read all items, or each offer and take would have to maintain an index by expiry.
 */
const sizeRow = {
  "DQueue.size": read(
    [],
    (h) => h.size,
    ({ data }) => waiting(data).length
  )
}

const revive = (letters: Array<Item>) => {
  for (const letter of letters) letter.state = "available"
  return letters.length
}

const lastStampTwice = (h: Queue) =>
  Effect.map(h.deadLetters(), (letters) => letters.slice(-1).flatMap(({ stamp }) => [stamp, stamp]))

const failureRow = {
  failDeliveries: write(
    [several(value, 8)],
    (h, values) =>
      Effect.forEach(values, (value) => Effect.andThen(h.offer(value), Effect.flip(h.process(Effect.fail)))),
    (m, values) => {
      m.data = values.map((value) => ({ value, priority: 0, state: "dead" }))
      return values
    },
    { runsOnly: "inSetup" }
  )
}

const maxDeliveries = 3

/** A priority queue also backs off, because there an item that is due has its old position. */
const withBackoff = { maxDeliveries, redeliverAfter: (deliveries: number) => (deliveries === 1 ? 0 : 5) }

type Outcome = "fails" | "isInterrupted" | "succeeds"

/** A fourth interruption would delay its item. */
const outcomes: Array<Outcome> = ["fails", "fails", "fails", "fails", "isInterrupted", "isInterrupted", "succeeds"]

const leases = plain((dice) =>
  dice
    .shuffle(outcomes)
    .slice(dice.below(4))
    .map((outcome) => [outcome, dice.pick(["process", "takeLeased"] as const)] as const)
)

/** Leases the next item. Returns its value and the number of its delivery. */
const deliver = Effect.fnUntraced(function* (h: Queue, outcome: Outcome, how: "process" | "takeLeased") {
  const seen = yield* Deferred.make<readonly [Value, number]>()
  const handle = ({ deliveries, value }: DQueue.Delivery<Value>) =>
    Effect.andThen(
      Deferred.succeed(seen, [value, deliveries]),
      { fails: Effect.fail(outcome), isInterrupted: Effect.never, succeeds: Effect.void }[outcome]
    )
  const lease: Work =
    how === "process"
      ? h.process((_, delivery) => handle(delivery))
      : Effect.scoped(Effect.flatMap(h.takeLeased, (item) => Effect.andThen(handle(item), item.done)))
  if (outcome === "isInterrupted") yield* Effect.raceFirst(lease, Effect.delay(Deferred.await(seen), 1))
  else yield* outcome === "fails" ? Effect.flip(lease) : lease
  return yield* Effect.delay(Deferred.await(seen), 50)
})

/**
 * A lease takes two commits, which the model can follow only in the setup. The calls after that show whether each item
 * has kept its position and its share of the capacity.
 */
const leaseRow = (options: Argument<Offer>) => {
  const item = pair(value, options)
  return {
    endLeases: write(
      // At most two items leave, so each lease finds one.
      [{ ...several(item), draw: (dice: Dice) => dice.times(3, 6, () => item.draw(dice)) }, leases],
      (h, items, leases) =>
        Effect.andThen(
          Effect.forEach(items, (item) => h.offer(...item)),
          Effect.forEach(leases, ([outcome, how]) => deliver(h, outcome, how))
        ),
      (m, items, leases) => {
        m.data = items.map(([value, { priority = 0 }]) => ({ value, priority, state: "available" }))
        const failures = new Map<Item, number>()
        return leases.map(([outcome]) => {
          const item = find(m, "available", 1)[0]!
          const deliveries = (failures.get(item) ?? 0) + 1
          if (outcome === "succeeds") remove(m, [item])
          if (outcome === "fails") failures.set(item, deliveries)
          if (failures.get(item) === maxDeliveries) item.state = "dead"
          return [item.value, deliveries]
        })
      },
      { runsOnly: "inSetup" }
    )
  }
}

const undeliveredRows = {
  // The order depends on when each offer has read the clock. A transaction can't list its own offers.
  "DQueue.delayed": read(
    [],
    (h) => Effect.map(h.delayed(), (items) => items.map(({ value }) => toPlain(value)).sort()),
    (m) => valuesOf(find(m, "delayed")).sort(),
    { runsOnly: "alone" }
  ),
  // Each backoff of the setup is over, and the items that their producers have delayed keep their times.
  "DQueue.retryDelayed": write(
    [],
    (h) => h.retryDelayed(),
    () => 0
  ),
  "DQueue.deadLetters": read(
    [],
    (h) => Effect.map(h.deadLetters(), (letters) => letters.map(({ value }) => value)),
    (m) => valuesOf(find(m, "dead"))
  ),
  "DQueue.deadLetters after the first": read(
    [between(1, 2)],
    (h, limit) =>
      Effect.flatMap(h.deadLetters({ limit: 1 }), ([first]) =>
        Effect.map(h.deadLetters({ after: first?.stamp, limit }), (letters) => letters.map(({ value }) => value))
      ),
    (m, limit) => valuesOf(find(m, "dead").slice(1, 1 + limit)),
    { runsOnly: "inTransaction" }
  ),
  "DQueue.removeDeadLetters by stamp": write(
    [],
    (h) => Effect.flatMap(lastStampTwice(h), h.removeDeadLetters),
    (m) => remove(m, find(m, "dead").slice(-1)).length,
    { runsOnly: "inTransaction" }
  ),
  "DQueue.retryDeadLetters by stamp": write(
    [],
    (h) => Effect.flatMap(lastStampTwice(h), h.retryDeadLetters),
    (m) => revive(find(m, "dead").slice(-1)),
    { runsOnly: "inTransaction" }
  ),
  "DQueue.removeDeadLetters": write(
    [between(1, 2)],
    (h, count) => h.removeDeadLetters(count),
    (m, count) => remove(m, find(m, "dead", count)).length
  ),
  "DQueue.retryDeadLetters": write(
    [between(1, 2)],
    (h, count) => h.retryDeadLetters(count),
    (m, count) => revive(find(m, "dead", count))
  )
}

const anyQueue = {
  empty: [],
  staples: ["DQueue.offer", "DQueue.pollUpTo"],
  changes: (h: Queue, options: Changes.Options) => h.changes(options)
}
const noOptions = plain((): Offer => ({}))
const withDelay = plain((dice): Offer => (dice.chance(0.3) ? { delay: dice.pick([-1, 0, dayMillis, dayMillis]) } : {}))
const withPriority = plain((dice): Offer => someOf(dice, { priority: dice.pick([-2, -0.5, 0, 1, 10]) }, 0.8))
const withAll = plain((dice): Offer => ({ ...lifetime.draw(dice), ...withPriority.draw(dice) }))

export const queue = kind<Queue, Items>({
  ...anyQueue,
  declare: ({ name, use, values }) => use(DQueue.make(name, { ...values, maxDeliveries: 1 })),
  rows: { ...offerRows("DQueue", withDelay), ...takeRows(), ...sizeRow, ...failureRow, ...undeliveredRows }
})

export const priorityQueue = kind<Queue, Items>({
  ...anyQueue,
  declare: ({ name, use, values }) => use(DPriorityQueue.make(name, { ...values, ...withBackoff })),
  staples: ["DPriorityQueue.offer", "DQueue.poll"],
  rows: { ...offerRows("DPriorityQueue", withAll), ...takeRows(), ...leaseRow(withPriority), ...undeliveredRows }
})

const reversed: Argument<Offer> = { ...withPriority, pass: ({ priority }) => (priority ? { priority: -priority } : {}) }
const ofHighestFirst = { capacity: 20, strategy: "dropping" } as const

/** Weft gets the negated priorities. The capacity is more than the number of its shards. */
export const highestFirstQueue = kind<Queue, Items>({
  ...priorityQueue,
  declare: ({ name, use, values }) =>
    use(DPriorityQueue.make(name, { ...values, ...ofHighestFirst, ...withBackoff, first: "highest" })),
  staples: ["DPriorityQueue.offerAll", "DQueue.poll"],
  rows: {
    ...offerRows("DPriorityQueue", reversed, ofHighestFirst),
    ...takeRows(ofHighestFirst.capacity),
    ...sizeRow,
    ...leaseRow(reversed),
    ...undeliveredRows
  }
})

export const expiringQueue = kind<Queue, Items>({
  ...anyQueue,
  timeToLive: 100,
  declare: ({ name, use, values }) => use(DQueue.make(name, { ...values, timeToLive: 100 })),
  rows: {
    ...offerRows("DQueue", lifetime),
    ...takeRows(),
    "DQueue.size": read(
      [],
      (h) => h.size,
      (m) => (m.circumstances.mayKeepExpired ? m.observed : find(m, "available").length),
      { runsOnly: "inAudit" }
    )
  }
})

const bounded = (bound: Bound, moreRows = {}) =>
  kind<Queue, Items>({
    ...anyQueue,
    declare: ({ name, use, values }) => use(DQueue.make(name, { ...values, ...bound, maxDeliveries: 1 })),
    rows: { ...offerRows("DQueue", noOptions, bound), ...takeRows(bound.capacity), ...sizeRow, ...moreRows }
  })

export const boundedQueue = bounded({ capacity: 2, strategy: "suspend" })
export const droppingQueue = bounded({ capacity: 5, strategy: "dropping" })
export const slidingQueue = bounded({ capacity: 3, strategy: "sliding" }, { ...failureRow, ...undeliveredRows })
