/**
 * Tests `create`, `adopt`, `remove` and `get` of `Tenants`, with a failure or a concurrent call injected at each step
 * (`stores.before`, see `TappedStores.ts`). `Orgs` is the `Tenants` class, and its directory is the store that lists
 * the tenants. `adopt` makes an existing store a tenant. The marker is the cell that says which tenant owns a store.
 */
import { Clock, Deferred, Effect, Exit, Layer, Option, Schema, Stream } from "effect"
import { describe, expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import { unavailable } from "../../src/backend/errors.ts"
import { encodePart } from "../../src/core/keys/KeyCodec.ts"
import { sqlFence } from "../../src/core/MoveCells.ts"
import { auditLog, restoreMarker, tenantMarker } from "../../src/core/SystemKeys.ts"
import { fromCounter } from "../../src/core/values/Value.ts"
import { Backup, DRef, Store, type StoreError, Tenants, Tx } from "../../src/index.ts"
import * as Operation from "../../src/stm/operations/Operation.ts"
import { Directory } from "../../src/tenants/Directory.ts"
import { withStoreClock } from "../../testing/internal/withStoreClock.ts"
import { Sim } from "../../testing/Sim.ts"
import { remote } from "../support/FarStore.ts"
import {
  classOn,
  keysIn,
  mails,
  noSuchTenant,
  openElsewhere,
  Shared,
  tickets,
  withShared
} from "../support/tenantSuite.ts"
import { TappedStores } from "./TappedStores.ts"

const test = (
  name: string,
  body: (stores: TappedStores, Orgs: ReturnType<typeof classOn>) => Parameters<typeof withShared>[0]
) =>
  it(name, () => {
    const stores = new TappedStores()
    return new Sim().run(withShared(body(stores, classOn(stores.backend))))
  })

const messageOf = <R>(self: Effect.Effect<unknown, StoreError, R>) =>
  Effect.map(Effect.flip(self), ({ message }) => message)

const directory = new Directory("Tenants", Shared)
const stateOf = (name: string) => Effect.map(directory.entryOf(name), (entry) => entry?.state)
const down = unavailable("down")

/** Returns a call that another process can make on the same directory. */
const prepared = (self: Effect.Effect<unknown, StoreError, Shared>) =>
  Effect.map(Shared, (shared) => Effect.orDie(Effect.provideService(self, Shared, shared)))

describe("a backend is allowed to create a tenant's store", () => {
  test("only in the first `create`, and in no later call", (stores, Orgs) =>
    Effect.gen(function* () {
      yield* Effect.all([Orgs.create("a"), Orgs.create("a")])
      expect(stores.openings.splice(0)).toEqual(["may create a"])
      yield* Effect.all([Orgs.adopt("a"), Layer.build(Orgs.store("a")), openElsewhere(stores.backend, "a")])
      stores.before("commit", "a", down)
      yield* Effect.all([Effect.flip(Orgs.remove("a")), Orgs.remove("a")])
      expect(stores.openings.splice(0)).toEqual(["a", "a", "a", "a", "a"])
      stores.servers.delete("a")
      yield* Orgs.remove("a")
      for (const call of [Orgs.create, Orgs.adopt]) expect(yield* messageOf(call("a"))).toContain("was removed")
      expect(stores.openings).toEqual([])
    }))

  test("in `remove`, if the backend has failed in `create`", (stores, Orgs) =>
    Effect.gen(function* () {
      const backend = () => Layer.effect(Backend, Effect.fail("no password"))
      class Failing extends Tenants.Service<Failing>()("Tenants", { directory: Shared, backend }) {}
      yield* Effect.all([Effect.flip(Failing.create("a")), Orgs.remove("a")])
      expect(stores.openings).toEqual(["may create a"])
    }))
})

test("create, adopt and remove refuse to run inside a transaction", (stores, Orgs) =>
  Effect.gen(function* () {
    yield* Orgs.create("a")
    for (const call of [Orgs.create("b"), Orgs.adopt("b"), Orgs.remove("a")]) {
      const exit = yield* Effect.exit(Tx.transactWith({ store: Shared })(call))
      expect(String(exit)).toMatch(/(Creating|Removing) a tenant can't run inside a transaction/)
    }
    expect(stores.openings).toEqual(["may create a"])
  }))

test("create, adopt and remove refuse a store that is being restored", (stores, Orgs) =>
  Effect.gen(function* () {
    const beginRestore = Operation.make(Store, "restore", (tx) => tx.set(restoreMarker, fromCounter(1)))
    yield* Orgs.create("a")
    for (const name of ["a", "b", "c"]) yield* stores.directly(name)(beginRestore)
    for (const call of [Orgs.remove("a"), Orgs.create("b"), Orgs.adopt("c")])
      expect(yield* messageOf(call)).toContain("is being restored")
    expect(yield* Stream.runCollect(Orgs.names)).toEqual(["a"])
  }))

test("a create that ends after a removal does not revive its tenant", (stores, Orgs) =>
  Effect.gen(function* () {
    const removal = yield* prepared(Orgs.remove("a"))
    const backend = (name: string) =>
      Layer.provide(stores.backend(name), Layer.effectDiscard(Effect.addFinalizer(() => removal)))
    yield* classOn(backend).create("a")
    expect(yield* stateOf("a")).toBe("removed")
  }))

describe("adopt", () => {
  test("needs no new epoch for a store that had no tenant, whatever its collections are called", (stores, Orgs) =>
    Effect.gen(function* () {
      for (const name of ["a", "weft.tenants", "z"])
        yield* stores.directly("a")(DRef.make(name, { value: Schema.Int, initial: 0 }).set(1))
      stores.before("raiseEpoch", "a", down)
      yield* Orgs.adopt("a")
    }))

  test("fences off the running tenant of another directory, even if it has the same name", (stores, Orgs) =>
    Effect.gen(function* () {
      yield* Orgs.create("a")
      const inA = yield* openElsewhere(stores.backend, "a")
      yield* inA(tickets.set("a", "a"))
      yield* classOn(stores.backend, "Staging").adopt("a")
      expect(yield* messageOf(inA(tickets.set("late", "a")))).toContain("in another directory")
    }))

  test("fails if another tenant adopts the store meanwhile", (stores) =>
    Effect.gen(function* () {
      const Orgs = classOn(() => stores.backend("one"))
      yield* Orgs.create("a")
      stores.before("raiseEpoch", "one", yield* prepared(Orgs.adopt("c")))
      expect(yield* messageOf(Orgs.adopt("b"))).toContain('belongs to the tenant "c"')
    }))
})

describe("remove", () => {
  test("does not erase a store that another tenant adopts meanwhile", (stores) =>
    Effect.gen(function* () {
      const Orgs = classOn(() => stores.backend("one"))
      yield* Effect.all([Orgs.create("a"), stores.directly("one")(tickets.set("a", "a"))])
      stores.before("commit", "one", yield* prepared(Orgs.adopt("b")))
      expect(yield* messageOf(Orgs.remove("a"))).toContain('belongs to the tenant "b"')
      expect(yield* Effect.provide(tickets.keys(), Orgs.store("b"))).toEqual(["a"])
    }))

  test("unlists the tenant even if it fails midway, and deletes its wake-up job", (stores, Orgs) =>
    Effect.gen(function* () {
      yield* Effect.all([Orgs.create("a"), Orgs.wake("a")])
      stores.before("commit", "a", down)
      yield* Effect.flip(Orgs.remove("a"))
      expect(yield* Stream.runCollect(Orgs.names)).toEqual([])
      yield* Orgs.remove("a")
      expect([yield* stateOf("a"), yield* directory.wakeUps.jobs.get("a")]).toEqual(["removed", Option.none()])
    }))

  test("leaves only the marker and the cells that fence off the store", (stores, Orgs) =>
    Effect.gen(function* () {
      const audit = Operation.make(Store, "audit", (tx) => tx.set(encodePart(auditLog) + encodePart(1), fromCounter(1)))
      yield* Effect.all([Orgs.create("a"), stores.directly("a")(audit), Orgs.remove("a")])
      expect(yield* keysIn(stores.backend("a"))).toEqual([])
      const { cells } = yield* stores.server("a").read({ keys: [tenantMarker, restoreMarker, sqlFence], ranges: [] })
      expect(cells).not.toContain(undefined)
    }))

  test("changes nothing in a store without epochs, or one that has moved", (stores, Orgs) =>
    Effect.gen(function* () {
      yield* Orgs.create("a")
      const server = stores.server("a")
      const removeWith = (changes: Partial<Backend["Service"]>) =>
        messageOf(classOn(() => Layer.succeed(Backend, { ...server, ...changes })).remove("a"))
      expect(yield* removeWith({ raiseEpoch: undefined })).toContain("can't begin a new epoch")
      expect(yield* removeWith({ capabilities: { ...server.capabilities, movedTo: "new" } })).toContain("has moved")
      expect(yield* stateOf("a")).toBe("ready")
    }))

  test("makes the next get in its process fail, without a notification from the store", (stores, Orgs) =>
    Effect.gen(function* () {
      yield* Orgs.create("a")
      const backend = () => Layer.succeed(Backend, { ...stores.server("a"), changes: () => Stream.never })
      const Deaf = classOn(backend)
      yield* Effect.gen(function* () {
        yield* Effect.all([Layer.build(Deaf.get("a")), Deaf.remove("a")])
        expect(yield* Effect.flip(Layer.build(Layer.fresh(Deaf.get("a"))))).toMatchObject(noSuchTenant)
      }).pipe(Effect.provide(Deaf.layer))
    }))

  test("closes the tenant in another process, even if an earlier new epoch met an outage there", (stores, Orgs) =>
    Effect.gen(function* () {
      yield* Orgs.create("a")
      const inA = yield* openElsewhere(stores.backend, "a")
      const { engine } = yield* inA(Store)
      const closing = yield* Effect.forkChild(Effect.exit(Deferred.await(engine.closed)))
      yield* Effect.sleep("1 second")
      const stayDown = Effect.suspend((): Effect.Effect<void, StoreError> => {
        stores.before("read", "a", stayDown)
        return engine.epoch > 0 ? down : Effect.void
      })
      stores.before("read", "a", stayDown)
      yield* Effect.all([stores.directly("a")(Backup.raiseEpoch()), Effect.sleep("10 seconds")])
      stores.before("read", "a", Effect.void)
      yield* Effect.sleep("10 seconds")
      expect(closing.pollUnsafe()).toBeUndefined()
      yield* Effect.all([Orgs.remove("a"), Effect.sleep("1 second")])
      expect(closing.pollUnsafe()).toBeDefined()
    }))
})

describe("get", () => {
  const visit = (Orgs: ReturnType<typeof classOn>, name: string) => Effect.provide(Effect.void, Orgs.get(name))

  test("opens other tenants after one has failed to open", (stores, Orgs) =>
    Effect.gen(function* () {
      yield* Effect.forEach(["a", "b"], Orgs.create)
      stores.before("open", "a", down)
      yield* Effect.all([Effect.flip(visit(Orgs, "a")), visit(Orgs, "b")])
    }).pipe(Effect.provide(Orgs.layer)))

  test("opens a tenant without a backoff if its last opening was interrupted", (stores, Orgs) =>
    Effect.gen(function* () {
      yield* Orgs.create("a")
      stores.before("open", "a", Effect.interrupt)
      expect(Exit.hasInterrupts(yield* Effect.exit(visit(Orgs, "a")))).toBe(true)
      expect(yield* Effect.exit(Effect.delay(visit(Orgs, "a"), 1))).toEqual(Exit.void)
    }).pipe(Effect.provide(Orgs.layer)))

  test("opens a tenant anew after invalidate", (stores, Orgs) =>
    Effect.gen(function* () {
      yield* Effect.all([Orgs.create("a"), Layer.build(Layer.fresh(Orgs.get("a"))), Orgs.invalidate("a")])
      yield* visit(Orgs, "a")
      expect(stores.openings).toEqual(["may create a", "a", "a"])
    }).pipe(Effect.provide(Orgs.layer)))
})

for (const maxWoken of [0, 1])
  test(`a wake-up job uses the directory's clock if the tenant's is an hour ahead: maxWoken ${maxWoken}`, (stores) =>
    Effect.gen(function* () {
      const clock = yield* Clock.Clock
      const ahead = Object.create(clock, {
        currentTimeMillisUnsafe: { value: () => clock.currentTimeMillisUnsafe() + 3_600_000 }
      })
      const connect = Effect.provideService(withStoreClock(remote(stores.server("a"))), Clock.Clock, ahead)
      const backend = () => Layer.effect(Backend, connect)
      const options = { directory: Shared, backend, maxWoken }
      class Orgs extends Tenants.Service<Orgs>()("Tenants", options) {}
      yield* classOn(stores.backend).create("a")
      const add = Effect.andThen(mails.add("a", { delay: "10 minutes" }), Effect.sleep("2 seconds"))
      // Without workers, the wake-up is set while the tenant is open.
      const wakeUp = directory.wakeUps.jobs.get("a")
      const early = yield* Effect.provide(Effect.andThen(add, wakeUp), Layer.provide(Orgs.get("a"), Orgs.layer))
      const { readyMillis } = Option.getOrThrow(maxWoken === 0 ? early : yield* wakeUp)
      expect(Math.round((readyMillis - clock.currentTimeMillisUnsafe()) / 60_000)).toBe(10)
    }))

describe("the options of Tenants", () => {
  const work = Effect.andThen(Tx.transactWith({ label: "work" })(tickets.set("a", "a")), Effect.sleep("5 seconds"))

  test("`reportInterval` applies to `get` without a directory, but not to `store(name)`", (stores) =>
    Effect.gen(function* () {
      const options = { backend: stores.backend, store: { reportInterval: 1000 } }
      class Plain extends Tenants.Service<Plain>()("Plain", options) {}
      class Orgs extends Tenants.Service<Orgs>()("Tenants", { ...options, directory: Shared }) {}
      const hasReport = (name: string) => Effect.map(keysIn(stores.backend(name)), (keys) => /report/.test(keys.join()))
      const inPlain = Effect.provide(Layer.provide(Plain.get("a"), Plain.layer))
      expect(yield* inPlain(Effect.andThen(work, hasReport("a")))).toBe(true)
      yield* Orgs.create("b")
      yield* Effect.provide(Effect.andThen(work, Effect.sleep("5 minutes")), Orgs.store("b"))
      expect(yield* hasReport("b")).toBe(false)
    }))

  test("a negative `maxWoken` is refused", ({ backend }) =>
    Effect.gen(function* () {
      class Orgs extends Tenants.Service<Orgs>()("Tenants", { directory: Shared, backend, maxWoken: -1 }) {}
      expect(String(yield* Effect.exit(Layer.build(Orgs.layer)))).toContain("maxWoken")
    }))
})
