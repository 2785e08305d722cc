/** The steps of a history that operators take: deploy, roll back, migrate, export and import, drop. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import * as Stream from "effect/Stream"
import * as Archive from "../../../src/admin/archive/Archive.ts"
import * as Catalog from "../../../src/admin/Catalog.ts"
import * as DMap from "../../../src/data/collections/map/DMap.ts"
import * as Migrations from "../../../src/admin/migrate/Migrations.ts"
import { stopCopies } from "./copySteps.ts"
import { drawKind, mapKind } from "./kinds.ts"
import { Model, readingOf, readingsOf } from "./Model.ts"
import {
  drawMigrations,
  firstVersion,
  indexFields,
  nextIndex,
  nextVersion,
  restarted,
  type Version,
  versionsAfter
} from "./releases.ts"
import { valueSteps } from "./valueSteps.ts"
import type { Process, World } from "./World.ts"
import { drawValue, writeSteps } from "./writeSteps.ts"

/** The maximum number of Schemas of one collection. With more, few processes could read each other's values. */
const maxVersions = 4

/** Deploys the first release of a collection, which writes some values. */
export const begin = Effect.fnUntraced(function* (world: World, version: Version) {
  const { kind, random } = world
  const hasIndex = kind === mapKind && version.hasRanks && random.chance(0.6)
  const index = hasIndex ? nextIndex(random, undefined, world.serial())[1] : undefined
  const process = yield* world.deploy({ version, migrations: [], index })
  for (let left = random.between(1, 4); left > 0; left--) yield* writeSteps.write(world, process)
})

const { copy, exchange, overwrite, update, writeAfterExpiry, writePart } = writeSteps
const stepsOfOldRelease = [
  update,
  update,
  overwrite,
  overwrite,
  copy,
  exchange,
  writeAfterExpiry,
  writePart,
  writePart,
  valueSteps.remove
]

const changeSchema = Effect.fnUntraced(function* (world: World) {
  const { kind, random, releases } = world
  const last = releases.at(-1)!
  const all = versionsAfter(undefined, last.version)
  const version = all.length < maxVersions ? nextVersion(random, last.version, kind.root) : undefined
  if (version === undefined) return
  // Migrations that were deleted usually stay deleted.
  const oldest = all.find(({ era }) => era === (last.migrations[0] ?? last.version).era)
  // The store can't place a Schema that never wrote, so a migration from it would also run for older values that fit.
  const written = new Set(Array.from(world.model.writers, (release) => release.version))
  const isKnown = versionsAfter(oldest?.previous, last.version).every((each) => written.has(each))
  const migrations = drawMigrations(random, version.edge === "unpromised" || !isKnown ? all[0] : oldest, version)
  world.count(`Schema: ${version.edge}`)
  if (version.edge === "migrated" && kind.mustMigrateFirst !== true && random.chance(0.5)) {
    const allows = random.pick(["nothing", "up", "up", "allowLoss"] as const)
    yield* world.deploy({ ...last, back: { from: version, allows } })
  }
  const process = yield* world.deploy({ ...last, version, migrations, back: undefined })
  if (version.edge === "unpromised") yield* check(world, process)
  // The most interesting moment of a deploy is when the previous release reads the first values of the new one.
  const previous = world.processes.findLast(({ release }) => release.version === last.version)
  if (previous === undefined || random.chance(0.3)) return
  const seesParts = version.edge === "extended" || previous.release.back !== undefined
  for (const step of random.shuffle(stepsOfOldRelease).slice(0, seesParts ? 4 : 1)) {
    yield* writeSteps.write(world, process)
    yield* step(world, previous)
  }
})

const changeIndex = Effect.fnUntraced(function* (world: World) {
  const last = world.releases.at(-1)!
  if (world.kind !== mapKind || !last.version.hasRanks) return
  const [what, index] = nextIndex(world.random, last.index, world.serial())
  world.count(`index change: ${what}`)
  yield* world.deploy({ ...last, index })
})

/** Also without `migrate`. Then the old values must fail, because the store remembers the migrations of a writer. */
const deleteMigrations = Effect.fnUntraced(function* (world: World) {
  const last = world.releases.at(-1)!
  if (last.migrations.length === 0 || !world.model.writers.has(last)) return
  const process = yield* world.deploy({ ...last, migrations: [] })
  world.count(`migrations deleted: ${world.model.promises(process.release) ? "in time" : "too early"}`)
  yield* valueSteps.readAll(world, process)
})

/** Starts any release again. Half of the time the later ones stop, as in a rollback. */
const restart = Effect.fnUntraced(function* (world: World) {
  const { random, releases } = world
  const position = random.below(releases.length)
  if (position < releases.length - 1 && random.chance(0.5)) {
    world.processes = world.processes.filter(({ release }) => releases.indexOf(release) < position)
    world.count("restart: rollback")
  }
  yield* valueSteps.readAll(world, yield* world.start(releases[position]!))
})

/** Lets an old process try to write and to clear. Both must fail, and leave the collection as it is. */
const expectFenced = Effect.fnUntraced(function* (world: World, old: Process, by: "migrate" | "drop") {
  const { handle } = old
  const { value } = drawValue(world, old)
  const writes = { write: handle.write(`${world.serial()}`, value), clear: handle.clear }
  for (const [what, write] of world.random.shuffle(Object.entries(writes))) {
    if (write === undefined) continue
    const result = yield* world.attempt(old, `after ${by}, ${what}`, write, false, ["NotUnique"])
    // A call that finds nothing to change has no commit that could be refused.
    const mayDoNothing = what === "clear" || (by === "drop" && world.kind.layout === "set")
    if (Result.isSuccess(result) && !mayDoNothing) throw new Error(`An old process has written after ${by}`)
  }
  world.count(`fenced: by ${by}`)
  yield* valueSteps.readAll(world, world.processes.at(-1)!)
})

const migrate = Effect.fnUntraced(function* (world: World) {
  const { model, random } = world
  const process = random.chance(0.8) ? world.processes.at(-1)! : random.pick(world.processes)
  const { handle, release } = process
  // It would give an empty collection any Schema, which is a new beginning. The laws of migrations have that case.
  if (model.entries.size === 0 && !model.promisesToMigrate(release)) return
  const stopsAfter = random.chance(0.3) ? random.between(1, 2) : Infinity
  const call = Migrations.migrate(handle.collection as DMap.DMap<string, unknown>, {
    valuesPerStep: random.between(1, 3),
    onProgress: ({ rewritten }) => (rewritten >= stopsAfter ? Effect.fail("stopped" as const) : Effect.void)
  }).pipe(Effect.catchIf((error) => error === "stopped", Effect.succeed))
  const text = stopsAfter === Infinity ? "migrate" : `migrate, stopped after ${stopsAfter} values`
  const result = yield* world.attempt(process, text, call, model.promisesToMigrate(release))
  const isComplete = Result.isSuccess(result) && result.success !== "stopped"
  if (Result.isSuccess(result)) world.count(`migrate: ${isComplete ? "complete" : "interrupted"}`)
  const left = world.entries.find(({ candidates }) =>
    candidates.every((stored) => stored.version.era < release.version.era && readingOf(release, stored) === undefined)
  )
  if (isComplete && left !== undefined) throw new Error(`migrate has succeeded, but can't have converted ${left.key}`)
  const converted = world.processes.find((each) => model.isConvertedBy(release, each.release))
  model.migrate(release, isComplete)
  if (isComplete && converted !== undefined) yield* expectFenced(world, converted, "migrate")
  if (isComplete && random.chance(0.6)) yield* deleteMigrations(world)
})

const check = Effect.fnUntraced(function* (world: World, process: Process) {
  const call = Migrations.check([process.handle.collection as DMap.DMap<string, unknown>])
  const found = Result.getOrThrow(yield* world.attempt(process, "check", call, true))
  const error = found.find(({ severity }) => severity === "error")
  world.count(`check: ${error === undefined ? "fits" : "error"}`)
  const { model } = world
  const { release } = process
  const isWhole = world.entries.every((entry) => readingsOf(release, entry).every(({ isPartial }) => !isPartial))
  const isCompatible = model.admitsWrites(release) && model.promises(release) && !hasDuplicates(world, process)
  if (error !== undefined && isCompatible && isWhole) throw new Error(`A false alarm: ${error.message}`)
  if (error !== undefined) return
  yield* world.attempt(process, "values, after the check", process.handle.values, true)
  // Each update prefers an entry that the release sees only in part.
  for (let left = Math.min(3, model.entries.size); left > 0; left--) yield* writeSteps.update(world, process, true)
})

/** Whether two entries have the same key in the unique index of a process. */
const hasDuplicates = (world: World, { release }: Process): boolean => {
  const uniqueKeys = release.index?.unique === true ? indexFields[release.index.field] : () => []
  const keys = world.entries.flatMap(({ ranks }) => [...new Set(uniqueKeys(ranks))])
  return new Set(keys).size < keys.length
}

const dropIndexes = Effect.fnUntraced(function* (world: World, process: Process) {
  const { map } = process.handle
  if (map === undefined) return
  const isPromised = world.model.admitsWrites(process.release)
  const result = yield* world.attempt(process, "dropUnusedIndexes", DMap.dropUnusedIndexes(map), isPromised)
  if (Result.isSuccess(result) && result.success.length > 0) world.count("index change: unused ones dropped")
})

const linesOf = (collection: { readonly name: string }) =>
  Stream.runCollect(Archive.export([collection as DMap.DMap<string, unknown>]))

const exportByCatalog = Effect.fnUntraced(function* (name: string) {
  const entry = Option.getOrThrow(yield* Catalog.get(name))
  return yield* linesOf(entry.kind === "unreadable" ? Catalog.forArchive(name, entry.storedKind) : entry.handle)
})

/** Exports the collection, imports it into the other store, and continues there. The model stays as it is. */
const move = Effect.fnUntraced(function* (world: World, process: Process) {
  const { backends, model, name, random } = world
  if (world.kind.mustMigrateFirst === true) return yield* migrate(world)
  const [byProgram, replace] = [random.chance(0.5), world.copied === model && random.chance(0.5)]
  const exported = byProgram ? linesOf(process.handle.collection) : exportByCatalog(name)
  const text = `export: by ${byProgram ? "the program" : "the catalog"}`
  const lines = Result.getOrThrow(yield* world.attempt(process, text, exported, true))
  world.count(text)
  const target = yield* world.openStore(backends[1])
  // Releases without its unique index may have written duplicates, which that program's import would refuse.
  const importsByProgram = model.promises(process.release) && !hasDuplicates(world, process) && random.chance(0.5)
  const collections = importsByProgram
    ? [world.kind.make(name, process.release).collection]
    : Catalog.ofExport(lines[0]!)
  world.log.push(`import by ${importsByProgram ? "that program" : "the catalog"}${replace ? ", replacing a copy" : ""}`)
  world.count(replace ? "import: over a copy" : "import: into an empty store")
  yield* Effect.gen(function* () {
    if (!replace && world.copied !== undefined) yield* Migrations.drop(name)
    const given = collections as ReadonlyArray<DMap.DMap<string, unknown>>
    yield* Stream.runDrain(Archive.import(given, Stream.fromIterable(lines), { replace }))
    if (world.copied !== undefined) return
    const [before, after] = [lines.join(""), (yield* exportByCatalog(name)).join("")]
    if (before !== after) throw new Error(`The export of the copy differs:\n${before}\n${after}`)
  }).pipe(Effect.provideContext(target))
  world.backends = [backends[1], backends[0]]
  world.copied = model
  const running = random.shuffle(world.processes).slice(0, 2)
  world.processes = []
  for (const { release } of running) yield* valueSteps.readAll(world, yield* world.start(release))
})

/** Drops the collection, and reuses its name: for one of its Schemas, or for anything else. */
const drop = Effect.fnUntraced(function* (world: World, process: Process) {
  const { name, random } = world
  // Another process keeps running. It has opened the collection if it can read it.
  const other = random.pick(world.processes)
  const hasOpened =
    other !== process && Result.isSuccess(yield* world.attempt(other, "values", other.handle.values, false))
  // The process that drops is not fenced off. Its copies would open the new collection, and record its migrations there.
  yield* stopCopies(process)
  const { existed } = Result.getOrThrow(yield* world.attempt(process, "drop", Migrations.drop(name), true))
  if (!existed) throw new Error("drop has not found the collection")
  const isSame = random.chance(0.5)
  world.count(`name reused: ${isSame ? "same Schema" : "other Schema"}`)
  if (!isSame && random.chance(0.5)) world.kind = drawKind(random)
  const version = isSame ? restarted(random.pick(world.releases).version) : firstVersion(random, world.kind.root)
  world.model = new Model(world.kind.mustMigrateFirst)
  world.releases = []
  world.processes = []
  yield* begin(world, version)
  if (hasOpened) yield* expectFenced(world, other, "drop")
})

export const operatorSteps = {
  changeSchema,
  changeIndex,
  deleteMigrations,
  restart,
  migrate,
  check,
  dropIndexes,
  move,
  drop
}
