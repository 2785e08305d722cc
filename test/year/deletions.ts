/**
 * For each kind of collection, index and total: how an application stores a text as a key and as a value, and deletes it
 * again. All names of these collections begin with `deletedPrefix`.
 */
import { Effect, Layer, Schema } from "effect"
import { Workflow } from "effect/workflow"
import {
  Coordination,
  DBytes,
  DCounter,
  DDoc,
  DJobs,
  DList,
  DMap,
  DPriorityQueue,
  DQueue,
  DRef,
  DSet,
  DTopic,
  Lock,
  Migrations,
  type Store
} from "@weft/domain"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"

export const deletedPrefix = "deleted/"

type Steps = ReadonlyArray<Effect.Effect<unknown, unknown, Store>>

const [key, value] = [Schema.String, Schema.String]
const briefly = { timeToLive: "1 hour" } as const
const same = { key, of: (text: string) => [text] }
const indexes = { plain: same, unique: { ...same, unique: true } }
const totals = { length: { ...same, sum: (text: string) => text.length } }

/** A map with indexes and a total, and the same map in a release that has neither. */
const releases = (name: string) => ({
  map: DMap.indexed(name, { key, value, indexes, totals }),
  old: DMap.make(name, { key, value })
})

/** Only a process that declares an index can bring it up to date, and does so when it reads that index. */
const readAll = ({ by, totals }: ReturnType<typeof releases>["map"]) =>
  Effect.all([by.plain.get(""), by.unique.get(""), totals.length.get(""), Effect.sleep("1 second")])

/** Sets an entry with all its index cells, and then changes the map. */
const inMap = (change: (maps: ReturnType<typeof releases>, text: string) => Steps) => (name: string, text: string) => {
  const maps = releases(name)
  return [maps.map.set(text, text), ...change(maps, text)]
}

/** Lets an old release give an entry the unique key of another one, and then changes the map. */
const asDuplicate = (change: Parameters<typeof inMap>[0]) => (name: string, text: string) => {
  const maps = releases(name)
  return [maps.map.set("owner", "same"), maps.old.set(text, "same"), readAll(maps.map), ...change(maps, text)]
}

const jobsOf = (name: string) => DJobs.make(name, { value, result: value, error: value, keepCompleted: "1 hour" })

const Signup = Workflow.make("Signup", { payload: { text: key }, success: value, idempotencyKey: ({ text }) => text })

const steps: Record<string, (name: string, text: string) => Steps> = {
  "map, removed": inMap(({ map }, text) => [map.remove(text)]),
  "map, removed by its index": inMap(({ map }, text) => [map.by.plain.removeRange({ equals: text })]),
  "map, cleared": inMap(({ map }, text) => [map.set(text, "other"), map.clear]),
  "map, dropped": (name, text) => {
    const { map } = releases(`${name} ${text.replace(/\D/g, "")}`)
    return [map.set(text, text), map.set(text, "other"), Migrations.drop(map)]
  },
  "map, overwritten": (name, text) => [text, "other"].map((each) => releases(name).map.set("key", each)),
  "map, removed by an old release": inMap(({ old }, text) => [old.remove(text)]),
  "map, cleared by an old release": inMap(({ old }) => [old.clear]),
  "map, expired in an old release": inMap(({ old }, text) => [old.set(text, text, briefly)]),
  "map, changed and removed by an old release": inMap(({ old }, text) => [old.set(text, "other"), old.remove(text)]),
  "map, changed by an old release, and removed": inMap(({ map, old }, text) => [
    old.set(text, "other"),
    map.remove(text),
    readAll(map)
  ]),
  "map, added by an old release, and removed": (name, text) => {
    const { map, old } = releases(name)
    return [map.size, old.set(text, text), map.remove(text), readAll(map)]
  },
  "map, a duplicate, removed": asDuplicate(({ map }, text) => [map.remove(text)]),
  "map, a duplicate, changed and removed": asDuplicate(({ map }, text) => [map.set(text, text), map.remove(text)]),
  "map, a duplicate, removed by an old release": asDuplicate(({ old }, text) => [old.remove(text)]),
  "map, removed after its index was rebuilt": inMap(({ old }, text) => {
    const next = DMap.indexed(old.name, { key, value, indexes: { plain: { ...same, version: 2 } } })
    return [next.by.plain.get(text), next.remove(text)]
  }),
  "map, expired": (name, text) => [DMap.indexed(name, { key, value, indexes }).set(text, text, briefly)],
  set: (name, text) => [DSet.make(name, { value }).add(text), DSet.make(name, { value }).remove(text)],
  ref: (name, text) => {
    const ref = DRef.make(name, { value, initial: "" })
    return [ref.set(text), ref.reset]
  },
  list: (name, text) => [DList.make(name, { value }).append(text), DList.make(name, { value }).removeFirst],
  bytes: (name, text) => [DBytes.make(name).write(0, Buffer.from(text)), DBytes.make(name).resize(0)],
  doc: (name, text) => {
    const doc = DDoc.make(name, { value: Schema.Struct({ all: Schema.Record(key, value) }), initial: { all: {} } })
    return [doc.at("all").at(text).set(text), doc.set({ all: {} })]
  },
  counters: (name, text) => {
    const counters = DCounter.byKey(name, { key })
    return [counters.add(text, 1), counters.reset(text), counters.add(`${text} too`, 1, briefly)]
  },
  queue: (name, text) => {
    const queue = DQueue.make(name, { value })
    return [queue.offerAll([text, text]), queue.take, queue.process(() => Effect.void)]
  },
  priorities: (name, text) => [
    DPriorityQueue.make(name, { value }).offer(text),
    DPriorityQueue.make(name, { value }).take
  ],
  topic: (name, text) => {
    const topic = DTopic.make(name, { value })
    return [Effect.flatMap(topic.subscribe(text), ({ remove }) => Effect.andThen(topic.publish(text), remove))]
  },
  tuples: (name, text) => {
    const space = StoreTupleSpace.make(name, { tuple: Schema.Tuple([key, value]) })
    return [Effect.all([space.take([text, text]), Effect.delay(space.out([text, text]), 50)], { concurrency: 2 })]
  },
  "job, completed": (name, text) => {
    const jobs = jobsOf(name)
    const group = { key: text, concurrency: 1, rateLimit: { max: 5, per: "1 minute" } } as const
    return [
      jobs.add(text, { id: text, group, uniqueFor: "1 hour" }),
      jobs.process((_, job) => Effect.as(job.progress(text), text))
    ]
  },
  "job, dead and removed": (name, text) => {
    const jobs = jobsOf(name)
    return [
      jobs.add(text, { id: text, maxAttempts: 1 }),
      Effect.ignore(jobs.process(() => Effect.fail(text))),
      jobs.remove(text)
    ]
  },
  "job, cancelled in a group that was held": (name, text) => {
    const jobs = jobsOf(name)
    const work = jobs.worker(() => Effect.succeed(""))
    return [
      jobs.group(text).hold("1 hour"),
      jobs.add(text, { id: text, group: { key: text } }),
      Effect.timeoutOption(work, 100),
      jobs.cancel(text)
    ]
  },
  workflow: (_, text) => {
    const engine = WeftWorkflow.layer({ keep: "1 hour", grace: 0 })
    const layer = Layer.provideMerge(
      Signup.toLayer((payload) => Effect.succeed(payload.text)),
      engine
    )
    return [Effect.provide(Effect.tap(Signup.execute({ text }), Effect.sleep("1 second")), layer)]
  },
  lock: (name, text) => [
    Effect.replicateEffect(Lock.make(name).write(`/${text}`).withLock(Effect.sleep(5)), 2, { concurrency: 2 })
  ],
  semaphore: (name, text) => [
    Coordination.semaphore(name + text, { permits: 1 })
      .take()
      .withLock(Effect.sleep(5))
  ]
}

/** Each of these stores a text, and deletes it or lets it expire. */
export const deletions = Object.entries(steps).map(([kind, stepsOf]) => ({
  kind,
  run: (text: string) => Effect.suspend(() => Effect.all(stepsOf(deletedPrefix + kind, text)))
}))
