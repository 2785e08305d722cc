/**
 * The data in a recording (a fixture for the tests of backward compatibility): every kind of collection. Later versions
 * check earlier recordings with this file. So keep the names, the Schemas and the values, and check what you add only
 * in recordings of the version that began to record it, or later.
 */
import { strict as assert } from "node:assert"
import { Effect, Option, References, Schema } from "effect"
import {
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
  Tx
} from "@weft/domain"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { any } from "@weft/tuplespace/TupleSpace"

const { Int, String: Text } = Schema
/** Nothing in a recording may expire, or become due. */
const century = "36500 days"

const User = Schema.Struct({ email: Text, born: Schema.Date, tags: Schema.Array(Text), note: Schema.optionalKey(Text) })
const ada = { email: "ada@example.org", born: new Date(-4_861_728_000_000), tags: ["é", "𝒲"] }

const ref = DRef.make("ref", { value: Schema.BigInt, initial: 0n })
const counter = DCounter.make("counter")
const counters = DCounter.byKey("counters", { key: Text })
const map = DMap.make("map", { key: Schema.Tuple([Text, Int]), value: Schema.Finite, timeToLive: century })
const users = DMap.indexed("users", {
  key: Text,
  value: User,
  indexes: { email: { key: Text, of: ({ email }) => [email], unique: true } }
})
const set = DSet.make("set", { value: Int })
const list = DList.make("list", { value: Text })
const doc = DDoc.make("doc", { value: Schema.Record(Text, Schema.Struct({ size: Int })), initial: {} })
const bytes = DBytes.make("bytes")
const queue = DQueue.make("queue", { value: Text })
const ranked = DPriorityQueue.make("ranked", { value: Text })
const topic = DTopic.make("topic", { value: Text, timeToLive: century })
const jobs = DJobs.make("jobs", { value: Text, result: Int })
const tuples = StoreTupleSpace.make("tuples", { tuple: Schema.Tuple([Text, Int]) })

export const collections = [ref, counter, counters, map, users, set, list, doc, bytes, queue, ranked, topic, jobs]

const fillJobs = Effect.gen(function* () {
  yield* jobs.add("dead", { id: "dead", name: "Welcome", maxAttempts: 1 })
  yield* Effect.exit(jobs.process(() => Effect.fail("no such address")))
  yield* jobs.add("delayed", { delay: century })
  yield* Tx.transact(Effect.flatMap(jobs.add("child"), (id) => jobs.add("parent", { children: [jobs.ref(id)] })))
  yield* jobs.repeat("schedule", "1 day", "scheduled", { start: "2200-01-01T00:00Z" })
}).pipe(Effect.provideService(References.MinimumLogLevel, "Error"))

/** Writes to an empty store. */
export const fill = Effect.gen(function* () {
  yield* ref.set(2n ** 70n)
  yield* counter.add(-7)
  yield* counters.add("expiring", 3, { timeToLive: century })
  yield* counters.add("lasting", -4)
  yield* map.set(["a", -1], 0.5)
  yield* users.set("ada", ada)
  yield* set.addMany([3, -2, 1])
  yield* set.remove(1)
  yield* list.appendAll(["b", "c"])
  yield* list.prepend("a")
  yield* doc.set({ font: { size: 12 } })
  yield* bytes.write(2, Uint8Array.of(255))
  yield* queue.offerAll(["first", "second"])
  yield* ranked.offer("late", { priority: 2 })
  yield* ranked.offer("early", { priority: 1 })
  const reader = yield* topic.subscribe("reader")
  yield* topic.publishAll(["read", "unread"])
  yield* reader.process(() => Effect.void)
  yield* fillJobs
  yield* tuples.out(["task", 12])
})

const has = <A, E, R>(actual: Effect.Effect<A, E, R>, expected: NoInfer<A>) =>
  Effect.map(actual, (value) => assert.deepEqual(value, expected))

const checkJobs = Effect.gen(function* () {
  const { blocked, dead, waiting } = yield* jobs.counts
  assert.deepEqual({ blocked, dead, waiting }, { blocked: 1, dead: 1, waiting: 1 })
  assert.ok((yield* jobs.list("delayed")).some(({ value }) => Option.contains(value, "delayed")))
  assert.deepEqual(
    (yield* jobs.list({ state: "dead", name: "Welcome" })).map(({ id }) => id),
    ["dead"]
  )
  assert.match(JSON.stringify(yield* jobs.failures("dead")), /no such address/)
  assert.equal((yield* jobs.schedules()).length, 1)
  yield* has(
    jobs.process((value) => Effect.succeed(value.length)),
    "child".length
  )
  yield* has(
    jobs.process((value) => Effect.succeed(value.length)),
    "parent".length
  )
})

/** Fails unless the collections have what `fill` wrote, and accept new writes. */
export const checkCollections = Effect.gen(function* () {
  yield* has(ref.get, 2n ** 70n)
  yield* has(counter.addAndGet(1), -6)
  yield* has(counters.addAndGet("expiring", 1), 4)
  yield* has(counters.entries(), [
    ["expiring", 4],
    ["lasting", -4]
  ])
  yield* has(map.entries(), [[["a", -1], 0.5]])
  yield* has(users.get("ada"), Option.some(ada))
  assert.equal((yield* Effect.flip(users.set("eve", ada))).reason._tag, "NotUnique")
  yield* has(set.values(), [-2, 3])
  yield* has(Effect.andThen(list.append("d"), list.values()), ["a", "b", "c", "d"])
  yield* has(doc.get, { font: { size: 12 } })
  assert.deepEqual([...(yield* bytes.read())], [0, 0, 255])
  yield* has(Effect.andThen(queue.offer("third"), Effect.replicateEffect(queue.take, 3)), ["first", "second", "third"])
  yield* has(ranked.take, "early")
  yield* has(
    (yield* topic.subscribe("reader")).process(({ value }) => Effect.succeed(value)),
    "unread"
  )
  yield* checkJobs
})

/** The same for the tuple space, which an export leaves out. */
export const checkTuples = has(tuples.take(["task", any]), ["task", 12])
