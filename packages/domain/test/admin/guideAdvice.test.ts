/**
 * Tests that the steps of the guide "Changing your data" work for each Schema change that needs a migration, and that
 * the advice in error messages works. `step1` is the old release with a reverse migration, and `step2` the new release.
 */
import { assert, it } from "@effect/vitest"
import { Effect, Logger, Schema } from "effect"
import { DMap, Migrations, Store } from "../../src/index.ts"
import { fails, gives } from "../support/collections/migrationLaws.ts"

type Fields = Readonly<Record<string, Schema.Codec<any, any>>>

const [int, text] = [Schema.Int, Schema.String]
const note = Schema.optionalKey(text)
/** What the error advises for a Schema that the collection has had before. */
const bumpedVersion = { id: int.annotate({ storedVersion: 2 }) }
const struct = (fields: Fields) => Schema.Struct({ id: int, ...fields }) as Schema.Codec<any, any>
const inMemory = Effect.provide([Store.layerMemory, Logger.layer([])])

const release = (fields: Fields, ...migrations: Array<Migrations.Migration<any, any>>) =>
  DMap.indexed("map", {
    key: int,
    value: struct(fields),
    migrations,
    indexes: { id: { key: int, of: ({ id }) => [id], unique: true } }
  })

/** A Schema, and the value that all entries have under it. */
type Side = readonly [Fields, object]

/** Each change lists the Schema and value before it and after it, and then any Schemas of still earlier releases. */
const changes: Record<string, readonly [Side, Side, ...Array<Fields>]> = {
  "add a required field": [
    [{}, {}],
    [{ plan: text }, { plan: "free" }]
  ],
  "add a check": [
    [{ n: int }, { n: -1 }],
    [{ n: int.check(Schema.isGreaterThan(0)) }, { n: 1 }]
  ],
  "remove a field": [
    [{ n: int }, { n: 1 }],
    [{}, {}]
  ],
  "remove an optional field": [
    [{ note }, {}],
    [{}, {}]
  ],
  "remove the optional field of the last release": [[{ note }, {}], [bumpedVersion, {}], {}],
  "remove the optional field of the last of three releases": [
    [{ note, tag: note }, {}],
    [{ ...bumpedVersion, note }, {}],
    {},
    { note }
  ],
  "require an optional field": [[{ note }, {}], [{ note: text }, { note: "" }], {}],
  "rename a field": [
    [{ n: int }, { n: 1 }],
    [{ m: int }, { m: 1 }]
  ],
  "rename an optional field": [[{ note }, {}], [{ remark: note }, {}], {}],
  "change a type": [
    [{ n: int }, { n: 1 }],
    [{ n: text }, { n: "1" }]
  ],
  "allow null": [
    [{ n: int }, { n: 0 }],
    [{ n: Schema.NullOr(int) }, { n: null }]
  ],
  "change a meaning": [
    [{ n: int }, { n: 1 }],
    [
      { n: Schema.Number, unit: note },
      { n: 100, unit: "cent" }
    ]
  ],
  "change a transformation": [
    [{ n: Schema.FiniteFromString }, { n: 1 }],
    [{ n: Schema.FiniteFromString.annotate({ storedAs: "cents" }) }, { n: 100 }]
  ]
}

for (const [name, [[before, old], [after, next], ...earlier]] of Object.entries(changes)) {
  it.effect(`${name}: the rolling deploy works, and so do its rollback and a redeploy`, () =>
    Effect.gen(function* () {
      const [up, down] = [({ id }: any) => ({ id, ...next }), ({ id }: any) => ({ id, ...old })]
      const step1 = () => release(before, Migrations.migrationBack(struct(after), down, { up }))
      const step2 = () => release(after, Migrations.migration(struct(before), up))
      let size = 0
      const assertWorks = Effect.fnUntraced(function* (map: ReturnType<typeof release>, valueOf: typeof up) {
        assert.deepEqual(
          (yield* Migrations.check([map])).flatMap(({ message, severity }) => (severity === "error" ? [message] : [])),
          [],
          `at size ${size}`
        )
        yield* map.set(size, valueOf({ id: size++ }))
        yield* gives(
          map.by.id.entries(),
          Array.from({ length: size }, (_, id) => [id, valueOf({ id })])
        )
      })
      for (const fields of [...earlier, before]) yield* assertWorks(release(fields), down)
      for (let round = 0; round < 2; round++) {
        for (let i = 0; i < 2; i++) yield* Effect.andThen(assertWorks(step1(), down), assertWorks(step2(), up))
        yield* Migrations.migrate(step2())
        yield* assertWorks(release(after), up)
        yield* Migrations.migrate(step1(), { ahead: true })
        yield* Effect.andThen(assertWorks(step1(), down), assertWorks(step2(), up))
        yield* Migrations.migrate(step1())
        yield* assertWorks(release(before), down)
      }
    }).pipe(inMemory)
  )
}

it.effect("following the advice of each error completes the rollback of a required field", () =>
  Effect.gen(function* () {
    const up = ({ id }: any) => ({ id, plan: "free" })
    const back = (options: Migrations.BackOptions<any, any>) =>
      release(
        {},
        Migrations.migrationBack(struct({ plan: text }), ({ id }) => ({ id }), options)
      )
    const next = release({ plan: text }, Migrations.migration(struct({}), up))
    yield* release({}).set(1, { id: 1 })
    yield* next.set(2, { id: 2, plan: "paid" })
    yield* Migrations.migrate(next)
    yield* fails(Migrations.migrate(release({})), "SchemaMismatch", /give this release a migrationBack/)
    yield* fails(Migrations.migrate(back({})), "Undecodable", /give it `up`/)
    yield* fails(Migrations.migrate(back({ up })), "Undecodable", /`allowLoss: true`/)
    yield* next.set(3, { id: 3, plan: "paid" })
    yield* Migrations.migrate(back({ allowLoss: true }))
    yield* release({}).set(4, { id: 4 })
    yield* gives(release({}).by.id.keys(), [1, 2, 3, 4])
  }).pipe(inMemory)
)

it.effect("layerCheck rejects a migration to a Schema used before, whose old values would skip the migration", () =>
  Effect.gen(function* () {
    const running = { n: int, note }
    const inCents = (field: string) =>
      release(
        { [field]: int },
        Migrations.migration(struct(running), ({ id, n }) => ({ id, [field]: 100 * n }))
      )
    yield* release({ n: int }).set(1, { id: 1, n: 1 })
    yield* release(running).set(2, { id: 2, n: 2 })
    yield* fails(Effect.provide(Effect.void, Migrations.layerCheck([inCents("n")])), "SchemaMismatch", /has had before/)
    assert.deepEqual(
      (yield* inCents("cents").values()).map(({ cents }) => cents),
      [100, 200]
    )
  }).pipe(inMemory)
)
