/**
 * Tests creating and removing tenants, for each kind of store. A *process* is one `layer` of the `Tenants` class. All
 * processes share a directory, the store that lists the tenants.
 */
import { Context, Deferred, Effect, Fiber, Layer, Logger, Schema, type Scope, Stream } from "effect"
import { expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import { prefixEnd } from "../../src/core/keys/Key.ts"
import { format } from "../../src/core/keys/KeyDecode.ts"
import { moves, restoreMarker, tenantMarker } from "../../src/core/SystemKeys.ts"
import { Backup, DCounter, DJobs, DMap, Store, type StoreError, Tenants, Tx } from "../../src/index.ts"

type BackendOf = (name: string) => Layer.Layer<Backend, StoreError>

export class Shared extends Store.named<Shared>()("shared") {}
export const tickets = DMap.make("tickets", { key: Schema.String, value: Schema.String })
export const mails = DJobs.make("mails", { value: Schema.String })
const visits = DCounter.make("visits")

export const noSuchTenant = { reason: { _tag: "Denied", code: "NoSuchTenant" }, isOutage: false }

export const classOn = (backend: BackendOf, id = "Tenants") => {
  class Orgs extends Tenants.Service<Orgs>()(id, { directory: Shared, backend }) {}
  return Orgs
}

/** Opens a tenant in another process, until the scope ends. Returns the function that runs an effect there. */
export const openElsewhere = Effect.fnUntraced(function* (backend: BackendOf, name: string) {
  const Orgs = classOn(backend)
  const context = yield* Layer.build(Layer.provide(Orgs.get(name), Orgs.layer))
  return <A, E>(self: Effect.Effect<A, E, Store>) => Effect.provideContext(self, context)
})

/** The keys that a store has, besides its markers and the cells that identify its location. */
export const keysIn = (backend: Layer.Layer<Backend, StoreError>) =>
  Backend.use(({ read }) => read({ keys: [], ranges: [{ start: "", end: prefixEnd("") }] })).pipe(
    Effect.map(({ ranges }) => ranges[0]!.map(({ key }) => key)),
    Effect.map((keys) => keys.filter((key) => key !== restoreMarker && key !== tenantMarker && !key.startsWith(moves))),
    Effect.map((keys) => keys.map((key) => format(key))),
    Effect.provide(backend)
  )

export const withShared = <A, E>(self: Effect.Effect<A, E, Shared | Scope.Scope>) =>
  self.pipe(Effect.scoped, Effect.provide(Layer.merge(Shared.layerMemory, Logger.layer([]))))

/** Makes the process die instead of its call number `at` that changes the store. */
const dyingAt = (backend: BackendOf, at: number, died: Deferred.Deferred<void>): BackendOf => {
  let calls = 0
  const unlessDead = <A>(call: () => Effect.Effect<A, StoreError>) =>
    Effect.suspend(() => (calls++ < at ? call() : Effect.andThen(Deferred.succeed(died, undefined), Effect.never)))
  return (name) =>
    Layer.provide(
      Layer.effect(
        Backend,
        Effect.map(Backend, (real) => ({
          ...real,
          sync: undefined,
          commit: (requests) => unlessDead(() => real.commit(requests)),
          raiseEpoch: (above) => unlessDead(() => real.raiseEpoch!(above))
        }))
      ),
      backend(name)
    )
}

/** `fresh` returns the backends of tenants that have no stores yet. */
export const tenantSuite = (fresh: () => BackendOf): void => {
  const test = (name: string, body: (backend: BackendOf) => Parameters<typeof withShared>[0]) =>
    it(name, () => Effect.runPromise(withShared(body(fresh()))), 60_000)

  test("a removed tenant has no data, and a process that has missed the removal can't write", (backend) =>
    Effect.gen(function* () {
      const Orgs = classOn(backend)
      yield* Effect.forEach(["acme", "globex"], Orgs.create)
      yield* Effect.scoped(
        Effect.gen(function* () {
          const inAcme = yield* openElsewhere(backend, "acme")
          const inGlobex = yield* openElsewhere(backend, "globex")
          const writes = [tickets.set("a", "a"), visits.add(1), mails.add("a"), tickets.get("a")].map(Effect.asVoid)
          yield* Effect.forEach([inAcme, inGlobex], (run) => run(Effect.all(writes)))
          yield* inAcme(tickets.setMany(Array.from({ length: 300 }, (_, i) => [`${i}`, "a"] as const)))
          const [hasRead, proceed] = [yield* Deferred.make<void>(), yield* Deferred.make<void>()]
          const pause = Effect.andThen(Deferred.succeed(hasRead, undefined), Deferred.await(proceed))
          const slow = Tx.transact(Effect.all([tickets.get("none"), pause, tickets.set("late", "a")]))
          const paused = yield* Effect.forkChild(Effect.flip(inAcme(slow)))
          yield* Deferred.await(hasRead)
          yield* Orgs.remove("acme")
          yield* Deferred.succeed(proceed, undefined)
          expect(yield* Fiber.join(paused)).toMatchObject(noSuchTenant)
          for (const write of writes) expect(yield* Effect.flip(inAcme(write))).toMatchObject(noSuchTenant)
          yield* inGlobex(Effect.all(writes))
          expect(yield* inGlobex(visits.get)).toBe(2)
        })
      )
      // The process has closed the tenant, and tried to write its last report.
      expect(yield* keysIn(backend("acme"))).toEqual([])
      expect(yield* Stream.runCollect(Orgs.names)).toEqual(["globex"])
      for (const again of [Orgs.create, Orgs.adopt, (name: string) => openElsewhere(backend, name)])
        expect(yield* Effect.flip(again("acme"))).toMatchObject(noSuchTenant)
      yield* Orgs.remove("acme")
    }))

  test("a removal stops the workers, handlers and waits of another process", (backend) =>
    Effect.gen(function* () {
      const Orgs = classOn(backend)
      yield* Orgs.create("acme")
      yield* Effect.scoped(
        Effect.gen(function* () {
          const inAcme = yield* openElsewhere(backend, "acme")
          const [started, stopped] = [yield* Deferred.make<void>(), yield* Deferred.make<void>()]
          const handler = () =>
            Effect.ensuring(
              Effect.andThen(Deferred.succeed(started, undefined), Effect.never),
              Deferred.succeed(stopped, undefined)
            )
          const waits: ReadonlyArray<Effect.Effect<unknown, StoreError, Store>> = [
            mails.worker(handler),
            Tx.transact(Effect.flatMap(tickets.has("never"), Tx.check)),
            Stream.runDrain(tickets.follow())
          ]
          const fibers = yield* Effect.forEach(waits, (wait) => Effect.forkChild(Effect.flip(inAcme(wait))))
          yield* inAcme(mails.add("a"))
          yield* Deferred.await(started)
          yield* Orgs.remove("acme")
          yield* Deferred.await(stopped)
          for (const fiber of fibers) expect(yield* Fiber.join(fiber)).toMatchObject(noSuchTenant)
        })
      )
      expect(yield* keysIn(backend("acme"))).toEqual([])
    }))

  test("a removed store refuses programs without a directory, backups, restores and other tenants", (backend) =>
    Effect.gen(function* () {
      const Orgs = classOn(backend)
      yield* Orgs.create("acme")
      const backup = yield* Effect.provide(Stream.runCollect(Backup.stream()), Orgs.store("acme"))
      yield* Orgs.remove("acme")
      const calls: ReadonlyArray<Effect.Effect<unknown, StoreError, Store>> = [
        tickets.set("a", "a"),
        Stream.runDrain(tickets.stream()),
        Stream.runDrain(Backup.stream()),
        Backup.restore(Stream.fromIterable(backup), { replace: true })
      ]
      const errors = yield* Effect.provide(Effect.forEach(calls, Effect.flip), Store.layer(backend("acme")))
      expect(errors).toMatchObject(calls.map(() => noSuchTenant))
      expect(yield* Effect.flip(classOn(() => backend("acme")).adopt("next"))).toMatchObject(noSuchTenant)
    }))

  test("create and remove finish after a kill at each step", (backend) =>
    Effect.gen(function* () {
      const Orgs = classOn(backend)
      const isKilled = Effect.fnUntraced(function* (call: "create" | "remove", name: string, at: number) {
        const died = yield* Deferred.make<void>()
        const running = yield* Effect.forkDetach(classOn(dyingAt(backend, at, died))[call](name))
        const hasDied = yield* Effect.raceFirst(
          Effect.as(Deferred.await(died), true),
          Effect.as(Fiber.join(running), false)
        )
        yield* Effect.forkScoped(Fiber.interrupt(running), { uninterruptible: true })
        return hasDied
      })
      let at = 0
      for (let hasDied = true; hasDied; at++) {
        const name = `t${at}`
        if (yield* isKilled("create", name, at))
          expect(yield* Effect.flip(openElsewhere(backend, name))).toMatchObject(noSuchTenant)
        yield* Orgs.create(name)
        const inTenant = yield* openElsewhere(backend, name)
        yield* inTenant(tickets.set("a", "a"))
        hasDied = yield* isKilled("remove", name, at)
        expect(yield* Effect.flip(openElsewhere(backend, name))).toMatchObject(noSuchTenant)
        expect(yield* Effect.flip(Orgs.create(name))).toMatchObject(noSuchTenant)
        // Two concurrent calls must not stop each other.
        yield* Effect.all([Orgs.remove(name), Orgs.remove(name)], { concurrency: 2 })
        expect(yield* Effect.flip(inTenant(tickets.set("b", "b")))).toMatchObject(noSuchTenant)
        expect(yield* keysIn(backend(name))).toEqual([])
      }
      expect(at).toBeGreaterThan(3)
    }))

  test("a tenant whose address has changed is refused, and no store is created there", (backend) =>
    Effect.gen(function* () {
      yield* classOn(backend).create("acme")
      const elsewhere = () => backend("elsewhere")
      const Orgs = classOn(elsewhere)
      const calls = [Layer.build(Orgs.store("acme")), openElsewhere(elsewhere, "acme"), Orgs.remove("acme")]
      const { isEphemeral } = Context.get(yield* Layer.build(backend("acme")), Backend).capabilities
      if (!isEphemeral) calls.push(Orgs.adopt("acme"))
      for (const call of [...calls, ...calls])
        expect((yield* Effect.flip(Effect.asVoid(call))).message).toContain(
          isEphemeral ? "has no tenant marker" : "does not exist"
        )
      expect(yield* Stream.runCollect(Orgs.names)).toEqual(["acme"])
    }))
}
