/**
 * Opening a collection must not compare all pairs of its past Schemas (`Comparison`). A Schema is retired once
 * `migrate` has converted all its values. The history is the store's record of migrations and retired Schemas.
 * `test/year` bounds the cost of a whole startup.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { describe, expect, it } from "vitest"
import { DRef, Migrations, Store } from "../../../src/index.ts"
import * as Shape from "../../../src/core/values/Shape.ts"
import { counts, isCompatible, isSame, ShapeMap } from "../../../src/core/values/ShapeOrder.ts"
import { Comparison } from "../../../src/data/schema/registry/Comparison.ts"
import { formatHistory, parseHistory } from "../../../src/data/schema/registry/historyText.ts"
import type { PreparedMigration } from "../../../src/data/schema/migrations/Migration.ts"
import { maxCachedChars, parseOnce } from "../../../src/data/schema/registry/parsedTexts.ts"
import { type Description, type History, noHistory } from "../../../src/data/schema/registry/SchemaCells.ts"

const releases = 40
const upTo = (end: number) => Array.from({ length: end }, (_, i) => i)
const flags = (n: number, flag: Schema.Top) => Schema.Struct(Object.fromEntries(upTo(n).map((i) => [`flag${i}`, flag])))

/** The Schema of a field in release `n`. Each change comes with a migration. */
const changes: Record<string, (n: number) => Schema.Top> = {
  "a required field": (n) => flags(n, Schema.Boolean),
  "an optional field": (n) => flags(n, Schema.optionalKey(Schema.Boolean)),
  "a renamed field in a list": (n) => Schema.Array(Schema.Struct({ [`price${n}`]: Schema.Int })),
  "a renamed literal": (n) => Schema.Literals(["open", `closed${n}`]),
  "a version": (n) => Schema.Int.annotate({ storedVersion: n + 1 })
}

/** The `from` of the migrations in release `n`. */
type MigrationSources = (n: number) => ReadonlyArray<number>

const last: MigrationSources = (n) => [n - 1]

let collections = 0

/** Makes a collection whose releases have all finished their migrations. Nothing is cached about its shapes. */
const agedCollection = (change: (n: number) => Schema.Top, inCode: MigrationSources) => {
  const field = `field${collections++}`
  const shapes = upTo(releases + 2).map((n) => Shape.of(Schema.Struct({ [field]: change(n) })))
  const descriptionOf = (n: number): Description => ({ format: 1, kind: "DRef", key: undefined, value: shapes[n] })
  const steps = upTo(releases).flatMap((n) => inCode(n + 1).map((from) => ({ from: shapes[from]!, n: n + 1 })))
  const history: History = {
    ...noHistory,
    migrations: steps.map(({ from, n }) => ({ from, to: n + 1 })),
    readThrough: steps.map(({ from, n }) => ({ from, to: shapes[n]!, after: n })),
    retired: upTo(releases).map((n) => n + 1)
  }
  const text = formatHistory(history)
  const registered = upTo(releases + 1).map((n) => ({
    key: `${n}`,
    name: "c",
    number: n + 1,
    text: JSON.stringify(descriptionOf(n))
  }))
  const compare = (n: number, froms: ReadonlyArray<number>, firstWritten = 0) => {
    const migrations = froms.map((from) => ({ shape: shapes[from] }) as PreparedMigration)
    const declared = { name: "c", description: descriptionOf(n), text: JSON.stringify(descriptionOf(n)), migrations }
    return new Comparison(declared, {
      registered: registered.slice(firstWritten),
      history: { ...history, ...parseHistory(text) }
    })
  }
  return { compare, history, text }
}

describe.for(Object.entries(changes))("after many migrations for %s", ([, change]) => {
  it.for<readonly [string, number, MigrationSources, ReadonlyArray<number>]>([
    ["no migration", releases, last, []],
    ["its migration", releases, last, last(releases)],
    ["all migrations", releases, upTo, upTo(releases)],
    ["a new migration", releases + 1, last, last(releases + 1)]
  ])("a release with %s compares a few pairs of shapes for each Schema", ([, release, inCode, froms]) => {
    const comparison = agedCollection(change, inCode).compare(release, froms)
    const before = counts.pairs
    const verdicts = comparison.stored.registered.map((schema) => comparison.verdictOn(schema))
    expect(verdicts.flatMap(({ mismatch }) => mismatch ?? [])).toEqual([])
    expect(comparison.unusedMigrations(verdicts)).toEqual([])
    expect(comparison.unrecorded(verdicts).shapes).toHaveLength(release - releases)
    expect(comparison.migratedFrom).toHaveLength(release)
    expect(counts.pairs - before).toBeLessThan(10 * releases)
    // A value of a retired schema may still turn up.
    expect(verdicts[0]!.reading?.how).toBe(froms.includes(0) ? "migrate" : "refuse")
  })
})

it("a migration from a retired Schema back to an earlier Schema is refused", () => {
  const comparison = agedCollection(changes["a required field"]!, last).compare(1, [2])
  expect(comparison.verdictOn(comparison.stored.registered[2]!).mismatch?.message).toContain("has had before")
})

it("a migration back to an earlier Schema is refused even if only the history records that Schema", () => {
  const comparison = agedCollection(changes["a required field"]!, last).compare(0, [1], 1)
  expect(comparison.verdictOn(comparison.stored.registered[0]!).mismatch?.message).toContain("has had before")
})

it("a cached comparison is not reused for a store with the same history but other Schemas", () => {
  const comparison = agedCollection(changes["a version"]!, last).compare(releases, [])
  const { history, registered } = comparison.stored
  const withLast = (change: object) => registered.with(releases, { ...registered.at(-1)!, ...change })
  const stores = [withLast({}), withLast({ text: "{}" }), withLast({ key: "other" }), registered.slice(0, -1)]
  expect(stores.map((each) => comparison.isWith({ history, registered: each }))).toEqual([true, false, false, false])
})

it("shapes that differ only beyond their outlines (fingerprints) are compatible, but not the same", () => {
  const deep = (leaf: Schema.Top) => Shape.of(upTo(9).reduce<Schema.Top>((inner) => Schema.Struct({ inner }), leaf))
  const [narrow, wide] = [deep(Schema.Literal("a")), deep(Schema.Literals(["a", "b"]))]
  expect([isCompatible(narrow, wide), isSame(narrow, wide), isSame(wide, narrow)]).toEqual([true, false, false])
  expect(new ShapeMap([[narrow, "narrow"]]).get(wide)).toBeUndefined()
  // The shape with 501 fields has an outline that ends a level earlier.
  const withFlags = (count: number) => Shape.of(flags(count, Schema.optionalKey(Schema.Boolean)))
  expect(isCompatible(withFlags(1), withFlags(501))).toBe(true)
})

it("a handle notices a new Schema that has not changed the history", async () => {
  const priceOf = <S extends Schema.Codec<any>>(value: S, initial: S["Type"]) => DRef.make("price", { value, initial })
  const value = Schema.Struct({ cents: Schema.Int })
  const migrations = [Migrations.migration(Schema.Int, (cents) => ({ cents }))]
  const running = DRef.make("price", { value, initial: { cents: 0 }, migrations })
  const next = priceOf(Schema.Struct({ ...value.fields, note: Schema.optionalKey(Schema.String) }), { cents: 0 })
  const program = Effect.gen(function* () {
    yield* priceOf(Schema.Int, 0).set(1)
    yield* Migrations.migrate(running)
    yield* Migrations.check([running])
    yield* next.set({ cents: 2 })
    return yield* running.get
  })
  expect(await Effect.runPromise(Effect.provide(program, Store.layerMemory))).toEqual({ cents: 2 })
})

it("a serialized history contains each shape only once", () => {
  const { history, text } = agedCollection(changes["a required field"]!, upTo)
  expect(text.match(/"flag0"/g)).toHaveLength(releases)
  expect(JSON.stringify(parseHistory(text))).toHaveLength(JSON.stringify(history).length)
  expect(formatHistory(parseHistory(text))).toHaveLength(text.length)
})

describe("the cache of parsed texts", () => {
  const parse = (text: string) => ({ length: text.length })

  it("evicts the least recently used text when it is full", () => {
    const [a, b, c] = ["a", "b", "c"].map((letter) => letter.repeat(0.4 * maxCachedChars)) as [string, string, string]
    const [parsedA, parsedB] = [parseOnce(a, parse), parseOnce(b, parse)]
    parseOnce(a, parse)
    parseOnce(c, parse)
    expect(parseOnce(a, parse)).toBe(parsedA)
    expect(parseOnce(b, parse)).not.toBe(parsedB)
  })

  it("caches the same text separately for each parser", () => {
    parseOnce("[]", JSON.parse)
    expect(parseOnce("[]", parse)).toEqual({ length: 2 })
  })
})
