/** Queues whose takes are parts of transactions. `consumers.ts` has the takes that run alone. */
import { Effect } from "effect"
import { DPriorityQueue, DQueue } from "@weft/domain"
import {
  type Argument,
  between,
  dayMillis,
  type Lifetime,
  lifetime,
  plain,
  several,
  small,
  value
} from "./arguments.ts"
import { type Expiry, kind, type Model, rowsFor, waits } from "./Kind.ts"
import type { Value } from "./schemas.ts"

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
  for (const item of stored(data))
    if (found.length < limit && item.state === state && isAlive(item.value, item.expiry)) found.push(item)
  return found
}

const valuesOf = (items: Array<Item>) => items.map(({ value }) => value)

const remove = (model: Model<Items>, items: Array<Item>) => {
  for (const item of items) model.data[model.data.indexOf(item)] = null
  return valuesOf(items)
}

const poll = (model: Model<Items>, max: number) => remove(model, find(model, "available", max))

const take = (model: Model<Items>, min: number, max: number) => {
  const taken = poll(model, max)
  return taken.length < min ? waits : taken
}

/** Returns the values that the queue refuses. */
const offer = (model: Model<Items>, values: Array<string>, options: Offer, { capacity, strategy }: Bound) => {
  let room = Math.max(0, capacity - stored(model.data).length)
  if (values.length > room && strategy === "suspend") return waits
  if (values.length > room && strategy === "sliding") room += poll(model, values.length - room).length
  const accepted = values.slice(0, room)
  const { delay, priority = 0, timeToLive } = options
  for (const value of accepted)
    model.data.push({
      value,
      priority,
      expiry: model.expiryAfter(timeToLive),
      state: delay === undefined ? "available" : "delayed"
    })

  return values.slice(accepted.length)
}

const offerRows = (
  owner: string,
  options: Argument<Offer>,
  bound: Bound = { capacity: Infinity, strategy: "dropping" }
) => {
  const mayWait = bound.strategy === "suspend"
  return {
    [`${owner}.offer`]: write(
      [value, options],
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
      [several(value, 3), options],
      (h, ...args) => h.offerAll(...args),
      (m, values, options) => offer(m, values, options, bound),
      { mayWait }
    ),
    "DQueue.isFull": read(
      [],
      (h) => h.isFull,
      ({ data }) => stored(data).length >= bound.capacity
    )
  }
}

const takeRows = {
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
    (m, count) => take(m, count, count),
    { runsOnly: "inTransaction", mayWait: true }
  ),
  "DQueue.takeBetween": write([small, between(3, 4)], (h, min, max) => h.takeBetween(min, max), take, {
    runsOnly: "inTransaction",
    mayWait: true
  }),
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
}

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

const undeliveredRows = {
  failDeliveries: write(
    [several(value, 4)],
    (h, values) =>
      Effect.forEach(values, (value) => Effect.andThen(h.offer(value), Effect.flip(h.process(Effect.fail)))),
    (m, values) => {
      m.data = values.map((value) => ({ value, priority: 0, state: "dead" }))
      return values
    },
    { runsOnly: "inSetup" }
  ),
  // The order depends on when each offer has read the clock. A transaction can't list its own offers.
  "DQueue.delayed": read(
    [],
    (h) => Effect.map(h.delayed(), ({ length }) => length),
    (m) => find(m, "delayed").length,
    { runsOnly: "alone" }
  ),
  "DQueue.deadLetters": read(
    [],
    (h) => Effect.map(h.deadLetters(), (letters) => letters.map(({ value }) => value)),
    (m) => valuesOf(find(m, "dead"))
  ),
  "DQueue.removeDeadLetters": write(
    [between(1, 2)],
    (h, count) => h.removeDeadLetters(count),
    (m, count) => remove(m, find(m, "dead", count)).length
  ),
  "DQueue.retryDeadLetters": write(
    [between(1, 2)],
    (h, count) => h.retryDeadLetters(count),
    (m, count) => {
      const letters = find(m, "dead", count)
      for (const letter of letters) letter.state = "available"
      return letters.length
    }
  )
}

const anyQueue = { empty: [], staples: ["DQueue.offer", "DQueue.pollUpTo"], changes: (h: Queue) => h.changes() }
const noOptions = plain((): Offer => ({}))
const withDelay = plain((dice): Offer => (dice.chance(0.2) ? { delay: dayMillis } : {}))
const withPriority = plain((dice): Offer => ({ ...lifetime.draw(dice), priority: dice.below(3) }))

export const queue = kind<Queue, Items>({
  ...anyQueue,
  declare: ({ name, use, values }) => use(DQueue.make(name, { ...values, maxDeliveries: 1 })),
  rows: { ...offerRows("DQueue", withDelay), ...takeRows, ...sizeRow, ...undeliveredRows }
})

export const priorityQueue = kind<Queue, Items>({
  ...anyQueue,
  declare: ({ name, use, values }) => use(DPriorityQueue.make(name, values)),
  staples: ["DPriorityQueue.offer", "DQueue.poll"],
  rows: { ...offerRows("DPriorityQueue", withPriority), ...takeRows }
})

const bounded = (bound: Bound) =>
  kind<Queue, Items>({
    ...anyQueue,
    declare: ({ name, use, values }) => use(DQueue.make(name, { ...values, ...bound })),
    rows: { ...offerRows("DQueue", noOptions, bound), ...takeRows, ...sizeRow }
  })

export const boundedQueue = bounded({ capacity: 4, strategy: "suspend" })
export const droppingQueue = bounded({ capacity: 5, strategy: "dropping" })
export const slidingQueue = bounded({ capacity: 3, strategy: "sliding" })
