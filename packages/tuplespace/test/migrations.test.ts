/** A tuple space whose Schema changes: `migrate` rewrites its tuples and moves their index entries. */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Option, Schema, Stream } from "effect"
import { Migrations, Store, Tx } from "@weft/domain"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { Operation } from "@weft/domain/unstable"
import type { StoreError } from "@weft/domain/StoreError"
import { rangeOf } from "../src/internal/SpaceKeys.ts"
import { until } from "@weft/domain/test/until"
import * as StoreTupleSpace from "../src/StoreTupleSpace.ts"
import { any } from "../src/TupleSpace.ts"
import { deadTuples } from "./support/tuples/testHelpers.ts"

const Old = Schema.Tuple([Schema.String, Schema.Int])
const tuple = Schema.Tuple([Schema.String, Schema.String])
const spaces = (rename: (kind: string) => string) => ({
  first: StoreTupleSpace.make("tasks", { tuple: Old, maxDeliveries: 2, redeliverAfter: 0 }),
  second: StoreTupleSpace.make("tasks", {
    tuple,
    migrations: [Migrations.migration(Old, ([kind, n]) => [rename(kind), `#${n}`] as const)]
  }),
  third: StoreTupleSpace.make("tasks", { tuple })
})

it.live("tuples are found by their new fields, in their old order, once they are migrated", () =>
  Effect.gen(function* () {
    const { first, second, third } = spaces((kind) => kind.toUpperCase())
    yield* Effect.forEach([1, 2, 3], (n) => first.out(["mail", n]))
    // Builds the index of the first field.
    yield* first.read(["mail", any])
    for (let i = 0; i < 2; i++)
      yield* Effect.exit(Effect.scoped(Effect.andThen(first.takeLeased(["mail", 1]), Effect.fail("no"))))
    assert.include((yield* Effect.flip(second.count([any, any]))).message, "Run Migrations.migrate")
    assert.equal((yield* Migrations.check([second]))[0]?.severity, "error")
    assert.equal((yield* Migrations.migrate(second)).rewritten, 3)
    assert.deepEqual(yield* deadTuples(third), [["MAIL", "#1"]])
    assert.include((yield* Effect.flip(first.out(["mail", 4]))).message, "must not write")
    assert.equal((yield* Effect.flip(first.readIfPresent(["mail", 2]))).reason._tag, "SchemaMismatch")
    assert.deepEqual(yield* second.takeAll(["MAIL", any]), [
      ["MAIL", "#2"],
      ["MAIL", "#3"]
    ])
    assert.deepEqual(yield* third.takeIfPresent(["MAIL", any]), Option.none())
    yield* third.retryDeadLetters()
    assert.deepEqual(yield* second.takeAll(["MAIL", any]), [["MAIL", "#1"]])
  }).pipe(Effect.provide(Store.layerMemory))
)

for (const [what, kind] of [
  ["stay", "mail"],
  ["change", "post"]
] as const) {
  it.live(`a leased tuple whose indexed fields ${what} in a migration is found after its lease`, () =>
    Effect.gen(function* () {
      const { second, third } = spaces(() => kind)
      const first = StoreTupleSpace.make("tasks", { tuple: Old })
      yield* first.out(["mail", 1])
      const duringLease = Effect.andThen(first.takeLeased(["mail", any]), Effect.result(Migrations.migrate(second)))
      const result = yield* Effect.scoped(duringLease)
      assert.equal(result._tag, what === "stay" ? "Success" : "Failure")
      if (result._tag === "Failure") yield* Migrations.migrate(second)
      assert.deepEqual(yield* third.take([kind, any]), [kind, "#1"])
    }).pipe(Effect.provide(Store.layerMemory))
  )
}

it.live("an older release moves a tuple to another space with its new field, and a changed copy without it", () =>
  Effect.gen(function* () {
    const fields = { id: Schema.Int }
    const older = { tuple: Schema.Tuple([Schema.Struct(fields)]) }
    const newer = { tuple: Schema.Tuple([Schema.Struct({ ...fields, note: Schema.optionalKey(Schema.String) })]) }
    const [from, into] = [StoreTupleSpace.make("from", older), StoreTupleSpace.make("into", older)]
    const [newFrom, newInto] = [StoreTupleSpace.make("from", newer), StoreTupleSpace.make("into", newer)]
    yield* newInto.out([{ id: 0 }])
    yield* newFrom.out([{ id: 1, note: "forwarded" }])
    yield* from.copyCollect([any], into)
    yield* Tx.transact(Effect.flatMap(from.take([any]), (tuple) => into.out(tuple)))
    yield* newFrom.out([{ id: 2, note: "copied" }])
    yield* Tx.transact(Effect.flatMap(from.take([any]), ([{ id }]) => into.out([{ id: id + 1 }])))
    const expected = [[{ id: 0 }], [{ id: 1, note: "forwarded" }], [{ id: 1, note: "forwarded" }], [{ id: 3 }]] as const
    assert.deepEqual(yield* newInto.takeAll([any]), expected)
  }).pipe(Effect.provide(Store.layerMemory))
)

const paying = <const M extends ReadonlyArray<string>>(methods: M) =>
  StoreTupleSpace.make("payments", { tuple: Schema.Tuple([Schema.Int, Schema.Literals(methods)]), maxDeliveries: 1 })

it.live("a tuple that a process can't read fails the operations that it may match, until it is removed", () =>
  Effect.gen(function* () {
    const [older, newer] = [paying(["card"]), paying(["card", "voucher"])]
    yield* older.out([2, "card"])
    yield* older.read([2, any])
    yield* newer.out([1, "voucher"])
    yield* Effect.exit(Effect.scoped(Effect.andThen(newer.takeLeased([1, any]), Effect.fail("no"))))
    yield* newer.out([1, "voucher"])
    yield* older.out([1, "card"])
    const template = [1, any] as const
    for (const operation of [
      older.take(template),
      older.read(template),
      older.takeIfPresent(template),
      older.readIfPresent(template),
      older.takeAll(template),
      older.count(template)
    ]) {
      assert.equal((yield* Effect.flip<unknown, StoreError, Store>(operation)).reason._tag, "Undecodable")
    }
    assert.deepEqual(yield* deadTuples(older), [undefined])
    assert.equal(yield* older.count([2, any]), 1)
    assert.equal(yield* Migrations.removeUnreadable(older), 2)
    assert.deepEqual(yield* Effect.all([newer.takeAll(template), deadTuples(newer)]), [[[1, "card"]], []])
    assert.deepEqual(yield* newer.takeAll([any, any]), [[2, "card"]])
    const entries = rangeOf(encode([older.name, false]))
    assert.deepEqual(yield* Operation.make(Store, "entries", (tx) => tx.range(entries)), [])
  }).pipe(Effect.provide(Store.layerMemory))
)

it.live("a tuple that its migration can't convert can be removed, and the other old tuples stay", () =>
  Effect.gen(function* () {
    const { first, second } = spaces((kind) => kind.repeat(kind === "bad" ? -1 : 1))
    yield* Effect.forEach(["bad", "mail"], (kind) => first.out([kind, 1]))
    assert.equal(yield* Migrations.removeUnreadable(second), 1)
    yield* Migrations.migrate(second)
    assert.deepEqual(yield* second.takeAll([any, any]), [["mail", "#1"]])
  }).pipe(Effect.provide(Store.layerMemory))
)

it.live("takes, reads and listeners that wait are notified of a new tuple that they can't read", () =>
  Effect.gen(function* () {
    const [older, newer] = [paying(["card"]), paying(["card", "voucher"])]
    const listener = yield* Effect.forkChild(Stream.runHead(older.notify([any, any])))
    const other = yield* Effect.forkChild(older.take([2, any]))
    const waiting = yield* Effect.forEach([older.take([1, any]), older.read([1, any])], (each) =>
      Effect.forkChild(Effect.flip(each))
    )
    yield* until(Effect.map(older.interests, ({ length }) => length === 3))
    yield* newer.out([1, "voucher"])
    for (const error of yield* Fiber.joinAll(waiting)) assert.equal(error.reason._tag, "Undecodable")
    assert.deepEqual(yield* Fiber.join(listener), Option.some({ _tag: "Missed", count: 1 } as const))
    yield* newer.out([2, "card"])
    assert.deepEqual(yield* Fiber.join(other), [2, "card"])
    assert.deepEqual(yield* newer.take([1, any]), [1, "voucher"])
  }).pipe(Effect.provide(Store.layerMemory))
)
