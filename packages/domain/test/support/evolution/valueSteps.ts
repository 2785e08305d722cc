/** The steps of a history that read and remove values, for every kind of collection. */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import * as Migrations from "../../../src/admin/migrate/Migrations.ts"
import type { DMap } from "../../../src/data/collections/map/DMap.ts"
import { type Entry, isReadable, readingsOf } from "./Model.ts"
import type { Process, Step, World } from "./World.ts"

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

export const valueSteps = { read, readAll, remove, removeUnreadable } satisfies Record<
  string,
  (world: World, process: Process) => Step
>
