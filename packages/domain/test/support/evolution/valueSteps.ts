/** The steps of a history that read and write values, for every kind of collection. */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import * as Migrations from "../../../src/admin/migrate/Migrations.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import type { DMap } from "../../../src/data/collections/map/DMap.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { exactText } from "../schemas/exactText.ts"
import type { Kind, Operation } from "./kinds.ts"
import { type Entry, isReadable, merged, type Reading, readingsOf } from "./Model.ts"
import { convert, indexFields, type Ranks, type Release, shifted, survivorsOf } from "./releases.ts"
import type { Process, Step, World } from "./World.ts"

export const drawEntry = ({ random }: World, { release: { version } }: Process, given?: Ranks) => {
  const ranks = given ?? { id: random.below(12), group: random.below(3) }
  const { edge, hasRanks, previous } = version
  // Other values hardly ever survive a migration and its reverse.
  const survives = edge === "migrated" && random.chance(0.3)
  const value = survives
    ? convert(
        random.pick(survivorsOf(previous!, hasRanks ? shifted(ranks, previous!.era) : undefined)),
        previous!,
        version
      )
    : version.drawValue(random)
  if (version.hasRanks) Object.assign(value as object, shifted(ranks, version.era))
  return { value, entry: { candidates: [{ value, version }], ranks } }
}

/** Runs a write that gives `key` these ranks. A unique index must refuse a new duplicate, and nothing else. */
const attemptWrite = Effect.fnUntraced(function* (
  world: World,
  process: Process,
  write: {
    readonly text: string
    readonly key: string
    readonly ranks: Ranks
    readonly isPromised: boolean
    readonly isChecked?: boolean
  },
  operation: Operation<unknown>
): Effect.fn.Return<Result.Result<unknown, StoreError>> {
  const { model } = world
  const { release } = process
  const { isChecked = false, key, ranks, text } = write
  const isPromised = isChecked || (write.isPromised && model.admitsWrites(release))
  if (release.index?.unique !== true) return yield* world.attempt(process, text, operation, isPromised)
  const ranksOf = indexFields[release.index.field]
  const others = world.entries.filter((entry) => entry.key !== key)
  const taken = ranksOf(ranks).filter((rank) => others.some((entry) => ranksOf(entry.ranks).includes(rank)))
  const before = model.entries.get(key)
  const allowed = taken.length > 0 ? ["NotUnique"] : []
  const result = yield* world.attempt(
    process,
    text,
    operation,
    isChecked || (isPromised && model.promises(release, others)),
    allowed
  )
  if (Result.isSuccess(result) && taken.some((rank) => before === undefined || !ranksOf(before.ranks).includes(rank))) {
    throw new Error("The unique index has accepted a duplicate")
  }
  return result
})

const write = Effect.fnUntraced(function* (world: World, process: Process) {
  const { model } = world
  const { entry, value } = drawEntry(world, process)
  const key = world.keyFor(value)
  const text = `write ${key} ${exactText(value)}`
  const what = { text, key, ranks: entry.ranks, isPromised: true }
  if (Result.isFailure(yield* attemptWrite(world, process, what, process.handle.write(key, value)))) return
  // A set does not write an element that it has.
  if (world.kind.layout === "set" && model.entries.has(key)) return
  model.entries.set(key, entry)
  model.noteWrite(process.release)
})

/** Whether a value has a cell for each part. An update then keeps the parts that its release does not know. */
const hasParts = ({ root }: Kind) => root === "document"

/**
 * Returns an entry after an update has succeeded, or `undefined` if that has lost a part of it. `readings` explain what
 * the update was given. `next` is `undefined` if the update has returned that.
 */
export const afterUpdate = (
  kind: Kind,
  release: Release,
  readings: ReadonlyArray<Reading>,
  ranks: Ranks,
  next: Entry | undefined
): Entry | undefined => {
  const value = next?.candidates[0]!.value
  const kept = (some: ReadonlyArray<Reading>) =>
    some.flatMap(({ how, rewritten, stored }) => (how.startsWith("migrated") ? [rewritten] : [stored, rewritten]))
  if (next === undefined || exactText(value) === readings[0]!.text)
    return { ranks, candidates: [...new Set(kept(readings))] }
  const lossless = readings.filter(({ how, isPartial }) => !isPartial || (hasParts(kind) && how !== "migrated back"))
  if (lossless.length === 0) return undefined
  return hasParts(kind) ? { ranks: next.ranks, candidates: merged(release, value, kept(lossless)) } : next
}

/** Counts how a write has ended that has read a newer version's value. */
const countOutcome = (world: World, readings: ReadonlyArray<Reading>, what: string, hasSucceeded: boolean): void => {
  const reading = readings.find(({ how }) => how === "without new fields" || how === "migrated back")
  if (reading === undefined) return
  const outcome = !hasSucceeded ? "refused" : reading.isPartial ? "kept" : "converted"
  world.count(
    `${what} ${reading.how === "migrated back" ? "through a reverse migration" : "with a new field"}: ${outcome}`
  )
}

/**
 * Replaces a value that it has read, by a new one or by itself: in place, or by taking it and writing it in one
 * transaction. Nothing of a newer release's value may get lost. `isChecked` says that `check` has just passed.
 */
const update = Effect.fnUntraced(function* (world: World, process: Process, isChecked = false) {
  const { entries, kind, model, random } = world
  const { handle, release } = process
  const isMove = handle.take !== undefined && (handle.update === undefined || random.chance(0.3))
  if ((!isMove && handle.update === undefined) || entries.length === 0) return yield* write(world, process)
  const reachable = kind.layout === "queue" ? entries.slice(0, 1) : entries
  const newer = reachable.filter((each) =>
    readingsOf(release, each).some(({ how, isPartial }) => isPartial || how === "migrated back")
  )
  const target = random.pick(newer.length > 0 ? newer : reachable)
  const isPartial = readingsOf(release, target).some((reading) => reading.isPartial)
  const next = random.chance(0.7) ? drawEntry(world, process) : undefined
  const [verb, key] = [isMove ? "move" : "update", isMove && kind.layout !== "keyed" ? `${world.serial()}` : target.key]
  const what = {
    text: `${verb} ${target.key} to ${next === undefined ? "itself" : exactText(next.value)}`,
    key,
    ranks: (next?.entry ?? target).ranks,
    isPromised: model.promises(release, [target]) && !isPartial,
    isChecked
  }
  let seen: unknown = Symbol("not called")
  const change = (value: unknown) => {
    seen = value
    return next === undefined ? value : next.value
  }
  const operation = isMove
    ? Tx.transact(Effect.flatMap(handle.take!(target), (value) => handle.write(key, change(value))))
    : handle.update!(target, change)
  if (Result.isFailure(yield* attemptWrite(world, process, what, operation)))
    return isPartial ? countOutcome(world, readingsOf(release, target), verb, false) : undefined
  const readings = world.verify(process, target, seen)
  const after = afterUpdate(kind, release, readings, target.ranks, next?.entry)
  if (after === undefined) throw new Error(`The ${verb} has lost a part of a newer release's value`)
  countOutcome(world, readings, verb, true)
  if (key !== target.key) model.entries.delete(target.key)
  model.entries.set(key, after)
  model.noteWrite(release)
})

/** Sets one part of a record or document without reading it. All other parts must stay. */
const writePart = Effect.fnUntraced(function* (world: World, process: Process) {
  const { entries, model, random } = world
  const { handle, release } = process
  const [target] = entries
  // A record takes a field from a process that can't read it. The model does not follow the mix that results.
  if (handle.setGroup === undefined || target === undefined || !isReadable(release, target))
    return yield* update(world, process)
  const readings = readingsOf(release, target)
  const ranks = { ...target.ranks, group: random.below(3) }
  const { group } = shifted(ranks, release.version.era)
  const lossless = readings.filter(({ how, isPartial }) => !isPartial || how !== "migrated back")
  const isPromised = model.admitsWrites(release) && lossless.length === readings.length
  const result = yield* world.attempt(process, `set group to ${group}`, handle.setGroup(group), isPromised)
  countOutcome(world, readings, "write of a part", Result.isSuccess(result))
  if (Result.isFailure(result)) return
  if (lossless.length === 0) throw new Error("The write of one part has lost other parts of a newer release's value")
  const candidates = lossless.flatMap(({ how, rewritten, stored }) => {
    const { value, version } = how.startsWith("migrated") ? rewritten : stored
    return [...new Set([version, release.version])].map((version) => ({
      value: { ...(value as object), group },
      version
    }))
  })
  model.entries.set(target.key, { ranks, candidates })
  model.noteWrite(release)
})

const read = Effect.fnUntraced(function* (world: World, process: Process) {
  const { entries, model, random } = world
  const { handle, release } = process
  if (handle.get === undefined || entries.length === 0) return yield* readAll(world, process)
  const target = random.pick(entries)
  const result = yield* world.attempt(
    process,
    `get ${target.key}`,
    handle.get(target),
    model.promises(release, [target])
  )
  if (Result.isSuccess(result)) world.verify(process, target, result.success)
})

const readAll = Effect.fnUntraced(function* (world: World, process: Process) {
  const { entries, model } = world
  const { handle, release } = process
  const result = yield* world.attempt(process, "values", handle.values, model.promises(release))
  if (Result.isFailure(result)) {
    const hasNewLiteral = ({ candidates: [stored] }: Entry) =>
      stored!.version.edge === "new literal" && stored!.version.previous === release.version
    if (entries.some(hasNewLiteral)) world.count(`new literal: refused ${world.kind.root === "key" ? "key" : "value"}`)
    return
  }
  const values = result.success
  if (values.length !== entries.length) throw new Error(`${values.length} values in place of ${entries.length}`)
  entries.forEach((entry, i) => world.verify(process, entry, values[i]))
})

const remove = Effect.fnUntraced(function* (world: World, process: Process) {
  const { entries, kind, model, random } = world
  const { handle, release } = process
  const isTake = handle.take !== undefined && (handle.remove === undefined || random.chance(0.5))
  const operation = isTake ? handle.take : handle.remove
  if (operation === undefined || entries.length === 0) return yield* readAll(world, process)
  const target = kind.layout === "queue" ? entries[0]! : random.pick(entries)
  const canRead = isReadable(release, target)
  const isPromised = model.admitsWrites(release) && (canRead || !isTake)
  const text = `${isTake ? "take" : "remove"} ${target.key}`
  const result = yield* world.attempt(process, text, operation(target), isPromised)
  if (Result.isFailure(result)) return isTake && !canRead ? world.count("unreadable: take refused") : undefined
  if (isTake) world.verify(process, target, result.success)
  model.entries.delete(target.key)
})

/** Afterwards the release must read all that is left, and that must include all that it was promised to read. */
const removeUnreadable = Effect.fnUntraced(function* (world: World, process: Process) {
  const { entries, model } = world
  const { handle, release } = process
  const isUnreadable = (entry: Entry) => readingsOf(release, entry).length === 0
  const isCertain = entries.every((entry) => isUnreadable(entry) || isReadable(release, entry))
  const hasRemoval = handle.take !== undefined && model.admitsWrites(release)
  if (!hasRemoval || !isCertain) return yield* remove(world, process)
  const call = Migrations.removeUnreadable(handle.collection as DMap<string, unknown>)
  const result = yield* world.attempt(process, "removeUnreadable", call, true)
  if (Result.isFailure(result)) return
  const unreadable = entries.filter(isUnreadable)
  if (result.success !== unreadable.length)
    throw new Error(`${result.success} removed in place of ${unreadable.length}`)
  if (unreadable.length > 0) world.count("unreadable: removed")
  for (const { key } of unreadable) model.entries.delete(key)
  yield* readAll(world, process)
})

export const valueSteps = { write, update, writePart, read, readAll, remove, removeUnreadable } satisfies Record<
  string,
  (world: World, process: Process) => Step
>
