/** All subjects, and those that have no keys: single values, sequences and jobs. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { DBytes, DCounter, DDoc, DJobs, DList, DPriorityQueue, DQueue, DRef, DTopic, Tx } from "../../../src/index.ts"
import * as Keyed from "./keyedSubjects.ts"
import { drawLifetime, maxCopies, numbers, type Subject, type Run, step, type Write } from "./Subject.ts"

const value = Schema.Int

const ref = DRef.make("ref", { value, initial: -1 })

const refSubject: Subject<{ value: number; expiry: number }> = {
  name: ref.name,
  empty: { value: -1, expiry: Infinity },
  fill: () => step("set(0)", ref.set(0), (m) => (m.value = 0)),
  reads: () => [step("get", ref.get, (m, now) => (m.expiry > now ? m.value : -1))],
  writes: (random) => {
    const [n, { expiry, periods, timeToLive }] = [random.below(100), drawLifetime(random)]
    return [
      step(`set(${n})`, ref.set(n), (m) => Object.assign(m, { value: n, expiry: Infinity })),
      step(`set(${n}) for ${periods}`, ref.set(n, { timeToLive }), (m, now) =>
        Object.assign(m, { value: n, expiry: expiry(now) })
      ),
      step("reset", ref.reset, (m) => (m.value = -1))
    ]
  }
}

const counter = DCounter.make("counter")

export const counterSubject: Subject<{ n: number }> = {
  name: counter.name,
  empty: { n: 0 },
  fill: () => step("increment", counter.increment, (m) => m.n++),
  reads: () => [step("get", counter.get, (m) => m.n)],
  writes: (random) => {
    const n = random.between(1, 99)
    return [
      step(`add(${n})`, counter.add(n), (m) => (m.n += n)),
      step(`addAndGet(${n})`, counter.addAndGet(n), (m) => (m.n += n)),
      step(`set(${n})`, counter.set(n), (m) => (m.n = n))
    ]
  }
}

const Doc = Schema.Struct({ n: value, by: Schema.Record(Schema.String, value) })
const doc = DDoc.make("doc", { value: Doc, initial: { n: 0, by: {} } })

const docSubject: Subject<{ n: number; by: Record<string, number> }> = {
  name: doc.name,
  empty: { n: 0, by: {} },
  fill: () => step("n.set(1)", doc.at("n").set(1), (m) => (m.n = 1)),
  reads: () => [step("get", doc.get, (m) => m), step("by.get", doc.at("by").get, (m) => m.by)],
  writes: (random) => {
    const [key, n] = [random.pick(["a", "b", "c"]), random.below(100)]
    return [
      step(`by.${key}.set(${n})`, doc.at("by").at(key).set(n), (m) => (m.by[key] = n)),
      step(`set(${key}, ${n})`, doc.set({ n, by: { [key]: n } }), (m) => Object.assign(m, { n, by: { [key]: n } }))
    ]
  }
}

type Items = Array<number>

const bytes = DBytes.make("bytes")

const bytesSubject: Subject<Items> = {
  name: bytes.name,
  empty: [],
  fill: () => step("fill", bytes.append(Uint8Array.from(numbers(20))), (m) => m.push(...numbers(20))),
  reads: () => [
    step(
      "read",
      Effect.map(bytes.read(), (all) => [...all]),
      (m) => m
    ),
    step("size", bytes.size, (m) => m.length)
  ],
  writes: (random) => {
    const n = random.below(30)
    return [
      step(`append(${n})`, bytes.append(Uint8Array.of(n, n)), (m) => m.push(n, n)),
      step(`resize(${n})`, bytes.resize(n), (m) => m.splice(0, Infinity, ...numbers(n).map((i) => m[i] ?? 0)))
    ]
  }
}

const list = DList.make("list", { value })

const listSubject: Subject<Items> = {
  name: list.name,
  empty: [],
  fill: () => step("fill", list.appendAll(numbers(20)), (m) => m.push(...numbers(20))),
  reads: (random) => {
    const i = random.between(-8, 8)
    return [
      step(`get(${i})`, list.get(i), (m) => Option.fromUndefinedOr(m.at(i))),
      step(`values(from ${i})`, list.values({ from: i }), (m) => m.slice(i)),
      step("size", list.size, (m) => m.length)
    ]
  },
  writes: (random) => {
    const [i, n] = [random.below(8), random.below(100)]
    return [
      step(`appendAll(${n}, ${i})`, list.appendAll([n, i]), (m) => m.push(n, i)),
      step(`prepend(${n})`, list.prepend(n), (m) => m.unshift(n)),
      step(`remove(${i})`, list.remove(i), (m) => m.splice(i, 1)),
      step("removeLast", list.removeLast, (m) => m.pop()),
      ...(random.chance(0.2) ? [step<Items>("clear", list.clear, (m) => m.splice(0))] : [])
    ]
  }
}

/** `leaving`: how many items are gone, and still count for `size` until their take has ended. */
interface QueueModel {
  readonly items: Items
  leaving: number
}

/** Items are sorted by `rankOf`, and then by the order of their offers. */
const queueSubject = (queue: DQueue.DQueue<number>, offer: (n: number) => Run, rankOf: (n: number) => number) => {
  const offerAll = (items: Items) =>
    step<QueueModel>(`offer(${items.join()})`, Tx.transact(Effect.forEach(items, offer)), (m) => {
      m.items.push(...items)
      m.items.sort((a, b) => rankOf(a) - rankOf(b))
    })
  const taking = (text: string, effect: Run, count: number): Write<QueueModel> => ({
    ...step(text, effect, (m) => m.items.splice(0, count)),
    halfway: (m) => void (m.leaving = m.items.splice(0, count).length)
  })
  const subject: Subject<QueueModel> = {
    name: queue.name,
    empty: { items: [], leaving: 0 },
    fill: () => offerAll(numbers(20)),
    reads: (random) => {
      const limit = random.between(1, 12)
      return [
        step("peek", queue.peek, (m) => Option.fromUndefinedOr(m.items[0])),
        step(`values(${limit})`, queue.values({ limit }), (m) => m.items.slice(0, limit)),
        step("size", queue.size, (m) => m.items.length + m.leaving)
      ]
    },
    writes: (random, { items }) => {
      const n = random.below(100)
      return [
        offerAll(numbers(6).map((i) => n + i)),
        step(`offer(${n})`, offer(n), offerAll([n]).model),
        taking("pollUpTo(3)", queue.pollUpTo(3), 3),
        ...(items.length >= maxCopies ? [taking("take", queue.take, 1)] : []),
        ...(random.chance(0.2) ? [step<QueueModel>("clear", queue.clear, (m) => m.items.splice(0))] : [])
      ]
    }
  }
  return subject
}

const queue = DQueue.make("queue", { value })
const priorityQueue = DPriorityQueue.make("priority queue", { value, first: "lowest" })
const priorityOf = (n: number) => n % 3

const topic = DTopic.make("topic", { value, timeToLive: Infinity })

const topicSubject: Subject<Items> = {
  name: topic.name,
  empty: [],
  fill: () => step("fill", topic.publishAll(numbers(20)), (m) => m.push(...numbers(20))),
  reads: () => [step("values", topic.values({ limit: 10_000 }), (m) => m)],
  writes: (random) => {
    const [n, last] = [random.below(100), random.between(1, 20)]
    return [
      step(`publish(${n})`, topic.publish(n), (m) => m.push(n)),
      step(`publishAll(${n}, ${last})`, topic.publishAll([n, last]), (m) => m.push(n, last)),
      step(`trim(last ${last})`, topic.trim({ last }), (m) => m.splice(0, m.length - last))
    ]
  }
}

const jobs = DJobs.make("jobs", { value, keepCancelled: Infinity })

type JobsModel = Map<string, "waiting" | "cancelled">

const addJob = (id: string) => step<JobsModel>(`add(${id})`, jobs.add(1, { id }), (m) => m.set(id, "waiting"))

const jobsSubject: Subject<JobsModel> = {
  name: jobs.name,
  empty: new Map(),
  fill: () => addJob("0"),
  reads: (random) => {
    const id = `${random.below(6)}`
    const idsOf = (m: JobsModel, state: string) => [...m.keys()].filter((each) => m.get(each) === state).sort()
    return [
      step(
        "counts",
        Effect.map(jobs.counts, ({ cancelled, waiting }) => [waiting, cancelled]),
        (m) => [idsOf(m, "waiting").length, idsOf(m, "cancelled").length]
      ),
      step(
        "list(waiting)",
        Effect.map(jobs.list("waiting"), (found) => found.map((job) => job.id).sort()),
        (m) => idsOf(m, "waiting")
      ),
      step(
        `get(${id})`,
        Effect.map(
          jobs.get(id),
          Option.map(({ state }) => state)
        ),
        (m) => Option.fromUndefinedOr(m.get(id))
      )
    ]
  },
  writes: (random) => {
    const id = `${random.below(6)}`
    return [
      addJob(id),
      addJob(id),
      step(`cancel(${id})`, jobs.cancel(id), (m) => m.has(id) && m.set(id, "cancelled")),
      step(`remove(${id})`, jobs.remove(id), (m) => m.delete(id))
    ]
  }
}

/** One subject for each kind of collection. */
export const subjects: ReadonlyArray<Subject> = [
  Keyed.plainMap,
  Keyed.expiringMap,
  Keyed.indexedMap,
  Keyed.mapWithTotals,
  Keyed.mapWithIndexBehind,
  Keyed.setSubject,
  Keyed.countersSubject,
  refSubject,
  counterSubject,
  docSubject,
  bytesSubject,
  listSubject,
  queueSubject(queue, queue.offer, () => 0),
  queueSubject(priorityQueue, (n) => priorityQueue.offer(n, { priority: priorityOf(n) }), priorityOf),
  topicSubject,
  jobsSubject
]
