/**
 * Tests that a tenant's store caches a successful `Migrations.layerCheck`. That check reads the stored entries, to see
 * whether a release of the application can use them. Opening the tenant again with the same collections, Schemas and
 * indexes does not scan the entries again.
 */
import { Duration, Effect, Layer, Logger, Schema } from "effect"
import { expect, it } from "vitest"
import { isBackedUp } from "../../src/admin/backup/Restorer.ts"
import { Backend, type Capabilities } from "../../src/backend/Backend.ts"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { passedChecks } from "../../src/core/SystemKeys.ts"
import { DMap, Migrations, Store, Tenants, Tx } from "../../src/index.ts"
import { Sim } from "../../testing/Sim.ts"

/** Whenever a process opens an index, it samples this many entries at each end of a map. A scan begins with as many. */
const sampled = 16
const size = 40
const key = Schema.Int
const Order = Schema.Struct({ text: Schema.String })
const plain = (name = "orders") => DMap.make(name, { key, value: Order })
const indexed = (of: (order: typeof Order.Type) => ReadonlyArray<string>, name = "orders") =>
  DMap.indexed(name, { key, value: Order, indexes: { byText: { key: Schema.String, of, unique: true } } })
const byText = ({ text }: typeof Order.Type) => [text]
const withDefault = (count: number) => {
  const field = Schema.Int.pipe(Schema.withDecodingDefaultKey(Effect.succeed(count)))
  return DMap.make("orders", { key, value: Schema.Struct({ ...Order.fields, count: field }) })
}
const migrated = (up: (order: typeof Order.Type) => string) =>
  DMap.make("orders", { key, value: Schema.String, migrations: [Migrations.migration(Order, up)] })

type Check = Layer.Layer<never, unknown, Store>

/** One store whose reads take a millisecond. */
class World {
  private readonly server = MemoryBackend.make()
  private hasReadAll = false
  capabilities: Capabilities = { ...this.server.capabilities, reach: "network" }

  private readonly backend = Layer.sync(Backend, () => ({
    ...this.server,
    capabilities: this.capabilities,
    sync: undefined,
    read: (request) =>
      Effect.map(Effect.delay(this.server.read(request), 1), (reply) => {
        this.hasReadAll ||= reply.ranges.some(({ length }) => length > sampled)
        return reply
      })
  }))

  /** The version at which a passed check was last stored. */
  readonly lastPass = Effect.sync(() => this.server.sync!.cell(passedChecks)?.version)

  readonly directly = Effect.provide(Store.layer(this.backend))

  /** Whether an effect reads all entries of `orders`. */
  reads<E>(self: Effect.Effect<unknown, E>) {
    return Effect.suspend(() => {
      this.hasReadAll = false
      return Effect.map(self, () => this.hasReadAll)
    })
  }

  /** Opens the store as a tenant in a new process. Returns whether that has read all entries. */
  open(layer: Check) {
    const backend = () => this.backend
    class Orgs extends Tenants.Service<Orgs>()("Tenants", { backend, layer }) {}
    return this.reads(Effect.provide(Effect.void, Layer.provide(Orgs.get("acme"), Orgs.layer)))
  }
}

const test = (name: string, body: (world: World) => Effect.Effect<void, unknown>) =>
  it(name, () => {
    const [world, orders] = [new World(), plain()]
    const fill = Tx.transact(Effect.forEach(Array(size).keys(), (i) => orders.set(i, { text: `${i}` })))
    return new Sim({ seed: 1 }).run(Effect.provide(Effect.andThen(world.directly(fill), body(world)), Logger.layer([])))
  })

const { layerCheck } = Migrations

const changes: Record<string, readonly [Check, Check]> = {
  "a Schema": [
    layerCheck([plain()]),
    layerCheck([
      DMap.make("orders", { key, value: Schema.Struct({ ...Order.fields, note: Schema.optionalKey(Schema.String) }) })
    ])
  ],
  "a default": [layerCheck([withDefault(1)]), layerCheck([withDefault(2)])],
  "a migration": [layerCheck([migrated(({ text }) => text)]), layerCheck([migrated(({ text }) => text.trim())])],
  "the indexes": [layerCheck([plain()]), layerCheck([indexed(byText)])],
  "the code of an index": [layerCheck([indexed(byText)]), layerCheck([indexed(({ text }) => [text.trim()])])],
  maxIndexEntries: [layerCheck([plain()], { maxIndexEntries: sampled + 1 }), layerCheck([plain()])]
}

for (const [name, [before, after]] of Object.entries(changes)) {
  test(`two releases that differ in ${name} each read the entries once`, (world) =>
    Effect.gen(function* () {
      const open = (check: Check) => Effect.all({ reads: world.open(check), pass: world.lastPass })
      const all = yield* Effect.forEach([before, before, after, after, before], open)
      expect(all.map(({ reads }) => reads)).toEqual([true, false, true, false, false])
      expect(new Set(all.map(({ pass }) => pass)).size).toBe(2)
    }))
}

test("the first write under a new Schema makes only the other releases check again", (world) =>
  Effect.gen(function* () {
    const openBoth = Effect.all([world.open(layerCheck([plain()])), world.open(layerCheck([withDefault(1)]))])
    yield* openBoth
    yield* world.directly(withDefault(1).set(0, { text: "new", count: 2 }))
    expect(yield* openBoth).toEqual([true, false])
  }))

test("a failed check is not cached, and fails again", (world) =>
  Effect.gen(function* () {
    const check = layerCheck([migrated(({ text }) => String(JSON.parse(`{${text}`)))])
    for (const error of yield* Effect.replicateEffect(Effect.flip(world.open(check)), 2))
      expect(error).toMatchObject({ reason: { _tag: "SchemaMismatch" } })
  }))

test("despite a cached check, a dropped unique index is rebuilt, and a duplicate gives SchemaMismatch", (world) =>
  Effect.gen(function* () {
    const check = layerCheck([indexed(byText)])
    yield* world.open(check)
    yield* world.directly(Effect.andThen(DMap.dropUnusedIndexes(plain()), plain().set(size, { text: "0" })))
    expect(yield* Effect.flip(world.open(check))).toMatchObject({ reason: { _tag: "SchemaMismatch" } })
  }))

test("despite a cached check, an index function with the same source but other keys gives SchemaMismatch", (world) =>
  Effect.gen(function* () {
    const withSuffix = (suffix: string) => layerCheck([indexed(({ text }) => [text + suffix])])
    yield* world.open(withSuffix("a"))
    expect(yield* Effect.flip(world.open(withSuffix("b")))).toMatchObject({ reason: { _tag: "SchemaMismatch" } })
  }))

test("a cached check is not used outside a tenant, for a restricted user, or after a restore", (world) =>
  Effect.gen(function* () {
    const check = layerCheck([plain()])
    yield* world.open(check)
    expect(yield* world.reads(world.directly(Effect.provide(Effect.void, check)))).toBe(true)
    world.capabilities = { ...world.capabilities, user: "ada" }
    expect(yield* world.open(check)).toBe(true)
    expect(isBackedUp(passedChecks)).toBe(false)
  }))

test("with a cached check, twelve maps open in as many round trips as one", (world) =>
  Effect.gen(function* () {
    const maps = Array.from({ length: 12 }, (_, i) => indexed(byText, `map ${i}`))
    const roundTrips = (check: Check) =>
      Effect.map(Effect.timed(world.open(check)), ([time]) => Math.round(Duration.toMillis(time)))
    yield* world.open(layerCheck(maps))
    expect(yield* roundTrips(layerCheck(maps))).toBe(yield* roundTrips(layerCheck(maps.slice(0, 1))))
  }))
