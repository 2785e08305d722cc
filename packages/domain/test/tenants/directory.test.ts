/**
 * Tests `get`, `create`, `adopt` and `remove` of `Tenants` with a directory (the store that lists the tenants), in
 * memory. The marker is the cell that says which tenant owns a store. `classOn` makes a `Tenants` class on a backend.
 */
import { Effect, Layer, Stream } from "effect"
import { describe, expect, expectTypeOf, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { unavailable } from "../../src/backend/errors.ts"
import { fence } from "../../src/core/MoveCells.ts"
import { jsonValue } from "../../src/core/values/JsonValue.ts"
import { Backup, Store, type StoreError, Tenants, Tx } from "../../src/index.ts"
import * as Operation from "../../src/stm/operations/Operation.ts"
import { Sim } from "../../testing/Sim.ts"
import {
  classOn,
  keysIn,
  noSuchTenant,
  openElsewhere,
  Shared,
  tenantSuite,
  tickets,
  withShared
} from "../support/tenantSuite.ts"

type BackendOf = ReturnType<typeof MemoryBackend.byName>

const test = (name: string, body: (backend: BackendOf) => Parameters<typeof withShared>[0]) =>
  it(name, () => new Sim().run(withShared(body(MemoryBackend.byName()))))

const messageOf = <R>(self: Effect.Effect<unknown, StoreError, R>) =>
  Effect.map(Effect.flip(self), ({ message }) => message)

/** Returns a backend whose calls go through `around`. */
const wrapped = (
  real: Backend["Service"],
  around: <A>(call: Effect.Effect<A, StoreError>, kind: string) => Effect.Effect<A, StoreError>
) =>
  Layer.succeed(Backend, {
    ...real,
    sync: undefined,
    read: (request) => around(real.read(request), "read"),
    commit: (requests) => around(real.commit(requests), "commit"),
    raiseEpoch: (above) => around(real.raiseEpoch!(above), "raiseEpoch")
  })

describe("in memory", () => tenantSuite(MemoryBackend.byName))

describe("get", () => {
  test("keeps the data of a closed tenant, and opens no store for an unknown name", (stores) =>
    Effect.gen(function* () {
      const opened = new Set<string>()
      const backend = (name: string) => Layer.tap(stores(name), () => Effect.sync(() => opened.add(name)))
      const layer = Layer.effectDiscard(
        Effect.andThen(
          Backend,
          tickets.getOrSet("layer", () => "built")
        )
      )
      class Orgs extends Tenants.Service<Orgs>()("Tenants", { directory: Shared, backend, layer }) {}
      expectTypeOf(Orgs.layer).toEqualTypeOf<Layer.Layer<Orgs, never, Shared>>()
      expectTypeOf(Orgs.store("a")).toEqualTypeOf<Layer.Layer<Store, StoreError, Shared>>()
      const process = yield* Layer.build(Orgs.layer)
      const write = (name: string) =>
        tickets.set(name, "a").pipe(Effect.provide(Orgs.get(name)), Effect.provide(process))
      const keysOf = (name: string) => Effect.provide(tickets.keys(), Orgs.store(name))
      for (const name of ["a", "", "x".repeat(100_000)]) {
        expect(yield* Effect.flip(write(name))).toMatchObject(noSuchTenant)
        expect(yield* Effect.flip(keysOf(name))).toMatchObject(noSuchTenant)
        expect(yield* Effect.flip(Orgs.remove(name))).toMatchObject(noSuchTenant)
      }
      expect(opened.size).toBe(0)
      yield* Effect.forEach(["b", "a"], Orgs.create)
      yield* write("a")
      yield* Orgs.create("a")
      expect(yield* Effect.forEach(["a", "b"], keysOf)).toEqual([["a", "layer"], []])
      expect(yield* Stream.runCollect(Orgs.names)).toEqual(["a", "b"])
    }))

  test("works for an open tenant while the directory is down, and an idle tenant makes no calls", () =>
    Effect.gen(function* () {
      let [calls, isDown] = [0, false]
      const counted = <A>(call: Effect.Effect<A, StoreError>) =>
        Effect.andThen(
          Effect.sync(() => calls++),
          call
        )
      const store = MemoryBackend.make()
      const backend = () => wrapped(store, counted)
      const options = { directory: Shared, backend, idleTimeToLive: "1 day", store: { reportInterval: 0 } } as const
      class Orgs extends Tenants.Service<Orgs>()("Tenants", options) {}
      const directory = wrapped(MemoryBackend.make(), (call) =>
        Effect.suspend(() => (isDown ? unavailable("down") : call))
      )
      const write = (name: string) => Effect.provide(tickets.set("a", "a"), Orgs.get(name))
      yield* Effect.gen(function* () {
        yield* Effect.andThen(Orgs.create("a"), write("a"))
        yield* Effect.sleep("1 minute")
        calls = 0
        yield* Effect.sleep("5 minutes")
        expect(calls).toBe(0)
        isDown = true
        yield* write("a")
        expect((yield* Effect.flip(write("b"))).isOutage).toBe(true)
      }).pipe(Effect.provide(Layer.provideMerge(Orgs.layer, Shared.layer(directory, { reportInterval: 0 }))))
    }))

  test("retries a tenant that fails to open, with a backoff", (backend) =>
    Effect.gen(function* () {
      let [openings, isBroken] = [0, true]
      const layer = Layer.effectDiscard(
        Effect.suspend(() => {
          openings++
          return isBroken ? Effect.fail("broken") : Effect.void
        })
      )
      class Orgs extends Tenants.Service<Orgs>()("Tenants", { directory: Shared, backend, layer }) {}
      const process = yield* Layer.build(Orgs.layer)
      const open = Effect.void.pipe(Effect.provide(Orgs.get("a")), Effect.provide(process))
      yield* Orgs.create("a")
      for (let i = 0; i < 240; i++) expect(yield* Effect.delay(Effect.flip(open), 250)).toBe("broken")
      // After 0.25, 0.5, 1, 2, 4 and 8 seconds, and then every 10.
      expect(openings).toBe(11)
      isBroken = false
      yield* Effect.delay(open, "10 seconds")
      isBroken = true
      yield* Effect.flip(open)
      isBroken = false
      yield* Effect.delay(open, 250)
    }))

  test("closes an idle tenant that another process has removed", (backend) =>
    Effect.gen(function* () {
      let open = 0
      const layer = Layer.effectDiscard(
        Effect.acquireRelease(
          Effect.sync(() => open++),
          () => Effect.sync(() => open--)
        )
      )
      const options = { directory: Shared, backend, layer, idleTimeToLive: "1 day" } as const
      class Orgs extends Tenants.Service<Orgs>()("Tenants", options) {}
      const process = yield* Layer.build(Orgs.layer)
      const visit = Effect.void.pipe(Effect.provide(Orgs.get("a")), Effect.provide(process))
      yield* Effect.andThen(Orgs.create("a"), visit)
      // A restore of its own backup does not close it.
      const backup = Stream.fromIterable(yield* Effect.provide(Stream.runCollect(Backup.stream()), Orgs.store("a")))
      yield* Effect.provide(Backup.restore(backup, { replace: true }), Orgs.store("a"))
      yield* Effect.sleep("1 minute")
      expect(open).toBe(1)
      yield* Effect.andThen(Orgs.remove("a"), Effect.sleep("1 second"))
      expect(open).toBe(0)
      expect(yield* Effect.flip(visit)).toMatchObject(noSuchTenant)
    }))
})

describe("the marker", () => {
  test("stops a second tenant from creating, opening or removing the same store", (backend) =>
    Effect.gen(function* () {
      const sameStore = () => backend("a")
      yield* Effect.forEach(["a", "b"], classOn(backend).create)
      for (const call of [
        classOn(sameStore).create("c"),
        classOn(sameStore).remove("b"),
        openElsewhere(sameStore, "b")
      ])
        expect(yield* messageOf(call)).toContain('belongs to the tenant "a"')
      expect(yield* Effect.flip(classOn(sameStore).remove("c"))).toMatchObject(noSuchTenant)
      yield* Effect.flip(classOn(() => wrapped(MemoryBackend.make(), () => unavailable("down"))).create("c"))
      expect(yield* messageOf(classOn(sameStore).remove("c"))).toContain('belongs to the tenant "a"')
      expect(
        yield* messageOf(
          classOn(backend, "Staging")
            .create("a")
            .pipe(Effect.provide(Layer.fresh(Shared.layerMemory)))
        )
      ).toContain("in another directory")
      expect(yield* messageOf(classOn(backend, "Projects").create("a"))).toContain("in another directory")
      expect(yield* Stream.runCollect(classOn(backend).names)).toEqual(["a", "b"])
    }))

  test("is added to a non-empty store by `adopt` but not by `create`, and `get` then works", (backend) =>
    Effect.gen(function* () {
      const Orgs = classOn(backend)
      yield* Effect.provide(tickets.set("old", "a"), Store.layer(backend("a")))
      const backup = yield* Effect.provide(Stream.runCollect(Backup.stream()), Store.layer(backend("a")))
      expect(yield* messageOf(Orgs.create("a"))).toMatchSnapshot()
      const keys = Effect.provide(tickets.keys(), Orgs.get("a"))
      yield* Effect.gen(function* () {
        yield* Orgs.adopt("a")
        expect(yield* keys).toEqual(["old"])
        // This backup is older than the marker.
        yield* Effect.provide(Backup.restore(Stream.fromIterable(backup), { replace: true }), Orgs.store("a"))
        expect(yield* messageOf(keys)).toMatchSnapshot()
        yield* Orgs.adopt("a")
        expect(yield* keys).toEqual(["old"])
      }).pipe(Effect.provide(Orgs.layer))
    }))

  test("stops a running tenant whose store is restored from another tenant's backup, until `adopt`", (backend) =>
    Effect.gen(function* () {
      const Orgs = classOn(backend)
      yield* Effect.forEach(["a", "clone"], Orgs.create)
      yield* Effect.provide(tickets.set("a", "a"), Orgs.store("a"))
      const backup = yield* Effect.provide(Stream.runCollect(Backup.stream()), Orgs.store("a"))
      const inClone = yield* openElsewhere(backend, "clone")
      expect(yield* inClone(tickets.keys())).toEqual([])
      yield* Effect.provide(Backup.restore(Stream.fromIterable(backup), { replace: true }), Orgs.store("clone"))
      expect(yield* messageOf(inClone(tickets.keys()))).toContain('belongs to the tenant "a"')
      yield* Orgs.adopt("clone")
      expect(yield* inClone(tickets.keys())).toEqual(["a"])
    }))

  test("stops a running tenant whose store another tenant adopts, even if `adopt` first fails midway", () =>
    Effect.gen(function* () {
      const store = MemoryBackend.make()
      const backend = () => wrapped(store, (call) => call)
      const failing = () => wrapped(store, (call, kind) => (kind === "raiseEpoch" ? unavailable("down") : call))
      yield* classOn(backend).create("a")
      const inA = yield* openElsewhere(backend, "a")
      yield* inA(tickets.set("a", "a"))
      yield* Effect.flip(classOn(failing).adopt("b"))
      yield* classOn(backend).adopt("b")
      expect(yield* messageOf(inA(tickets.set("late", "a")))).toContain('belongs to the tenant "b"')
      // A further call needs no new epoch.
      yield* classOn(failing).adopt("b")
    }))
})

describe("remove", () => {
  test("changes nothing while the store is being moved", (backend) =>
    Effect.gen(function* () {
      const Orgs = classOn(backend)
      yield* Orgs.create("a")
      const begin = Operation.make(Store, "move", (tx) => tx.set(fence, jsonValue({ state: "copying" })))
      yield* Effect.provide(begin, Orgs.store("a"))
      expect(yield* messageOf(Orgs.remove("a"))).toContain("is being moved")
      expect(yield* Stream.runCollect(Orgs.names)).toEqual(["a"])
    }))

  test("succeeds if a concurrent `remove` finishes first", () =>
    Effect.gen(function* () {
      const store = MemoryBackend.make()
      const Orgs = classOn(() => wrapped(store, (call) => call))
      const second = Effect.provideService(Orgs.remove("a"), Shared, yield* Shared)
      yield* Orgs.create("a")
      const Slow = classOn(() =>
        wrapped(store, (call, kind) => (kind === "raiseEpoch" ? Effect.andThen(second, call) : call))
      )
      yield* Slow.remove("a")
    }))

  test("removes a tenant whose `create` has failed or still runs", (backend) =>
    Effect.gen(function* () {
      const store = MemoryBackend.make()
      const Orgs = classOn((name) => (name === "running" ? wrapped(store, (call) => call) : backend(name)))
      yield* Effect.flip(classOn(() => wrapped(store, () => unavailable("down"))).create("failed"))
      yield* Orgs.remove("failed")
      const removal = Effect.provideService(Orgs.remove("running"), Shared, yield* Shared)
      const overtaken = <A>(call: Effect.Effect<A, StoreError>, kind: string) =>
        kind === "commit" ? Effect.andThen(Effect.orDie(removal), call) : call
      expect(yield* Effect.flip(classOn(() => wrapped(store, overtaken)).create("running"))).toMatchObject(noSuchTenant)
      for (const name of ["failed", "running"]) expect(yield* messageOf(Orgs.create(name))).toContain("was removed")
    }))

  test("stops a running process from writing its pending metric reports", (backend) =>
    Effect.gen(function* () {
      const options = { directory: Shared, backend, store: { reportInterval: 1000 } }
      class Orgs extends Tenants.Service<Orgs>()("Tenants", options) {}
      const work = Tx.transactWith({ label: "work" })(tickets.set("a", "a"))
      yield* Orgs.create("a")
      yield* Effect.gen(function* () {
        yield* Effect.andThen(work, Effect.sleep("5 seconds"))
        expect((yield* keysIn(backend("a"))).join()).toContain("report")
        yield* Effect.all([work, Orgs.remove("a"), Effect.sleep("5 seconds")])
      }).pipe(Effect.provide(Layer.provide(Orgs.get("a"), Orgs.layer)))
      expect(yield* keysIn(backend("a"))).toEqual([])
    }))

  test("says that data may remain if it fails in the middle, and a retry succeeds on an empty store", (backend) =>
    Effect.gen(function* () {
      const store = MemoryBackend.make()
      const Orgs = classOn(() => wrapped(store, (call, kind) => (kind === "raiseEpoch" ? unavailable("down") : call)))
      yield* Orgs.create("a")
      expect(yield* messageOf(Orgs.remove("a"))).toContain("Call `remove` again")
      yield* classOn(backend).remove("a")
    }))
})
