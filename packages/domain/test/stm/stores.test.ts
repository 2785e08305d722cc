/**
 * Several stores in one program: tenants of a LayerMap, nested Layers, named stores, and two engines on one backend.
 * Each must see exactly its own data.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Scope from "effect/Scope"
import { describe, expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { Footprint } from "../../src/core/commits/Footprint.ts"
import * as Tenants from "../../src/tenants/Tenants.ts"
import { Store } from "../../src/stm/store/Store.ts"
import * as Tx from "../../src/stm/Tx.ts"
import { later, raw, rawOn } from "./support.ts"

const backends = {
  "in memory": () => MemoryBackend.layer(),
  "on an asynchronous backend": () => Layer.sync(Backend, () => later(MemoryBackend.make()))
}

class Billing extends Store.named<Billing>()("billing") {}

for (const [name, backend] of Object.entries(backends)) {
  describe(`several stores, ${name}`, () => {
    it("tenants of a LayerMap never see each other, and one tenant is one store", async () => {
      class Orgs extends Tenants.Service<Orgs>()("Tenants", { backend: (_tenant: string) => backend() }) {}
      const seen = await Effect.runPromise(
        Effect.gen(function* () {
          const hold = yield* Effect.forkScoped(Effect.provide(Effect.never, [Orgs.get("t1"), Orgs.get("t2")]))
          yield* Effect.yieldNow
          yield* Effect.provide(raw.set("user", 1), Orgs.get("t1"))
          yield* Effect.provide(raw.set("other", 2), Orgs.get("t2"))
          const one = yield* Effect.provide(Effect.all([raw.get("user"), raw.get("other")]), Orgs.get("t1"))
          const two = yield* Effect.provide(Effect.all([raw.get("user"), raw.get("other")]), Orgs.get("t2"))
          return { one, two, hold: hold.id > 0 }
        }).pipe(Effect.scoped, Effect.provide(Orgs.layer))
      )
      expect(seen).toEqual({ one: [1, 0], two: [0, 2], hold: true })
    })

    it("a nested Store.layer is a separate store for another backend, and the same store for the same backend", async () => {
      const outer = Store.layer(backend())
      const inner = Store.layer(backend())
      const shared = backend()
      await Effect.runPromise(
        Effect.gen(function* () {
          yield* raw.set("a", 1)
          expect(yield* Effect.provide(raw.get("a"), inner)).toBe(0)
          expect(yield* Effect.provide(raw.get("a"), outer)).toBe(1)
        }).pipe(Effect.provide(outer))
      )
      expect(Store.layer(shared)).toBe(Store.layer(shared))
    })

    it("a Layer that requires a backend makes one store for each backend that it is given", async () => {
      const [store, shared] = [Store.layer({ keyHoldTime: 9 }), backend()]
      await Effect.runPromise(
        Effect.gen(function* () {
          yield* raw.set("a", 1)
          expect((yield* Store).engine.options.keyHoldMillis).toBe(9)
          expect(yield* Effect.provide(raw.get("a"), Layer.provide(store, backend()))).toBe(0)
          expect(yield* Effect.provide(Store, Layer.provide(store, shared))).toBe(yield* Store)
          expect(yield* raw.get("a")).toBe(1)
        }).pipe(Effect.provide(Layer.provide(store, shared)))
      )
    })

    it("Store.layer is memoized by its options, and stores with different options on one backend share the data", async () => {
      const shared = backend()
      const [plain, small] = [Store.layer(shared), Store.layer(shared, { maxQueuedRequests: 2, keyHoldTime: 9 })]
      expect(Store.layer(shared, { keyHoldTime: 9, maxQueuedRequests: 2 })).toBe(small)
      expect(Store.layer(shared, { maxQueuedRequests: undefined as never })).toBe(plain)
      const look = Effect.all([Store.useSync(({ engine }) => engine.options.maxQueuedRequests), raw.get("a")])
      const both = Effect.all([Effect.andThen(raw.set("a", 1), look), Effect.provide(look, small)])
      expect(await Effect.runPromise(Effect.provide(both, plain))).toEqual([
        [65_536, 1],
        [2, 1]
      ])
    })

    it("an unknown or invalid option is refused", () => {
      for (const options of [{ maxQueued: 2 }, { maxQueuedRequests: 0 }, { keyHoldTime: Number.NaN }])
        expect(() => Store.layer(backend(), options)).toThrow(RangeError)
    })

    it("effects that are provided separately have their own stores, even if the Layer is the same", async () => {
      const store = Store.layer(backend())
      const count = Effect.flatMap(raw.get("n"), (n) => Effect.as(raw.set("n", n + 1), n + 1))
      const apart = Effect.provide(count, store)
      expect(await Effect.runPromise(Effect.all([apart, apart]))).toEqual([1, 1])
      expect(await Effect.runPromise(Effect.provide(Effect.all([apart, apart]), store))).toEqual([1, 2])
    })

    it("two engines on one backend share its data and nothing else", async () => {
      const service = name === "in memory" ? MemoryBackend.make() : later(MemoryBackend.make())
      const one = Store.layer(Layer.succeed(Backend, service))
      const two = Store.layer(Layer.succeed(Backend, service))
      await Effect.runPromise(
        Effect.gen(function* () {
          const engines = [yield* Effect.provide(Store, one), yield* Effect.provide(Store, two)]
          expect(engines[0]!.engine).not.toBe(engines[1]!.engine)
          yield* Effect.provide(raw.set("a", 1), one)
          expect(yield* Effect.provide(raw.get("a"), two)).toBe(1)
        })
      )
    })

    it("a transaction that reads nothing returns the store's latest version, even a foreign one", async () => {
      const service = name === "in memory" ? MemoryBackend.make() : later(MemoryBackend.make())
      const open = () => Store.layer(Layer.succeed(Backend, service))
      await Effect.runPromise(
        Effect.gen(function* () {
          const { version } = yield* Effect.provide(Tx.versioned(raw.set("a", 1)), open())
          expect((yield* Effect.provide(Tx.versioned(Effect.void), open())).version).toBe(version)
        })
      )
    })

    it("a fiber that waits for another transaction is released when the store is closed", () =>
      Effect.runPromise(
        Effect.gen(function* () {
          const scope = yield* Scope.make()
          const options = { keyHoldTime: 1e9, maxPriorityTime: 1e9 }
          const store = Context.get(yield* Layer.buildWithScope(Store.layer(backend(), options), scope), Store)
          const { keyQueues, localPriority } = store.engine
          const start = <A, E>(self: Effect.Effect<A, E, Store>) =>
            Effect.forkDetach(Effect.provideService(self, Store, store))
          keyQueues.startQueue("a")
          const holder = yield* start(Tx.transact(Effect.andThen(raw.get("a"), Effect.never)))
          for (let i = 0; i < 10; i++) yield* Effect.yieldNow
          const queued = yield* start(Tx.transact(raw.get("a")))
          const everything = new Footprint()
          everything.coverAll()
          localPriority.setForeign([{ reads: everything, sharedKey: "" }])
          const heldBack = yield* start(raw.set("b", 1))
          for (let i = 0; i < 10; i++) yield* Effect.yieldNow
          expect([queued.pollUnsafe(), heldBack.pollUnsafe()]).toEqual([undefined, undefined])
          yield* Scope.close(scope, Exit.void)
          expect(yield* Effect.flip(Fiber.join(queued))).toMatchObject({ reason: { _tag: "Closed" } })
          yield* Fiber.await(heldBack)
          yield* Fiber.interrupt(holder)
        })
      ))

    it("a named store is independent of the default one", async () => {
      const bills = rawOn(Billing)
      const program = Effect.gen(function* () {
        yield* raw.set("a", 1)
        yield* bills.set("a", 2)
        return [yield* raw.get("a"), yield* bills.get("a")]
      })
      const seen = await Effect.runPromise(
        program.pipe(Effect.provide([Store.layer(backend()), Billing.layer(backend())])) as Effect.Effect<Array<number>>
      )
      expect(seen).toEqual([1, 2])
    })

    it("the option `store` runs a transaction on a named store", async () => {
      // The raw operations are typed for the default store.
      const bills = rawOn(Billing) as unknown as {
        readonly get: (key: string) => Effect.Effect<number, never, Billing>
      }
      const n = await Effect.runPromise(
        Effect.provide(Tx.transactWith(bills.get("a"), { store: Billing }), Billing.layer(backend()))
      )
      expect(n).toBe(0)
    })
  })
}
