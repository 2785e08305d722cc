/**
 * Operations behave the same with a codec that has transformations or is asynchronous (`waiting`) as with a plain
 * Schema.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { expect, it } from "vitest"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import * as DRef from "../../../src/data/collections/DRef.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import { migration } from "../../../src/data/schema/migrations/Migration.ts"
import { Sim } from "../../../testing/Sim.ts"
import { farStore } from "../../stm/verify/support/farStore.ts"
import { kindNames, lostUpdateLaw } from "../../support/collections/lostUpdateLaw.ts"
import { openProcess } from "../../support/FarStore.ts"
import { waiting, withDefault } from "../../support/schemas/schemaKinds.ts"

const simulate = (body: () => Generator<Effect.Effect<any, any, Scope.Scope>, void, any>) =>
  new Sim({ idleIterations: 1 }).run(Effect.scoped(Effect.gen(body)))

const key = Schema.String
const Mutable = Schema.Struct({ n: Schema.mutableKey(Schema.Int) })
const increment = <A extends { n: number }>(value: A) => Object.assign(value, { n: value.n + 1 })

it.for(kindNames)("no update is lost with %s", (kind) =>
  simulate(function* () {
    const open = Effect.map(farStore()({ hasCache: true }), ({ run }) => run)
    yield* lostUpdateLaw(kind, [yield* open, yield* open])
  })
)

it.for([
  ["a default", withDefault],
  ["a codec that waits", waiting(Schema.String)]
] as const)("a refused write registers no Schema with %s", ([, plan]) =>
  simulate(function* () {
    const { run } = yield* farStore()()
    const refused = DMap.make("map", { key, value: Schema.Struct({ plan, n: Schema.Int }) })
    const { reason } = yield* Effect.flip(run(refused.set("a", { plan: "paid", n: 0.5 })))
    expect(reason._tag).toBe("InvalidInput")
    yield* run(DMap.make("map", { key, value: Schema.Boolean }).set("a", true))
  })
)

it("an update callback that reruns after a fetch gets an unmutated argument", () =>
  simulate(function* () {
    const { run } = yield* farStore()()
    const ref = DRef.make("ref", { value: waiting(Mutable), initial: { n: 0 } })
    // The first write fetches the stored Schemas, after the function has run.
    expect(yield* run(ref.updateAndGet(increment))).toEqual({ n: 1 })
  }))

it("entries with the same bytes don't share a mutable value", () =>
  simulate(function* () {
    const { run } = yield* farStore()()
    const map = DMap.make("map", { key, value: waiting(Mutable) })
    for (const each of ["a", "b"]) yield* run(map.set(each, { n: 0 }))
    expect((yield* run(map.values())).map(increment)).toEqual([{ n: 1 }, { n: 1 }])
  }))

it("an older release detects that its callback has mutated a newer release's value in place", () =>
  simulate(function* () {
    const { run } = yield* farStore()()
    const fields = { ...Mutable.fields, plan: waiting(Schema.String) }
    const older = DMap.make("map", { key, value: Schema.Struct(fields) })
    const newer = DMap.make("map", { key, value: Schema.Struct({ ...fields, note: Schema.optionalKey(key) }) })
    yield* run(older.set("a", { n: 0, plan: "paid" }))
    yield* run(newer.set("a", { n: 0, plan: "paid" }))
    yield* run(newer.set("b", { n: 0, plan: "paid", note: "keep me" }))
    yield* run(older.update("a", increment))
    expect(yield* run(newer.get("a"))).toEqual(Option.some({ n: 1, plan: "paid" }))
    yield* run(older.modify("b", increment))
    expect(yield* run(newer.get("b"))).toEqual(Option.some({ n: 1, plan: "paid", note: "keep me" }))
  }))

it("a migration that changes a kept field in place is refused", () =>
  simulate(function* () {
    const { run } = yield* farStore()()
    const from = Schema.Struct({ ...Mutable.fields, old: waiting(Schema.String) })
    yield* run(DMap.make("map", { key, value: from }).set("a", { n: 0, old: "" }))
    const map = DMap.make("map", {
      key,
      value: Schema.Struct({ ...Mutable.fields, plan: waiting(Schema.String) }),
      migrations: [migration(from, (value) => ({ n: increment(value).n, plan: value.old }))]
    })
    expect((yield* Effect.flip(run(map.get("a")))).message).toContain('changes the field "n"')
  }))

it("an operation that runs in the middle of another does not use the other's memoized codec results", () =>
  simulate(function* () {
    const { run } = yield* openProcess(MemoryBackend.make())
    const map = DMap.make("map", { key, value: waiting(Schema.String) })
    yield* run(map.set("a", "old"))
    const signal = Deferred.makeUnsafe<void>()
    const other = yield* Effect.forkChild(run(Effect.andThen(Deferred.await(signal), map.set("b", "other"))), {
      startImmediately: true
    })
    // This resumes the other fiber synchronously, as a read does that releases a contended key.
    const resumeOther = () => {
      Deferred.doneUnsafe(signal, Effect.void)
      return "new"
    }
    yield* run(map.update("a", resumeOther))
    yield* Fiber.join(other)
    expect(yield* run(map.values())).toEqual(["new", "other"])
  }))
