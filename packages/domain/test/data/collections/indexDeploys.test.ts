/**
 * What indexes cost after a deploy and in a parallel load, measured in calls of their key function `of`, round trips
 * and range checks. If the source text of `of` has changed, a process compares a sample of the entries with the index,
 * and then all of them in a background "pass". Time is simulated.
 */
import * as Effect from "effect/Effect"
import * as Logger from "effect/Logger"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import * as Migrations from "../../../src/admin/migrate/Migrations.ts"
import type { ReadRequest } from "../../../src/backend/Backend.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import * as Description from "../../../src/data/collections/base/Description.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import { encode } from "../../../src/core/keys/KeyCodec.ts"
import { indexCellsPrefix } from "../../../src/core/commits/Generations.ts"
import { prefixEnd } from "../../../src/core/keys/Key.ts"
import type { Store } from "../../../src/stm/store/Store.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as FarStore from "../../support/FarStore.ts"
import { Sim } from "../../../testing/Sim.ts"
import { until } from "../../support/until.ts"
import { farStore } from "../../stm/verify/support/farStore.ts"

const count = 3_000
const [key, text] = [Schema.Int, Schema.String]
const Before = Schema.Struct({ email: text })
const After = Schema.Struct({ email: text, plan: text })
const migrations = [Migrations.migration(Before, (user) => ({ ...user, plan: "free" }))]
type Of = (user: typeof Before.Type) => ReadonlyArray<string>

let calls = 0
const counted = (key: string) => {
  calls++
  return [key]
}
const original: Of = (user) => counted(user.email)
const minified: Of = (e) => counted(e.email)
const lowerCase: Of = (e) => counted(e.email.toLowerCase())

const indexesOf = (of: Of) => ({ email: { key: text, of, unique: true as const } })
const usersOf = (of: Of) => DMap.indexed("users", { key, value: After, indexes: indexesOf(of) })

const inSim = <E>(test: Effect.Effect<void, E, any>) =>
  new Sim({ seed: 1 }).run(Effect.orDie(Effect.scoped(test)) as Effect.Effect<void>)

/** Migrates a map. Returns a function that starts a release, writes once, lives for a while, and counts its calls of `of`. */
const deployed = Effect.gen(function* () {
  const far = FarStore.remote(MemoryBackend.make())
  const { run } = yield* FarStore.openProcess(far)
  const entries = Array.from({ length: count }, (_, i) => [i, { email: i === 2_900 ? "Ada" : `${i}` }] as const)
  yield* run(DMap.indexed("users", { key, value: Before, indexes: indexesOf(original) }).setMany(entries))
  yield* run(Migrations.migrate(DMap.indexed("users", { key, value: After, indexes: indexesOf(original), migrations })))
  return Effect.fnUntraced(function* (of: Of, isEnough: () => boolean = () => false) {
    const { run } = yield* FarStore.openProcess(far)
    calls = 0
    const write = yield* Effect.exit(run(usersOf(of).set(1, { email: "1", plan: "paid" })))
    const waitedFor = calls
    for (let millis = 0; millis < 1_000 && !isEnough(); millis++) yield* Effect.sleep(1)
    return { write: write._tag, waitedFor, inBackground: calls - waitedFor }
  }, Effect.scoped)
})

it("no write waits for a pass after a migration was deleted or `of` was minified, and one pass is enough", () =>
  inSim(
    Effect.gen(function* () {
      const start = yield* deployed
      const step4 = yield* start(original)
      expect([step4.waitedFor < 200, step4.inBackground]).toEqual([true, 0])
      // These processes end in the middle of their pass, and each resumes where the last one stopped.
      const shortLife = start(minified, () => calls > 2_800)
      const first = yield* shortLife
      expect([first.write, first.waitedFor < 800, first.inBackground < count]).toEqual(["Success", true, true])
      yield* until(shortLife, ({ inBackground }) => inBackground === 0, { maxPauses: 8 })
      for (const each of [minified, original]) expect(yield* start(each)).toEqual(step4)
    })
  ))

it("a changed index key outside the sample is logged as an error, and fails the next process", async () => {
  const errors: Array<string> = []
  const logger = Logger.make(({ logLevel, message }) => void (logLevel === "Error" && errors.push(String(message))))
  await inSim(
    Effect.gen(function* () {
      const start = yield* deployed
      expect((yield* start(lowerCase)).write).toBe("Success")
      expect(errors).toEqual([expect.stringMatching(/is stopped.*may have added duplicates.*entry 2900/)])
      expect(yield* start(lowerCase)).toMatchObject({ write: "Failure", inBackground: 0 })
      expect(yield* start(original)).toMatchObject({ write: "Success", inBackground: count })
    }).pipe(Effect.provide(Logger.layer([logger])))
  )
})

it.each([
  ["stops an index that the new code has corrupted", "Bob", "SchemaMismatch"],
  ["keeps an index that still matches its code", "bob", 1]
] as const)("after `of` has changed keys, a process with the earlier code %s", (_, email, expected) =>
  inSim(
    Effect.gen(function* () {
      const far = FarStore.remote(MemoryBackend.make())
      const [old, next] = [yield* FarStore.openProcess(far), yield* FarStore.openProcess(far)]
      const [users, withChangedKeys] = [usersOf(original), usersOf(lowerCase)]
      const userOf = (i: number) => [i, { email: i === 1_100 ? "Ada" : `${i}`, plan: "free" }] as const
      yield* old.run(users.setMany(Array.from({ length: 1_200 }, (_, i) => userOf(i))))
      yield* next.run(withChangedKeys.set(800, { email, plan: "free" }))
      yield* Effect.sleep("10 seconds")
      const found = old.run(users.by.email.count({ from: email, through: email }))
      yield* Effect.andThen(found, Effect.sleep("10 seconds"))
      calls = 0
      expect(yield* Effect.catch(found, ({ reason }) => Effect.succeed(reason._tag))).toBe(expected)
      expect(calls).toBeLessThan(10)
    }).pipe(Effect.provide(Logger.layer([])))
  )
)

// The engine compares each range of a commit with each write of the others that are in flight.
it("a parallel bulk load checks unique keys without one range check per key", () =>
  inSim(
    Effect.gen(function* () {
      const far = FarStore.remote(MemoryBackend.make())
      let most = 0
      const { run } = yield* FarStore.openProcess({
        ...far,
        commit: (requests) => {
          for (const { ranges } of requests) most = Math.max(most, ranges.length)
          return far.commit(requests)
        }
      })
      const users = usersOf(original)
      const batch = (i: number) =>
        Array.from({ length: 100 }, (_, n) => [100 * i + n, { email: `${n} ${i}`, plan: "free" }] as const)
      yield* run(users.setMany(batch(8)))
      most = 0
      yield* run(Effect.forEach(Array(8).keys(), (i) => users.setMany(batch(i)), { concurrency: 8 }))
      expect(most).toBeLessThan(10)
      expect(yield* run(users.by.email.count())).toBe(900)
      const { writes } = yield* run(Tx.explain(users.set(-1, { email: "new", plan: "free" })))
      expect(writes).toContain("sets users: index email")
    })
  ))

it("many entries that another release has changed cost a unique index only a few round trips", () =>
  inSim(
    Effect.gen(function* () {
      const far = FarStore.remote(MemoryBackend.make())
      let reads = 0
      const counting = {
        ...far,
        read: (request: ReadRequest) =>
          Effect.tap(
            far.read(request),
            Effect.sync(() => reads++)
          )
      }
      const [users, plain] = [usersOf(original), DMap.make("users", { key, value: After })]
      const ids = (from: number) => Array.from({ length: 200 }, (_, i) => from + i)
      const from = (first: number) => ids(first).map((id) => [id, { email: `${id % 1_000}`, plan: "free" }] as const)
      const steps: Record<string, Effect.Effect<unknown, StoreError, Store>> = {
        "remove pending entries": Effect.andThen(plain.setMany(from(0)), users.removeMany(ids(0))),
        "take over stale keys": Effect.all([
          users.setMany(from(0)),
          plain.removeMany(ids(0)),
          users.setMany(from(1_000))
        ]),
        "read duplicates": Effect.andThen(plain.setMany(from(2_000)), users.by.email.entries()),
        "remove duplicates": users.removeMany(ids(2_000))
      }
      for (const [name, step] of Object.entries(steps)) {
        const { run } = yield* FarStore.openProcess(counting)
        yield* run(users.size)
        reads = 0
        yield* run(step)
        expect(reads, name).toBeLessThan(30)
      }
    })
  ))

it("a migration with a new index leaves no entries and no index cells in the read cache", () =>
  inSim(
    Effect.gen(function* () {
      const server = MemoryBackend.make()
      const open = farStore(server)
      const entries = Array.from({ length: 600 }, (_, i) => [i, { email: `${i}` }] as const)
      yield* (yield* open()).run(DMap.make("users", { key, value: Before }).setMany(entries))
      const { engine, run } = yield* open({ hasCache: true })
      const users = DMap.indexed("users", { key, value: After, indexes: indexesOf(original), migrations })
      const cached = () =>
        [encode(["users", true]), indexCellsPrefix(encode(["users", null]))]
          .flatMap((start) => server.sync!.range({ start, end: prefixEnd(start) }))
          .filter((entry) => engine.backend.readCache!.cell(entry.key) !== "unknown").length
      yield* run(Migrations.migrate(users))
      expect(cached()).toBe(0)
      yield* run(users.get(1))
      expect(cached()).toBe(1)
    })
  ))

it("the catch-up of an index does not conflict with a writer that keeps adding other entries", () =>
  inSim(
    Effect.gen(function* () {
      const far = FarStore.remote(MemoryBackend.make())
      let conflicts = 0
      const commit: typeof far.commit = (requests) =>
        Effect.tap(far.commit(requests), (replies) =>
          Effect.sync(() => (conflicts += Number(replies[0]!._tag === "Conflict")))
        )
      const [old, current] = [yield* FarStore.openProcess(far), yield* FarStore.openProcess({ ...far, commit })]
      const plain = DMap.make("users", { key, value: After })
      const users = DMap.indexed("users", { key, value: After, indexes: { email: { fields: ["email"] } } })
      const user = { email: "", plan: "free" }
      yield* current.run(users.by.email.count())
      yield* old.run(plain.setMany(Array.from({ length: 600 }, (_, i) => [1_000 * i, user] as const)))
      let id = 0
      yield* Effect.forkScoped(old.run(Effect.forever(Effect.suspend(() => plain.set(++id, user)))))
      yield* current.run(Description.of(users)!.indexMaintenance!.prepare)
      expect([id > 3, conflicts]).toEqual([true, 0])
    })
  ))
