/**
 * Tests which stores `create`, `adopt` and `remove` of `Tenants` refuse, and what a refusal or a removal leaves behind.
 * The directory is the store that lists the tenants. `classOn` makes a `Tenants` class on a backend.
 */
import { Effect, Layer, Logger, Schema, Stream } from "effect"
import { Workflow } from "effect/workflow"
import { expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import { unavailable } from "../../src/backend/errors.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { partitionMarker } from "../../src/core/SystemKeys.ts"
import { jsonValue } from "../../src/core/values/JsonValue.ts"
import { Store, type StoreError, Tenants } from "../../src/index.ts"
import * as Operation from "../../src/stm/operations/Operation.ts"
import { Directory } from "../../src/tenants/Directory.ts"
import * as WeftWorkflow from "../../src/work/workflows/WeftWorkflow.ts"
import { Sim } from "../../testing/Sim.ts"
import { classOn, mails, noSuchTenant, Shared, tickets, withShared } from "../support/tenantSuite.ts"

const test = (name: string, body: () => Parameters<typeof withShared>[0]) =>
  it(name, () => new Sim().run(withShared(body())))

const messageOf = <R>(self: Effect.Effect<unknown, StoreError, R>) =>
  Effect.map(Effect.flip(self), ({ message }) => message)

/** Returns a backend that runs `before` ahead of each read and commit. */
const observed = (real: Backend["Service"], before: Effect.Effect<unknown, StoreError>) =>
  Layer.succeed(Backend, {
    ...real,
    sync: undefined,
    read: (request) => Effect.andThen(before, real.read(request)),
    commit: (requests) => Effect.andThen(before, real.commit(requests))
  })

test("create, adopt and remove refuse the store of a directory or a partition", () =>
  Effect.gen(function* () {
    const backend = MemoryBackend.byName()
    const Orgs = classOn(backend)
    const mark = Operation.make(Store, "mark", (tx) => tx.set(partitionMarker, jsonValue({ index: 0 })))
    yield* Effect.provide(mark, Store.layer(backend("partition")))
    yield* Effect.gen(function* () {
      yield* Orgs.create("acme")
      for (const name of ["directory", "partition"])
        for (const call of [Orgs.create(name), Orgs.adopt(name), classOn(() => backend(name)).remove("acme")]) {
          const message = yield* messageOf(call)
          expect(message).toContain(`is a ${name}`)
          expect(message).not.toContain("adopt")
        }
      expect(yield* Stream.runCollect(Orgs.names)).toEqual(["acme"])
    }).pipe(Effect.provide(Shared.layer(backend("directory"))))
  }))

test("a refused `create` creates no tenant, and its name can still be adopted", () =>
  Effect.gen(function* () {
    const backend = MemoryBackend.byName()
    const Orgs = classOn(backend)
    const state = Effect.map(new Directory("Tenants", Shared).entryOf("old"), (entry) => entry?.state)
    yield* Effect.provide(tickets.set("a", "a"), Store.layer(backend("old")))
    yield* Effect.flip(Orgs.create("old"))
    expect(yield* state).toBe("refused")
    expect(yield* Effect.flip(Orgs.remove("old"))).toMatchObject(noSuchTenant)
    yield* Effect.flip(classOn(() => observed(MemoryBackend.make(), unavailable("down"))).create("old"))
    expect(yield* state).toBe("creating")
    yield* Orgs.adopt("old")
    yield* Effect.provide(tickets.set("a", "a"), Store.layer(backend("other")))
    yield* Orgs.create("other").pipe(Effect.flip, Effect.andThen(Orgs.adopt("other")))
    // A refusal does not close a tenant that exists.
    yield* Orgs.remove("other")
    yield* Effect.flip(classOn(() => backend("other")).adopt("old"))
    expect(yield* Effect.provide(tickets.keys(), Orgs.store("old"))).toEqual(["a"])
  }))

const Escalate = Workflow.make("Escalate", { payload: { id: Schema.String }, idempotencyKey: ({ id }) => id })

const work = Layer.mergeAll(
  Layer.effectDiscard(Effect.forkScoped(mails.worker(() => Effect.never))),
  Layer.effectDiscard(mails.declareSchedules([], { name: "app" })),
  Layer.provide(
    Escalate.toLayer(() => Effect.void),
    WeftWorkflow.layer()
  )
)

for (const isGuarded of [true, false])
  test(`workers stop quietly when their tenant is removed, ${isGuarded ? "inside get" : "in a plain store"}`, () =>
    Effect.gen(function* () {
      let calls = 0
      const logs: Array<string> = []
      const logger = Logger.make(({ logLevel, message }) => void logs.push(`${logLevel}: ${message}`))
      const store = MemoryBackend.make()
      const backend = () =>
        observed(
          store,
          Effect.sync(() => calls++)
        )
      class Orgs extends Tenants.Service<Orgs>()("Tenants", { directory: Shared, backend, layer: work }) {}
      const opened: Layer.Layer<Store, StoreError, Shared> = isGuarded
        ? Layer.provide(Orgs.get("a"), Orgs.layer)
        : Layer.provideMerge(work, Store.layer(backend()))
      yield* Orgs.create("a")
      yield* Effect.gen(function* () {
        yield* Effect.andThen(mails.add("a"), Effect.sleep("1 second"))
        yield* Effect.andThen(Orgs.remove("a"), Effect.sleep("1 second"))
        calls = 0
        yield* Effect.sleep("10 minutes")
        expect(yield* Effect.flip(tickets.set("a", "a"))).toMatchObject(noSuchTenant)
        // A call would create the store anew, if it has been deleted.
        if (isGuarded) expect(calls).toBe(0)
      }).pipe(Effect.provide(Layer.provideMerge(opened, Logger.layer([logger]))))
      expect(logs).toEqual(isGuarded ? ["Info: The tenant was removed, so its work in this process has stopped"] : [])
    }))
