/**
 * Tests `DQueue` and `DPriorityQueue`, the queues of a store. Random operations run on them and on a plain array, and
 * must give the same results. Operations that would wait are left out.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as DPriorityQueue from "../../../../src/data/collections/queue/DPriorityQueue.ts"
import * as DQueue from "../../../../src/data/collections/queue/DQueue.ts"
import type { Store } from "../../../../src/stm/store/Store.ts"
import type * as Prng from "../../../../testing/Prng.ts"
import type { Step, Subject } from "./Subject.ts"
import { ofKind } from "../../schemas/schemaKinds.ts"

interface Entry {
  readonly value: number
  readonly due: number | undefined
  readonly expiry: number | undefined
  readonly position: number
  readonly priority: number
}
interface Model {
  entries: Array<Entry>
  nextPosition: number
  readonly first: Options["first"]
}
type Queue = DPriorityQueue.DPriorityQueue<number, Store>
interface Options {
  readonly capacity?: number
  readonly strategy?: "dropping" | "sliding"
  /** Makes it a priority queue. */
  readonly first?: "lowest" | "highest"
}

const isExpired = ({ expiry }: Entry, now: number): boolean => expiry !== undefined && expiry <= now

/**
 * Returns the items that can be taken, in order. Delayed items that are due come first, sorted by their time. The
 * others follow in the order of their offers. In a priority queue, all are sorted by priority.
 */
const takeableItems = (m: Model, now: number): Array<Entry> => {
  if (m.first !== undefined) {
    const sign = m.first === "lowest" ? 1 : -1
    const available = m.entries.filter((e) => e.due === undefined || e.due <= now)
    return available.sort((a, b) => sign * (a.priority - b.priority) || a.position - b.position)
  }
  const due = m.entries.filter((e) => e.due !== undefined && e.due <= now)
  due.sort((a, b) => a.due! - b.due! || a.position - b.position)
  return [...due, ...m.entries.filter((e) => e.due === undefined).sort((a, b) => a.position - b.position)]
}

const removeEntries = (m: Model, removed: ReadonlyArray<Entry>): void => {
  m.entries = m.entries.filter((e) => !removed.includes(e))
}

/** Returns the first items that have not expired. Removes expired ones that it meets, as a take does. */
const firstTakeable = (m: Model, max: number, now: number): Array<Entry> => {
  for (;;) {
    const found = takeableItems(m, now).slice(0, max)
    const expired = found.filter((e) => isExpired(e, now))
    if (expired.length === 0) return found
    removeEntries(m, expired)
  }
}

const take = (m: Model, max: number, now: number): Array<number> => {
  const found = firstTakeable(m, max, now)
  removeEntries(m, found)
  return found.map((e) => e.value)
}

const visibleValues = (m: Model, now: number): Array<number> =>
  takeableItems(m, now)
    .filter((e) => !isExpired(e, now))
    .map((e) => e.value)

const append = (
  m: Model,
  values: ReadonlyArray<number>,
  due: number | undefined,
  expiry: number | undefined,
  priority: number
): void => {
  for (const value of values) m.entries.push({ value, due, expiry, position: m.nextPosition++, priority })
}

/** Adds items if there is room. Returns how many were accepted. */
const offer = (
  m: Model,
  options: Options,
  strategy: string | undefined,
  values: ReadonlyArray<number>,
  now: number,
  delay: number | undefined,
  timeToLive: number | undefined,
  priority = 0
): number => {
  const capacity = options.capacity ?? Infinity
  let room = Math.max(0, capacity - m.entries.length)
  let first = 0
  if (room < values.length && strategy === "sliding") {
    first = Math.max(0, values.length - capacity)
    const missing = values.length - first - room
    const displaced = firstTakeable(m, missing, now)
    const rest = m.entries
      .filter((e) => !displaced.includes(e) && e.due !== undefined)
      .sort((a, b) => a.due! - b.due! || a.position - b.position)
    removeEntries(m, [...displaced, ...rest].slice(0, missing))
    room = capacity - m.entries.length
  }
  const accepted = values.slice(first, first + room)
  append(
    m,
    accepted,
    delay === undefined || delay <= 0 ? undefined : now + delay,
    timeToLive === undefined ? undefined : now + timeToLive,
    priority
  )
  return first + accepted.length
}

const drawStep = (queue: Queue, options: Options, m: Model, random: Prng.Prng): Step<Model> => {
  const { capacity = Infinity, strategy } = options
  const v = random.below(1000)
  const delay = random.chance(0.25) ? random.pick([-1, 0, Infinity, random.between(1, 30)]) : undefined
  // The store removes expired items at some time after their expiry time. In a bounded queue that would change the
  // results.
  const timeToLive = capacity === Infinity && random.chance(0.25) ? random.between(0, 30) : undefined
  const priority = m.first === undefined ? 0 : random.between(-1, 2)
  const offerOptions = {
    ...(delay === undefined ? {} : { delay }),
    ...(timeToLive === undefined ? {} : { timeToLive }),
    ...(priority === 0 ? {} : { priority })
  }
  const wouldWait = strategy === undefined && m.entries.length >= capacity
  const count = random.below(4)
  const draw = random.below(12)
  if (draw <= 2 && !wouldWait) {
    return {
      text: `offer(${v}, ${JSON.stringify(offerOptions)})`,
      effect: queue.offer(v, offerOptions),
      model: (m, now) => offer(m, options, strategy, [v], now, delay, timeToLive, priority) === 1
    }
  }
  if (draw === 3 || draw <= 2) {
    return {
      text: `offerIfRoom(${v})`,
      effect: queue.offerIfRoom(v),
      model: (m, now) => offer(m, options, "dropping", [v], now, undefined, undefined) === 1
    }
  }
  if (draw === 4 && !(strategy === undefined && m.entries.length + count > capacity)) {
    const values = Array.from({ length: count }, (_, i) => v + i)
    return {
      text: `offerAll(${JSON.stringify(values)})`,
      effect: queue.offerAll(values, offerOptions),
      model: (m, now) => values.slice(offer(m, options, strategy, values, now, delay, timeToLive, priority))
    }
  }
  return drawTakeStep(queue, m, random, draw, count)
}

const drawTakeStep = (queue: Queue, m: Model, random: Prng.Prng, draw: number, count: number): Step<Model> => {
  switch (draw) {
    case 4:
    case 5:
    case 6:
      return { text: "poll", effect: queue.poll, model: (m, now) => Option.fromUndefinedOr(take(m, 1, now)[0]) }
    case 7:
      return { text: `pollUpTo(${count})`, effect: queue.pollUpTo(count), model: (m, now) => take(m, count, now) }
    case 8:
      return { text: "peek", effect: queue.peek, model: (m, now) => Option.fromUndefinedOr(visibleValues(m, now)[0]) }
    case 9:
      return m.entries.some((e) => e.expiry !== undefined)
        ? { text: "isEmpty", effect: queue.isEmpty, model: (m, now) => visibleValues(m, now).length === 0 }
        : { text: "size", effect: queue.size, model: (m) => m.entries.length }
    case 10:
      return random.chance(0.15)
        ? { text: "clear", effect: queue.clear, model: (m) => void (m.entries = []) }
        : {
            text: `values(${count + 1})`,
            effect: queue.values({ limit: count + 1 }),
            model: (m, now) => visibleValues(m, now).slice(0, count + 1)
          }
    default:
      // Only the items that are certainly there. Delayed and expiring ones may be missing.
      return m.entries.some((e) => e.due === undefined && e.expiry === undefined)
        ? { text: "take", effect: queue.take, model: (m, now) => take(m, 1, now)[0] }
        : { text: "isEmpty", effect: queue.isEmpty, model: (m, now) => visibleValues(m, now).length === 0 }
  }
}

/** Makes a queue with these options. */
export const queueSubject = (name: string, options: Options): Subject<Queue, Model> => ({
  name: options.first === undefined ? `DQueue ${name}` : `DPriorityQueue ${name}`,
  make: () => {
    const { capacity, first, strategy } = options
    if (first === undefined) return DQueue.make(`queue-${name}`, { value: ofKind(Schema.Number), capacity, strategy })
    return DPriorityQueue.make(`queue-${name}`, { value: ofKind(Schema.Number), capacity, first })
  },
  model: () => ({ entries: [], nextPosition: 0, first: options.first }),
  step: (queue, model, random) => drawStep(queue, options, model, random),
  readEverything: (queue) => ({
    text: "everything",
    effect: Effect.all([
      queue.values(),
      options.capacity === undefined ? Effect.succeed(0) : queue.size,
      queue.isEmpty,
      queue.isFull
    ]),
    model: (m, now) => [
      visibleValues(m, now),
      options.capacity === undefined ? 0 : m.entries.length,
      visibleValues(m, now).length === 0,
      m.entries.length >= (options.capacity ?? Infinity)
    ]
  })
})
