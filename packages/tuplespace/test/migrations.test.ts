/** A tuple space whose Schema changes: `migrate` rewrites its tuples and moves their index entries. */
import { assert, it } from "@effect/vitest"
import { Effect, Option, Schema } from "effect"
import { Migrations, Store } from "@weft/domain"
import * as StoreTupleSpace from "../src/StoreTupleSpace.ts"
import { any } from "../src/TupleSpace.ts"

const Old = Schema.Tuple([Schema.String, Schema.Int])
const tuple = Schema.Tuple([Schema.String, Schema.String])
const spaces = (rename: (kind: string) => string) => ({
  first: StoreTupleSpace.make("tasks", { tuple: Old, maxReturns: 1 }),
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
    assert.deepEqual(yield* third.takeDeadLetters, [["MAIL", "#1"]])
    yield* first.out(["mail", 4])
    assert.deepEqual(yield* second.takeAll(["MAIL", any]), [
      ["MAIL", "#2"],
      ["MAIL", "#3"]
    ])
    assert.equal((yield* Migrations.migrate(second)).rewritten, 1)
    assert.deepEqual(yield* third.takeIfPresent(["MAIL", any]), Option.some(["MAIL", "#4"] as const))
  }).pipe(Effect.provide(Store.layerMemory))
)

for (const [what, kind] of [
  ["stay", "mail"],
  ["change", "post"]
] as const) {
  it.live(`a leased tuple whose indexed fields ${what} is found when it has come back`, () =>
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

it.live("an older version does not move a tuple to another space without its new field", () =>
  Effect.gen(function* () {
    const fields = { id: Schema.Int }
    const older = { tuple: Schema.Tuple([Schema.Struct(fields)]) }
    const newer = { tuple: Schema.Tuple([Schema.Struct({ ...fields, note: Schema.optionalKey(Schema.String) })]) }
    const [from, into] = [StoreTupleSpace.make("from", older), StoreTupleSpace.make("into", older)]
    yield* StoreTupleSpace.make("from", newer).out([{ id: 1, note: "new" }])
    assert.include((yield* Effect.flip(from.collect([any], into))).message, "would lose")
    assert.deepEqual(yield* from.takeAll([any]), [[{ id: 1 }]])
  }).pipe(Effect.provide(Store.layerMemory))
)
