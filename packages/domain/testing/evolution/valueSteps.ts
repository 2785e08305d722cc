/** The steps of a history that read and write values, for every kind of collection. */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import type { StoreError } from "../../src/backend/StoreError.ts"
import { exactText } from "../schemas/exactText.ts"
import type { Operation } from "./kinds.ts"
import { isReadable, merged, readingsOf } from "./Model.ts"
import { indexFields, type Ranks, shifted } from "./releases.ts"
import type { Process, Step, World } from "./World.ts"

const mapKeys = ["a", "b", "c", "d", "e"]

const drawEntry = ({ random }: World, { release: { version } }: Process) => {
  const ranks = { id: random.below(12), group: random.below(3) }
  const value = version.drawValue(random)
  if (version.hasRanks) Object.assign(value as object, shifted(ranks, version.era))
  return { value, entry: { candidates: [{ value, version }], ranks } }
}

/** Runs a write that gives `key` these ranks. A unique index must refuse a new duplicate, and nothing else. */
const attemptWrite = Effect.fnUntraced(function* (
  world: World,
  process: Process,
  write: { readonly text: string; readonly key: string; readonly ranks: Ranks; readonly isPromised: boolean },
  operation: Operation<unknown>
): Effect.fn.Return<Result.Result<unknown, StoreError>> {
  const { model } = world
  const { release } = process
  const { isPromised, key, ranks, text } = write
  if (release.index?.unique !== true) return yield* world.attempt(process, text, operation, isPromised)
  const ranksOf = indexFields[release.index.field]
  const others = world.entries.filter((entry) => entry.key !== key)
  const taken = ranksOf(ranks).filter((rank) => others.some((entry) => ranksOf(entry.ranks).includes(rank)))
  const before = model.entries.get(key)
  const allowed = taken.length > 0 ? ["NotUnique"] : []
  const result = yield* world.attempt(process, text, operation, isPromised && model.promises(release, others), allowed)
  if (Result.isSuccess(result) && taken.some((rank) => before === undefined || !ranksOf(before.ranks).includes(rank))) {
    throw new Error("The unique index has accepted a duplicate")
  }
  return result
})

const write = Effect.fnUntraced(function* (world: World, process: Process) {
  const { kind, model, random } = world
  const key = kind.layout === "keyed" ? random.pick(mapKeys) : kind.layout === "single" ? "it" : `${world.serial()}`
  const { entry, value } = drawEntry(world, process)
  const text = `write ${key} ${exactText(value)}`
  const what = { text, key, ranks: entry.ranks, isPromised: model.admits(process.release) }
  if (Result.isFailure(yield* attemptWrite(world, process, what, process.handle.write(key, value)))) return
  model.entries.set(key, entry)
  model.noteWrite(process.release)
})

/** Replaces a value that it has read, by a new one or by itself. No field of a newer release may get lost. */
const update = Effect.fnUntraced(function* (world: World, process: Process) {
  const { entries, model, random } = world
  const { handle, release } = process
  if (handle.update === undefined || entries.length === 0) return yield* write(world, process)
  const withNewFields = entries.find((each) =>
    readingsOf(release, each).some(({ how }) => how === "without new fields")
  )
  const hasNewFields = withNewFields !== undefined
  const target = withNewFields ?? random.pick(entries)
  const { key } = target
  const next = random.chance(hasNewFields ? 0.5 : 0.7) ? drawEntry(world, process) : undefined
  const what = {
    text: `update ${key} to ${next === undefined ? "itself" : exactText(next.value)}`,
    key,
    ranks: (next?.entry ?? target).ranks,
    isPromised: model.promises(release, [target]) && !hasNewFields
  }
  let seen: unknown = Symbol("not called")
  const operation = handle.update(target, (value) => {
    seen = value
    return next === undefined ? value : next.value
  })
  if (Result.isFailure(yield* attemptWrite(world, process, what, operation))) {
    return hasNewFields ? world.count("update with a new field: refused") : undefined
  }
  const readings = world.verify(process, target, seen)
  const losesFields = readings.every(({ how }) => how === "without new fields")
  const isUnchanged = next === undefined || exactText(next.value) === exactText(seen)
  // A document has a cell for each leaf, so it can keep those that the release does not know.
  const hasLeaves = world.kind.root === "document"
  if (losesFields && !isUnchanged && !hasLeaves) throw new Error("The update has lost a field of a newer release")
  if (losesFields) world.count("update with a new field: kept")
  const kept = readings.flatMap(({ how, rewritten, stored }) =>
    how === "migrated" ? [rewritten] : [stored, rewritten]
  )
  if (isUnchanged) model.entries.set(key, { ranks: target.ranks, candidates: [...new Set(kept)] })
  else if (hasLeaves) model.entries.set(key, { ranks: next.entry.ranks, candidates: merged(release, next.value, kept) })
  else model.entries.set(key, next.entry)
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
  if (Result.isFailure(result)) return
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
  const isPromised = model.admits(release) && (canRead || !isTake)
  const text = `${isTake ? "take" : "remove"} ${target.key}`
  const result = yield* world.attempt(process, text, operation(target), isPromised)
  if (Result.isFailure(result)) return
  if (isTake) world.verify(process, target, result.success)
  model.entries.delete(target.key)
})

export const valueSteps = { write, update, read, readAll, remove } satisfies Record<
  string,
  (world: World, process: Process) => Step
>
