/**
 * A process must notice if its store is replaced by another store, an empty one or an older copy. Runs `law.ts` on each
 * kind of store, and tests addresses that lead to two servers. A `site` is a store's address (`sites.ts`), and
 * `takeOver` puts another store there. The warning "gone back" reports lost commits.
 */
import { it } from "@effect/vitest"
import { Effect, Layer, Stream } from "effect"
import { expect } from "vitest"
import { Partitions, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as Backup from "@weft/domain/Backup"
import { epochOf, make as makeVersion, maxEpoch } from "@weft/domain/core/commits/Version"
import { identityOf, maxPastEpochs } from "@weft/domain/core/StoreIdentity"
import { findStore } from "@weft/domain/internal"
import * as Move from "@weft/domain/Move"
import { keysOf } from "../../packages/backends/src/internal/redis/keys.ts"
import {
  ask,
  networkTo,
  scoped,
  startServer,
  untilRow
} from "../../packages/backends/test/postgres/operations/support.ts"
import * as Redis from "../../packages/backends/test/redis/support.ts"
import { withPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { withRedis } from "../../packages/backends/test/services/onRedis.ts"
import { proxy } from "../../packages/server/test/support/connection.ts"
import { identityLaw, invoices, problems, processOn, start } from "./law.ts"
import * as Sites from "./sites.ts"

const storeInfo = Effect.flatMap(Store, ({ engine }) => findStore(engine.backend))
const epoch = Effect.map(storeInfo, ({ version }) => epochOf(version))
const identity = Effect.map(storeInfo, identityOf)
const otherStoreError = { reason: { code: "OtherStore" } }

for (const kind of ["memory", "file", "raft"] as const) identityLaw(kind, Sites[kind])

it.live("a move preserves the store's identity, and reports no lost commits", () =>
  Effect.gen(function* () {
    const [{ open: from }, { open: to }] = [yield* Sites.file, yield* Sites.file]
    const { run, warnings } = yield* Effect.provideService(processOn(from), Move.Locations, () => Layer.orDie(to))
    const before = yield* run(Effect.andThen(invoices.add(1), identity))
    yield* Move.run({ from, to, name: "next" })
    expect(yield* (yield* processOn(to)).run(identity)).toBe(before)
    expect([yield* run(invoices.get), warnings]).toEqual([1, []])
  })
)

it.live.each(["memory", "file"] as const)(
  "%s: a replacing restore keeps the identity, and reports lost commits",
  (kind) =>
    Effect.gen(function* () {
      const [production, staging] = yield* Effect.replicateEffect(
        Effect.flatMap(Sites[kind], ({ open }) => processOn(open)),
        2
      )
      const { run, warnings } = staging!
      const before = yield* run(Effect.andThen(invoices.add(1), identity))
      const backup = yield* production!.run(Stream.runCollect(Backup.stream()))
      yield* run(Backup.restore(Stream.fromIterable(backup), { replace: true }))
      expect([yield* run(identity), yield* run(problems), warnings]).toEqual([before, ["gone back"], ["gone back"]])
    })
)

const testsForServerStore = (kind: "postgres" | "redis") => {
  identityLaw(kind, Sites[kind])

  it.live("a process rejects another store without raising its epoch, and recovers when the original returns", () =>
    Effect.gen(function* () {
      const site = yield* Sites[kind]
      const wrong = yield* site.fresh
      const [other, own] = [yield* processOn(wrong.open), yield* processOn(site.open)]
      yield* own.run(Effect.andThen(Backup.raiseEpoch(), invoices.add(1)))
      yield* wrong.takeOver
      expect(yield* Effect.flip(own.run(invoices.get))).toMatchObject(otherStoreError)
      yield* site.original.takeOver
      expect([yield* own.run(invoices.get), own.warnings, yield* other.run(epoch)]).toEqual([1, [], 0])
    })
  )

  it.live("a process that has continued in an emptied store accepts a restored copy of the original", () =>
    Effect.gen(function* () {
      const site = yield* Sites[kind]
      const { run, warnings } = yield* processOn(site.open)
      yield* run(invoices.add(1000))
      const snapshot = yield* site.copy
      yield* site.empty
      expect(yield* run(Effect.andThen(invoices.get, invoices.addAndGet(1)))).toBe(1)
      yield* snapshot.takeOver
      expect([yield* run(invoices.get), warnings]).toEqual([1000, ["emptied", "gone back"]])
    })
  )

  it.live("raiseEpoch causes no warning, but a store that was emptied and then recreated does", () =>
    Effect.gen(function* () {
      const site = yield* Sites[kind]
      const [idle, busy] = [yield* processOn(site.open), yield* processOn(site.open)]
      for (const epochs of [1, maxPastEpochs, maxPastEpochs + 2]) {
        yield* busy.run(Effect.replicateEffect(Backup.raiseEpoch(), epochs))
        yield* idle.run(invoices.add(1))
      }
      expect((yield* idle.run(storeInfo)).location.epochBounds).toHaveLength(2 * maxPastEpochs + 1)
      yield* site.empty
      yield* (yield* processOn(site.open)).run(invoices.add(7))
      expect([yield* idle.run(invoices.get), idle.warnings]).toEqual([7, ["emptied"]])
    })
  )

  it.live("if an address flaps between a store and its clone, a process stops raising epochs, and rejects one", () =>
    Effect.gen(function* () {
      const site = yield* Sites[kind]
      const { run } = yield* processOn(site.open)
      const clone = yield* site.copy
      const add = run(Effect.andThen(invoices.get, invoices.add(1)))
      for (const next of [site.original, clone, site.original, clone]) yield* Effect.andThen(next.takeOver, add)
      const before = yield* run(epoch)
      expect(yield* Effect.flip(Effect.andThen(site.original.takeOver, add))).toMatchObject(otherStoreError)
      yield* Effect.andThen(clone.takeOver, add)
      expect(yield* run(epoch)).toBe(before)
    })
  )

  it.live("a store in its last epoch opens after a failover, and gives out no version twice", () =>
    Effect.gen(function* () {
      const site = yield* Sites[kind]
      const raise = Effect.flatMap(Backend, ({ raiseEpoch }) => raiseEpoch!(makeVersion(maxEpoch - 1, 0)))
      yield* Effect.provide(raise, site.open)
      const old = yield* processOn(site.open)
      yield* old.run(invoices.add(1))
      const copy = yield* site.copy
      const lost = yield* old.run(Effect.andThen(invoices.add(1), storeInfo))
      yield* copy.takeOver
      const { run } = yield* processOn(site.open)
      expect(yield* run(invoices.addAndGet(10))).toBe(11)
      expect((yield* run(storeInfo)).version).not.toBe(lost.version)
      expect(yield* Effect.flip(old.run(invoices.get))).toMatchObject({ reason: { limit: "maxEpoch" } })
    })
  )
}

withRedis("Redis", () => {
  testsForServerStore("redis")

  it.live("keys that migrate back and forth between two servers, like a cluster slot, cause no warning", () =>
    Effect.gen(function* () {
      const servers = [yield* Redis.serverOf(), yield* Redis.serverOf()]
      let { port } = servers[0]!
      const address = yield* proxy(() => port)
      const { run, warnings } = yield* processOn(Sites.redisAt(address.port))
      for (let moves = 1; moves <= 6; moves++) {
        const [to, from] = servers.reverse()
        // Nothing listens on port 1. So the process never finds a server without the keys.
        port = 1
        address.cut()
        yield* Redis.ask(from!, "MIGRATE", "127.0.0.1", to!.port, "", 0, 60_000, "KEYS", ...keysOf("default"))
        port = to!.port
        expect([yield* run(Effect.andThen(invoices.get, invoices.addAndGet(1))), warnings]).toEqual([moves, []])
      }
    })
  )

  it.live("a partition refuses another store and an emptied one, and continues with an older copy", () =>
    Effect.gen(function* () {
      const [first, site] = [yield* Sites.memory, yield* Sites.redis]
      const backend = (index: number) => Layer.orDie(index === 0 ? first.open : site.open)
      class Shards extends Partitions.Service<Shards>()("Shards", { count: 2, backend }) {}
      const wrong = yield* site.fresh
      yield* processOn(wrong.open)
      const { run, warnings } = yield* start(Shards.layer)
      const add = run(Effect.provide(Effect.andThen(invoices.get, invoices.addAndGet(1)), Shards.at(1)))
      const copy = yield* site.copy
      yield* add
      expect(yield* Effect.flip(Effect.andThen(wrong.takeOver, add))).toMatchObject(otherStoreError)
      expect([yield* Effect.andThen(copy.takeOver, add), warnings]).toEqual([1, ["gone back"]])
      yield* Effect.andThen(site.empty, site.original.takeOver)
      expect((yield* Effect.flip(add)).message).toContain("is not a partition")
    })
  )
})

withPostgres("PostgreSQL", () => {
  testsForServerStore("postgres")

  it.live("a clone of a stopped server is noticed, although it is in the same epoch and has more commits", () =>
    Effect.gen(function* () {
      const original = yield* startServer()
      const network = yield* networkTo(original)
      const { run, warnings } = yield* processOn(Sites.postgresAt(network.port))
      yield* Effect.promise(() => original.stop())
      const clone = yield* scoped(() => original.copy())
      yield* Effect.promise(() => Promise.all([original.start(), clone.start()]))
      yield* (yield* processOn(Sites.postgresAt(clone.port))).run(Effect.replicateEffect(invoices.add(10), 5))
      yield* run(invoices.add(1))
      network.target = clone
      yield* ask(original, "select pg_terminate_backend(pid, 60000) from pg_stat_activity where usename = 'weft'")
      expect([yield* run(invoices.get), warnings]).toEqual([50, ["gone back"]])
    })
  )

  it.live("a process that reaches a clone ends all its connections to the original", () =>
    Effect.gen(function* () {
      const original = yield* startServer()
      const network = yield* networkTo(original)
      const { run, warnings } = yield* processOn(Sites.postgresAt(network.port))
      yield* Effect.forkScoped(run(Stream.runDrain(Store.changes())))
      yield* untilRow(original, "select from pg_stat_activity where application_name = 'weft listener'")
      const clone = yield* Sites.cloneOfPostgres(original)
      yield* run(invoices.add(1))
      network.target = clone
      // Concurrent calls make the pool open new connections.
      const { backend } = (yield* run(Store)).engine
      const burst = Effect.replicateEffect(backend.commit([]), 6, { concurrency: 6 })
      yield* Effect.repeat(Effect.andThen(burst, run(invoices.add(1))), { until: () => warnings.length > 0 })
      yield* untilRow(original, "select from pg_stat_activity where usename = 'weft' having count(*) = 0")
      expect([yield* run(epoch), warnings]).toEqual([1, ["gone back"]])
    })
  )
})
