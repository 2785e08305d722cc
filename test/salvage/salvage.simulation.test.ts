/**
 * Tests `salvage` of a corrupt file store. Whichever block is lost, the sizes, totals and indexes of the salvaged copy
 * must match its entries.
 */
import * as fs from "node:fs"
import { DatabaseSync } from "node:sqlite"
import { assert, it } from "@effect/vitest"
import { Effect, Option, Schema } from "effect"
import * as FileBackend from "@weft/backends/FileBackend"
import { DBytes, DJobs, DList, DMap, DPriorityQueue, DQueue, DSet, Store } from "@weft/domain"
import { isFullScale } from "@weft/domain/testing/scale"
import { StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"
import { salvage } from "../../packages/backends/src/internal/file/maintenance/salvage.ts"
import { memoryDirectory } from "../../packages/backends/test/file/support.ts"

const count = isFullScale ? 200 : 24
const numbers = Array.from({ length: count }, (_, i) => i)
const textOf = (i: number) => `${i}`.padEnd(12, "-")
const texts = numbers.map(textOf)
const value = Schema.String

const User = Schema.Struct({ email: Schema.String, plan: Schema.String })
const withoutIndexes = DMap.make("users", { key: Schema.Int, value: User })
const users = DMap.indexed("users", {
  key: Schema.Int,
  value: User,
  indexes: { email: { fields: ["email"], unique: true } },
  totals: { plan: { fields: ["plan"] } }
})
const set = DSet.make("set", { value })
const list = DList.make("list", { value })
const bytes = DBytes.make("bytes")
const queue = DQueue.make("queue", { value, capacity: 2 * count })
const urgent = DPriorityQueue.make("urgent", { value, first: "highest" })
const jobs = DJobs.make("jobs", { value })
const space = StoreTupleSpace.make("space", { tuple: Schema.Tuple([Schema.String, Schema.String]) })

const fill = Effect.gen(function* () {
  yield* users.setMany(numbers.map((i) => [i, { email: textOf(i), plan: "paid" }]))
  yield* bytes.append(new Uint8Array(20_000).fill(1))
  yield* space.readAll(["task", any])
  for (const [i, text] of texts.entries()) {
    yield* set.add(text, { timeToLive: "1000 days" })
    yield* list.append(text)
    yield* queue.offer(text)
    yield* urgent.offer(text, { priority: i })
    yield* jobs.add(i === 0 ? text.repeat(500) : text, { id: text, delay: i % 2 === 0 ? 0 : "1000 days" })
    yield* space.out(["task", text])
  }
})

/**
 * A consistency check for each collection. Each check first writes, which records a lost Schema again. It then counts
 * the entries in several ways, and all counts must be equal.
 */
const checks: Record<string, Effect.Effect<ReadonlyArray<number>, unknown, Store>> = {
  users: Effect.gen(function* () {
    yield* withoutIndexes.set(-1, { email: "new", plan: "paid" })
    const all = yield* users.values()
    const refused = yield* Effect.filter(all, (user) => Effect.isFailure(users.set(-2, user)))
    const total = yield* users.totals.plan.get("paid")
    return [all.length, yield* users.size, yield* users.by.email.count(), total.count, refused.length]
  }),
  set: Effect.gen(function* () {
    yield* set.add("new")
    return [(yield* set.values()).length, yield* set.size]
  }),
  list: Effect.gen(function* () {
    yield* list.append("new")
    const size = yield* list.size
    const found = yield* Effect.forEach([...numbers, count], (i) => list.get(i))
    return [found.filter(Option.isSome).length, found.findLastIndex(Option.isSome) + 1, size]
  }),
  queue: Effect.gen(function* () {
    yield* queue.offer("new")
    return [yield* queue.size, (yield* queue.pollUpTo(2 * count)).length]
  }),
  urgent: Effect.gen(function* () {
    yield* urgent.offer("new", { priority: 0 })
    return [yield* urgent.size, (yield* urgent.pollUpTo(2 * count)).length]
  }),
  jobs: Effect.gen(function* () {
    yield* jobs.add("new", { id: "new" })
    const { delayed, waiting } = yield* jobs.counts
    const limit = 2 * count
    const listed = [...(yield* jobs.list("waiting", { limit })), ...(yield* jobs.list("delayed", { limit }))]
    const found = yield* Effect.forEach([...texts, "new"], (id) => jobs.get(id))
    return [listed.length, waiting + delayed, found.filter(Option.isSome).length]
  }),
  space: Effect.gen(function* () {
    yield* space.out(["task", "new"])
    return [yield* space.count([any, any]), (yield* space.takeAll(["task", any])).length]
  })
}

const storeIn = (path: string) => Store.layer(FileBackend.layer({ path, pageBytes: 1024 }), { reportInterval: 0 })

const filled = Effect.gen(function* () {
  const file = `${yield* memoryDirectory}/sound`
  yield* Effect.provide(fill, storeIn(file))
  return file
})

const query = (file: string, sql: string) => {
  const db = new DatabaseSync(file)
  const rows = db.prepare(sql).all()
  db.close()
  return rows
}

it.live("sizes, totals and indexes equal the entries after the loss of any block", () =>
  Effect.gen(function* () {
    const intact = yield* filled
    const shrunk = new Set<string>()
    for (const { rowid } of query(intact, "SELECT rowid FROM blocks")) {
      const [damaged, saved] = [`${intact}.damaged`, `${intact}.${rowid}`]
      fs.copyFileSync(intact, damaged)
      query(damaged, `UPDATE blocks SET sum = sum + 1 WHERE rowid = ${rowid}`)
      const lost = salvage(damaged, saved, ".part").corruptions.join("\n")
      yield* Effect.gen(function* () {
        for (const [name, check] of Object.entries(checks)) {
          const found = yield* Effect.mapError(check, (error) => `${name}: ${String(error)} after ${lost}`)
          assert.strictEqual(new Set(found).size, 1, `${name}: ${found.join()} after ${lost}`)
          if (found[0]! <= count) shrunk.add(name)
        }
        assert.strictEqual(yield* bytes.size, 20_000, lost)
      }).pipe(Effect.provide(storeIn(saved)))
      fs.rmSync(saved)
    }
    assert.sameMembers([...shrunk], Object.keys(checks))
  }).pipe(Effect.scoped)
)

it.live("a truncated file is salvaged like one whose end is zeroed", () =>
  Effect.gen(function* () {
    const intact = yield* filled
    const cellsOf = (content: Uint8Array) => {
      fs.writeFileSync(`${intact}.damaged`, content)
      fs.rmSync(`${intact}.saved`, { force: true })
      return salvage(`${intact}.damaged`, `${intact}.saved`, ".part").cells
    }
    for (const missing of [1, 1024, 1500, 4096]) {
      const short = fs.readFileSync(intact).subarray(0, -missing)
      assert.isAbove(cellsOf(short), count)
      assert.strictEqual(cellsOf(short), cellsOf(Buffer.concat([short, Buffer.alloc(missing)])))
    }
  }).pipe(Effect.scoped)
)
