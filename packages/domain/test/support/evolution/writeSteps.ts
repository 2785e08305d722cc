/** The steps of a history that write values, for every kind of collection. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import * as Tx from "../../../src/stm/Tx.ts"
import { Prng } from "../../../testing/Prng.ts"
import { exactText } from "../schemas/exactText.ts"
import { until } from "../until.ts"
import type { Operation, Target } from "./kinds.ts"
import {
  afterBlindWrite,
  afterCopy,
  afterEdit,
  type Entry,
  inParts,
  isReadable,
  type Outcome,
  readingsOf,
  replacedBy
} from "./Model.ts"
import { convert, edited, indexFields, type Ranks, shifted, survivorsOf } from "./releases.ts"
import type { Process, Step, World } from "./World.ts"

export const drawValue = ({ random }: World, { release: { version } }: Process, given?: Ranks) => {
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
  return { value, ranks }
}

/** Draws one of these entries. Prefers those that a newer release has written, as far as they differ. */
const drawTarget = ({ random }: World, { release }: Process, entries: ReadonlyArray<Target & Entry>) => {
  const newer = entries.filter((each) =>
    readingsOf(release, each).some(({ how, isPartial }) => isPartial || how === "migrated back")
  )
  return random.pick(newer.length > 0 ? newer : entries)
}

interface Write {
  /** Begins with the verb under which the outcome is counted. */
  readonly text: string
  readonly operation: Operation<unknown>
  readonly key: string
  readonly ranks: Ranks
  /** The entries that the operation reads. */
  readonly reads: ReadonlyArray<Entry>
  /** What may become of the entry. This is called after the operation, and is empty if a read has failed. */
  readonly outcomes: () => ReadonlyArray<Outcome>
  /** Whether `check` has just passed. Then only an outcome may explain a failure. */
  readonly isChecked?: boolean
}

/** Runs a write. A unique index must refuse a new duplicate, and nothing else. */
const attemptWrite = Effect.fnUntraced(function* (world: World, process: Process, write: Write) {
  const { model } = world
  const { release } = process
  const { isChecked = false, key, ranks } = write
  const ranksOf = release.index?.unique === true ? indexFields[release.index.field] : undefined
  const others = ranksOf === undefined ? [] : world.entries.filter((entry) => entry.key !== key)
  const taken = ranksOf?.(ranks).filter((rank) => others.some((entry) => ranksOf(entry.ranks).includes(rank))) ?? []
  const isPromised = isChecked || (model.admitsWrites(release) && model.promises(release, [...write.reads, ...others]))
  const allowed = ["Undecodable", ...(taken.length > 0 ? ["NotUnique"] : [])]
  const result = yield* world.attempt(process, write.text, write.operation, isPromised, allowed)
  const before = model.entries.get(key)
  const isNew = (rank: number) => before === undefined || !ranksOf!(before.ranks).includes(rank)
  if (Result.isSuccess(result) && taken.some(isNew)) throw new Error("The unique index has accepted a duplicate")
  return { result, isPromised }
})

/** Runs a write, compares its end with its outcomes, and updates the model. Returns whether it has succeeded. */
const runWrite = Effect.fnUntraced(function* (world: World, process: Process, write: Write) {
  const { isPromised, result } = yield* attemptWrite(world, process, write)
  if (Result.isFailure(result) && result.failure.reason._tag !== "Undecodable") return false
  const outcomes = write.outcomes().filter(({ how }) => (how === "refused") === Result.isFailure(result))
  const [first] = outcomes
  if (first?.over !== undefined) world.count(`${write.text.split(" ")[0]} ${first.over}: ${first.how}`)
  if (Result.isFailure(result)) {
    if (isPromised && first === undefined) throw new Error(`This must succeed. ${result.failure.message}`)
    return false
  }
  if (first === undefined) throw new Error("This must be refused, because it can't keep what its process does not know")
  world.model.entries.set(write.key, { ranks: write.ranks, candidates: outcomes.flatMap(({ stored }) => stored) })
  world.model.noteWrite(process.release)
  return true
})

/** The writer can't see what has become of the unknown fields, and a later write may cover it up. So all others look. */
const audit = Effect.fnUntraced(function* (world: World, writer: Process, before: Entry | undefined, key: string) {
  if (before === undefined || !readingsOf(writer.release, before).some(({ isPartial }) => isPartial)) return
  const target = world.entries.find((entry) => entry.key === key)!
  for (const process of world.processes.filter((each) => each !== writer)) {
    const { get, values } = process.handle
    const read = get?.(target) ?? Effect.map(values, (all) => all[target.position])
    const isPromised = world.model.promises(process.release, get === undefined ? undefined : [target])
    const result = yield* world.attempt(process, `look at ${key}`, read, isPromised)
    if (Result.isSuccess(result)) world.verify(process, target, result.success)
  }
})

/** Writes a new value without reading the one that it replaces. */
const write = Effect.fnUntraced(function* (world: World, process: Process, given?: string) {
  const { kind, model } = world
  const { ranks, value } = drawValue(world, process)
  const key = given ?? world.keyFor(value)
  const before = model.entries.get(key)
  const what: Write = {
    text: `write ${key} ${exactText(value)}`,
    operation: process.handle.write(key, value),
    key,
    ranks,
    reads: [],
    outcomes: () => afterBlindWrite(kind, process.release, before, value)
  }
  // A set does not write an element that it has.
  if (kind.layout === "set" && before !== undefined) return void (yield* attemptWrite(world, process, what))
  if (yield* runWrite(world, process, what)) yield* audit(world, process, before, key)
})

const overwrite = (world: World, process: Process) =>
  world.kind.layout === "keyed" && world.entries.length > 0
    ? write(world, process, drawTarget(world, process, world.entries).key)
    : write(world, process)

/** Draws a function for an update. It returns its argument, an edited copy, or something else. */
const drawChange = (world: World, process: Process, target: Entry) => {
  const { random } = world
  const how = random.pick(["itself", "itself", "an edit", "an edit", "an edit", "other", "other"] as const)
  const { ranks, value: other } = drawValue(world, process)
  const seed = random.below(2 ** 30)
  const change = {
    text: how === "itself" ? how : `${how === "other" ? "" : "a mix of itself and "}${exactText(other)}`,
    ranks: how === "itself" ? target.ranks : ranks,
    /** The argument and the result of the last call. */
    call: undefined as { readonly seen: unknown; readonly next: unknown } | undefined,
    run: (seen: unknown) => {
      const next = how === "an edit" ? edited(process.release.version.plan, seen, other, new Prng(seed)) : other
      change.call = { seen, next: how === "itself" ? seen : next }
      return change.call.next
    }
  }
  return change
}

/** Replaces a value that it has read: in place, or by taking it and writing it in one transaction. */
const update = Effect.fnUntraced(function* (world: World, process: Process, isChecked = false) {
  const { entries, kind, model, random } = world
  const { handle, release } = process
  const isMove = handle.take !== undefined && (handle.update === undefined || random.chance(0.3))
  if ((!isMove && handle.update === undefined) || entries.length === 0) return yield* write(world, process)
  const target = drawTarget(world, process, kind.layout === "queue" ? entries.slice(0, 1) : entries)
  const key = isMove && kind.layout !== "keyed" ? `${world.serial()}` : target.key
  const change = drawChange(world, process, target)
  const outcomes = () => {
    if (change.call === undefined) return []
    const { next, seen } = change.call
    const readings = world.verify(process, target, seen)
    if (isMove && next === seen) return readings.flatMap((each) => afterCopy(kind, release, each, seen, undefined))
    const all = readings.map((each) =>
      isMove ? replacedBy(release, next, each) : afterEdit(kind, release, each, next)
    )
    // The check must report each value that a reverse migration cuts.
    return all.filter(({ how, over }) => !(isChecked && how === "refused" && over === "through a reverse migration"))
  }
  const operation = isMove
    ? Tx.transact(Effect.flatMap(handle.take!(target), (value) => handle.write(key, change.run(value))))
    : handle.update!(target, change.run)
  const text = `${isMove ? "move" : "update"} ${target.key} to ${change.text}`
  const what = { text, operation, key, ranks: change.ranks, reads: [target], outcomes, isChecked }
  if (!(yield* runWrite(world, process, what))) return
  if (key !== target.key) model.entries.delete(target.key)
  yield* audit(world, process, target, key)
})

/** Stores the very object that it has read over another entry, in the same transaction or later. */
const copy = Effect.fnUntraced(function* (world: World, process: Process) {
  const { entries, kind, random } = world
  const { handle, release } = process
  if (handle.update === undefined || entries.length < 2) return yield* update(world, process)
  const newer = drawTarget(world, process, entries)
  const [source, target] = random.shuffle([newer, random.pick(entries.filter((each) => each !== newer))])
  let seen: Option.Option<unknown> = Option.none()
  const steps = Effect.flatMap(handle.get!(source!), (value) => {
    seen = Option.some(value)
    return kind.layout === "keyed" ? handle.write(target!.key, value) : handle.update!(target!, () => value)
  })
  // An object that was read before its process has learned of the newer Schema counts as any other value. A transaction
  // then reads it again.
  const isAtomic = !readingsOf(release, source!).every(({ isPartial }) => isPartial) || random.chance(0.5)
  const hasSucceeded = yield* runWrite(world, process, {
    text: `copy ${source!.key} to ${target!.key}${isAtomic ? " in a transaction" : ""}`,
    operation: isAtomic ? Tx.transact(steps) : steps,
    key: target!.key,
    ranks: source!.ranks,
    reads: kind.layout === "keyed" ? [source!] : [source!, target!],
    outcomes: () =>
      Option.toArray(seen).flatMap((value) =>
        world.verify(process, source!, value).flatMap((reading) => afterCopy(kind, release, reading, value, target))
      )
  })
  if (hasSucceeded) yield* audit(world, process, newer, target!.key)
})

/** Replaces a value with `getAndSet`, which discards all of the old one. */
const exchange = Effect.fnUntraced(function* (world: World, process: Process) {
  const { entries } = world
  const { handle, release } = process
  if (handle.exchange === undefined || entries.length === 0) return yield* update(world, process)
  const target = drawTarget(world, process, entries)
  const { ranks, value } = drawValue(world, process)
  let seen: Option.Option<unknown> = Option.none()
  const hasSucceeded = yield* runWrite(world, process, {
    text: `getAndSet ${target.key} to ${exactText(value)}`,
    operation: Effect.map(handle.exchange(target, value), (old) => (seen = Option.some(old))),
    key: target.key,
    ranks,
    reads: [target],
    outcomes: () => Option.toArray(seen).map((old) => replacedBy(release, value, world.verify(process, target, old)[0]))
  })
  if (hasSucceeded) yield* audit(world, process, target, target.key)
})

/** The newest process writes an entry that expires. Then another process writes the key, and must inherit nothing. */
const writeAfterExpiry = Effect.fnUntraced(function* (world: World, process: Process) {
  const { model } = world
  const newest = world.processes.at(-1)!
  const { map } = newest.handle
  // A total refuses an entry that expires, and each release with an index has a total.
  const isCertain = model.admitsWrites(newest.release) && world.releases.every(({ index }) => index === undefined)
  if (map === undefined || !isCertain) return yield* overwrite(world, process)
  const { value } = drawValue(world, newest)
  const key = `expiring ${world.serial()}`
  const expire = Effect.andThen(map.set(key, value, { timeToLive: 1 }), until(Effect.map(map.has(key), (has) => !has)))
  yield* world.attempt(newest, `write ${key} ${exactText(value)}, and wait until it has expired`, expire, true)
  model.noteWrite(newest.release)
  const expired = { candidates: [{ value, version: newest.release.version }], ranks: { id: 0, group: 0 } }
  yield* write(world, process, key)
  if (!model.entries.has(key)) return void (yield* world.attempt(newest, `remove ${key}`, map.removeMany([key]), true))
  if (readingsOf(process.release, expired).some(({ isPartial }) => isPartial)) world.count("write: after an expiry")
  yield* audit(world, process, expired, key)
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
  if (readings.some(({ how }) => how === "migrated back"))
    world.count(`write of a part through a reverse migration: ${Result.isSuccess(result) ? "converted" : "refused"}`)
  if (Result.isFailure(result)) return
  if (lossless.length === 0) throw new Error("The write of one part has lost other parts of a newer release's value")
  const candidates = lossless.flatMap(({ how, rewritten, stored }) => {
    const before = how.startsWith("migrated") ? rewritten : stored
    return inParts(release, before, { ...(before.value as object), group })
  })
  model.entries.set(target.key, { ranks, candidates })
  model.noteWrite(release)
})

export const writeSteps = { write, overwrite, update, copy, exchange, writeAfterExpiry, writePart } satisfies Record<
  string,
  (world: World, process: Process) => Step
>
