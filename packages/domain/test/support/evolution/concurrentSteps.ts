/** A step in which several releases change one value at the same time, often while another one runs `migrate`. */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import * as Migrations from "../../../src/admin/migrate/Migrations.ts"
import type { DMap } from "../../../src/data/collections/map/DMap.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import { exactText } from "../schemas/exactText.ts"
import type { Target } from "./kinds.ts"
import { afterBlindWrite, afterEdit, afterMigrate, type Entry, readingsOf } from "./Model.ts"
import { valueSteps } from "./valueSteps.ts"
import type { Process, World } from "./World.ts"
import { drawValue, writeSteps } from "./writeSteps.ts"

/** A change that has succeeded. `seen` is the text of the value that it was given, or `undefined` for a blind write. */
interface Change {
  readonly process: Process
  readonly value: unknown
  readonly seen: string | undefined
}

/** Runs an update or a blind write, in a transaction that lets the others run before it commits. */
const changeSlowly = (world: World, process: Process, target: Target & Entry) => {
  const { random } = world
  const { handle } = process
  // With equal ranks, the order of the changes makes no difference to an index.
  const { value } = drawValue(world, process, target.ranks)
  const isBlind = world.kind.layout !== "sequence" && random.chance(0.3)
  const pause = (iterations: number) => Effect.replicateEffect(Effect.yieldNow, iterations, { discard: true })
  let seen: string | undefined
  const change = isBlind
    ? handle.write(target.key, value)
    : handle.update!(target, (before) => {
        seen = exactText(before)
        return value
      })
  const slowly = Effect.andThen(pause(random.below(6)), Tx.transact(Effect.andThen(change, pause(random.below(6)))))
  const text = `at the same time, ${isBlind ? "write" : "update"} ${target.key} to ${exactText(value)}`
  return Effect.map(world.attempt(process, text, slowly, false, ["NotUnique"]), (result): ReadonlyArray<Change> =>
    Result.isSuccess(result) ? [{ process, value, seen }] : []
  )
}

/** Returns the entry after each order of the changes that explains what they have seen, and that loses nothing. */
const outcomesOf = (
  world: World,
  before: Entry,
  changes: ReadonlyArray<Change>,
  migrator: Process | undefined
): ReadonlyArray<Entry> => {
  const entry = migrator === undefined ? before : afterMigrate(migrator.release, before, false)
  if (changes.length === 0) return [entry]
  return changes.flatMap((change) => {
    const { process, seen, value } = change
    const readings = readingsOf(process.release, entry).filter(({ text }) => text === seen)
    const outcomes =
      seen === undefined
        ? afterBlindWrite(world.kind, process.release, entry, value)
        : readings.map((reading) => afterEdit(world.kind, process.release, reading, value))
    const after = { ranks: entry.ranks, candidates: outcomes.flatMap(({ stored }) => stored) }
    const others = changes.filter((each) => each !== change)
    return after.candidates.length === 0 ? [] : outcomesOf(world, after, others, migrator)
  })
}

export const together = Effect.fnUntraced(function* (world: World, process: Process) {
  const { entries, model, random } = world
  // The model needs the order of first writes, so these have a step of their own.
  const writers = world.processes.filter(({ release }) => model.hasWritten(release))
  if (process.handle.update === undefined || entries.length === 0 || writers.length === 0)
    return yield* writeSteps.write(world, process)
  const target = random.pick(entries)
  const migrator = random.chance(0.5) ? writers.at(-1) : undefined
  const actors = Array.from({ length: random.between(2, 3) }, () => changeSlowly(world, random.pick(writers), target))
  const migrate = (by: Process) => {
    const call = Migrations.migrate(by.handle.collection as DMap<string, unknown>, { valuesPerStep: 1 })
    // It gives up if old values keep appearing.
    return world.attempt(by, "at the same time, migrate", call, false, ["Unavailable"])
  }
  const [changes] = yield* Effect.all(
    [Effect.all(actors, { concurrency: "unbounded" }), migrator === undefined ? Effect.void : migrate(migrator)],
    { concurrency: 2 }
  )
  const succeeded = changes.flat()
  const outcomes = outcomesOf(world, target, succeeded, migrator)
  if (outcomes.length === 0) {
    const seen = succeeded.map((change) => `\n  ${change.process.label}: ${change.seen ?? "nothing"}`).join("")
    throw new Error(`No order of these changes loses nothing, and explains what they have read:${seen}`)
  }
  if (migrator !== undefined) model.migrate(migrator.release, false)
  const candidates = outcomes.flatMap((entry) => entry.candidates)
  const byText = new Map(candidates.map((each) => [`${each.version.number} ${exactText(each.value)}`, each]))
  model.entries.set(target.key, { ranks: target.ranks, candidates: [...byText.values()] })
  for (const change of succeeded) model.noteWrite(change.process.release)
  if (new Set(succeeded.map((change) => change.process.release.version)).size > 1) world.count("together: two versions")
  if (migrator !== undefined && succeeded.length > 0) world.count("together: beside migrate")
  yield* valueSteps.read(world, world.processes.at(-1)!)
})
