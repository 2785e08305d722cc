/**
 * Compares generated reads of a map, its indexes and its totals with a model, while other processes write. The reads draw
 * nulls, bounds with only the first parts of a key, empty and inverted ranges, and a limit of 0. Some entries have expired.
 */
import assert from "node:assert/strict"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import type { Backend } from "../../../src/backend/Backend.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import { DMap, Migrations, Store, Tx } from "../../../src/index.ts"
import * as Prng from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"

const Task = Schema.Struct({
  project: Schema.NullOr(Schema.Int),
  dueAt: Schema.optional(Schema.NullOr(Schema.Int)),
  tags: Schema.Array(Schema.Int),
  rank: Schema.NullOr(Schema.Int)
})

type Task = typeof Task.Type
type Parts = ReadonlyArray<number | null>
type Entry = readonly [readonly [number, number], Task]
type Range = DMap.Range<any>
type Model = ReadonlyArray<Entry>

const options = { key: Schema.Tuple([Schema.Int, Schema.Int]), value: Task }
const indexes = {
  due: { fields: ["project", "dueAt", "tags"] },
  rank: { fields: ["project", "rank"], unique: true }
} as const
const totals = { ranks: { fields: ["project", "rank"] } } as const

/** A map with totals refuses entries that expire. So each of two maps has one of these features. */
const counted = DMap.indexed("law-reads", { ...options, indexes, totals })
export const expiring = DMap.indexed("law-reads-expiring", { ...options, indexes })

type Reads<R> = DMap.RangeReads<any, Entry[0], Task, R> & Pick<DMap.MapIndex<any, Entry[0], Task, R>, "removeRange">

/** The handle of one of these maps, in a process or in a client. */
interface Tasks<R> extends DMap.DMap<Entry[0], Task, R> {
  readonly by: Readonly<Record<keyof typeof indexes, Reads<R>>>
  readonly totals: { readonly ranks?: DMap.MapTotal<any, R> }
}

/** Each write raises this number, so a reader knows which model it must equal. */
const revisions = DMap.make("law-reads-revisions", { key: Schema.Null, value: Schema.Int })
const unrelated = DMap.make("law-reads-unrelated", { key: Schema.Int, value: Schema.Int })

/** The map, or one of its indexes. */
interface Source {
  readonly name: string
  readonly readsOf: <R>(tasks: Tasks<R>) => Reads<R>
  readonly drawKey: (prng: Prng.Prng) => Parts
  readonly keysOf: (entry: Entry) => ReadonlyArray<Parts>
}

const drawPart = (prng: Prng.Prng) => prng.pick([null, 0, 1])
const drawId = (prng: Prng.Prng) => [prng.below(3), prng.below(8)] as const

const byRank: Source = {
  name: "rank",
  readsOf: (tasks) => tasks.by.rank,
  drawKey: (prng) => [prng.below(3), drawPart(prng)],
  keysOf: ([, { project, rank }]) => (project === null ? [] : [[project, rank]])
}

const sources: ReadonlyArray<Source> = [
  { name: "map", readsOf: (tasks) => tasks, drawKey: drawId, keysOf: ([id]) => [id] },
  {
    name: "due",
    readsOf: (tasks) => tasks.by.due,
    drawKey: (prng) => [prng.below(3), drawPart(prng), drawPart(prng)],
    keysOf: ([, { dueAt = null, project, tags }]) =>
      project === null ? [] : (tags.length === 0 ? [null] : tags).map((tag) => [project, dueAt, tag])
  },
  byRank
]

// The model ----------------------------------------------------------------------------------------------------------

const firstDifference = (a: Parts, b: Parts) => a.findIndex((part, i) => part !== b[i])
const beginsWith = (key: Parts, prefix: Parts) => firstDifference(prefix, key) < 0

/** Compares only the parts that `b` has. */
const compare = (a: Parts, b: Parts): number => {
  const i = firstDifference(b, a)
  return i < 0 ? 0 : (a[i] ?? -1) - (b[i] ?? -1)
}

const isSelected = (key: Parts, { after, equals, from, prefix, through, until }: Range): boolean => {
  const isBelow = (bound: Parts) => {
    const i = firstDifference(bound, key)
    const isAskedFor = [from, after].some((lower) => lower !== undefined && beginsWith(lower, key.slice(0, i + 1)))
    return compare(key, bound) < 0 && (key[i] !== null || isAskedFor)
  }
  return (
    beginsWith(key, (prefix ?? []) as Parts) &&
    beginsWith(key, equals ?? []) &&
    (from === undefined || compare(key, from) >= 0) &&
    (after === undefined || compare(key, after) > 0) &&
    (until === undefined || isBelow(until)) &&
    (through === undefined || isBelow(through) || compare(key, through) === 0)
  )
}

const rowsOf = (model: Model, { keysOf }: Source, bounds: Range) =>
  model
    .flatMap((entry) => keysOf(entry).map((key) => ({ key, entry })))
    .filter(({ key }) => isSelected(key, bounds))
    .sort((a, b) => compare(a.key, b.key) || compare(a.entry[0], b.entry[0]))

const cut = <A>(all: ReadonlyArray<A>, { limit = Infinity, offset = 0, reverse }: Range) =>
  (reverse === true ? all.toReversed() : all).slice(offset, offset + limit)

// Generators ---------------------------------------------------------------------------------------------------------

const drawBounds = (prng: Prng.Prng, { drawKey }: Source): Range => {
  const shared = drawKey(prng).slice(0, prng.below(3))
  const drawBound = (name: string) => {
    const key = prng.chance(0.7) ? [...shared, ...drawKey(prng).slice(shared.length)] : drawKey(prng)
    return name !== "equals" && prng.chance(0.4) ? key.slice(0, 1 + prng.below(key.length - 1)) : key
  }
  const chances = { equals: 0.1, from: 0.25, after: 0.15, until: 0.35, through: 0.35 }
  const bounds = Object.entries(chances).flatMap(([name, chance]) =>
    prng.chance(chance) ? [[name, drawBound(name)]] : []
  )
  return { ...Object.fromEntries(bounds), ...(prng.chance(0.5) && { prefix: shared }) }
}

const allPages = Effect.fnUntraced(function* <R>(handle: Reads<R>, range: Range & { readonly limit: number }) {
  const entries: Array<Entry> = []
  let cursor: string | undefined
  do {
    const page: DMap.Page<Entry> = yield* handle.page({ ...range, cursor })
    entries.push(...page.entries)
    cursor = page.next
  } while (cursor !== undefined)
  return entries
})

interface Read<R> {
  readonly text: string
  readonly effect: Effect.Effect<unknown, StoreError, R>
  readonly expected: (model: Model) => unknown
}

const drawRead = <R>(prng: Prng.Prng, tasks: Tasks<R>): Read<R> => {
  const source = prng.pick(sources)
  const handle = source.readsOf(tasks)
  const whole = { ...drawBounds(prng, source), reverse: prng.chance(0.5) }
  const range = { ...whole, limit: prng.pick([undefined, undefined, 0, 1, 4]), offset: prng.pick([undefined, 0, 2]) }
  const entries = (model: Model, part: Range = range) =>
    cut(rowsOf(model, source, part), part).map(({ entry }) => entry)
  const sums = (model: Model) => {
    const groups = Map.groupBy(rowsOf(model, source, range), ({ key }) => String(key))
    return cut([...groups.values()], range).map((rows) => [rows[0]!.key, { count: rows.length, sum: 0 }])
  }
  const read = (operation: string, effect: Read<R>["effect"], expected: Read<R>["expected"]): Read<R> => ({
    text: `${source.name}.${operation}(${JSON.stringify(range)})`,
    effect,
    expected
  })
  const total = source === byRank ? tasks.totals.ranks : undefined
  return prng.pick([
    read("entries", handle.entries(range), entries),
    read("keys", handle.keys(range), (model) => entries(model).map(([id]) => id)),
    read("values", handle.values(range), (model) => entries(model).map(([, task]) => task)),
    read("first", handle.first(range), (model) => Option.fromUndefinedOr(entries(model)[0])),
    read("count", handle.count(range), (model) => entries(model).length),
    read("page", allPages(handle, { ...whole, limit: 3 }), (model) => entries(model, whole)),
    read("stream", Stream.runCollect(handle.stream(range)), entries),
    ...(total === undefined ? [] : [read("totals", total.entries(range), sums)])
  ])
}

/**
 * Sets a random entry through `map`, which is `tasks` or a handle without its indexes. Returns the next model. Only a rank
 * that is not null can be taken.
 */
const set = Effect.fnUntraced(function* <R>(
  prng: Prng.Prng,
  model: Model,
  tasks: Tasks<R>,
  map: DMap.DMap<Entry[0], Task, R>
) {
  const id = drawId(prng)
  const task: Task = {
    project: prng.chance(0.1) ? null : prng.below(3),
    ...(prng.chance(0.8) && { dueAt: drawPart(prng) }),
    tags: [0, 1].filter(() => prng.chance(0.4)),
    rank: prng.chance(0.4) ? null : drawPart(prng)
  }
  const others = model.filter(([other]) => compare(other, id) !== 0)
  const isTaken = task.rank !== null && rowsOf(others, byRank, { equals: [task.project, task.rank] }).length > 0
  const hasExpired = tasks.totals.ranks === undefined && prng.chance(0.2)
  if (!isTaken && hasExpired) return yield* Effect.as(map.set(id, task, { timeToLive: "-1 hour" }), others)
  if (!isTaken) return yield* Effect.as(map.set(id, task), [...others, [id, task] as const])
  if (map === tasks) assert.equal((yield* Effect.orDie(Effect.flip(map.set(id, task)))).reason._tag, "NotUnique")
  return model
})

/** Sets an entry or removes a range, and returns the next model. A retry does the same, because the seed decides. */
const write = Effect.fnUntraced(function* <R>(
  seed: number,
  model: Model,
  tasks: Tasks<R>,
  other: DMap.DMap<Entry[0], Task, R>
) {
  const prng = Prng.make(seed)
  if (prng.chance(0.88)) return yield* set(prng, model, tasks, prng.chance(0.7) ? tasks : other)
  const source = prng.pick(sources)
  const bounds = { ...drawBounds(prng, source), prefix: [prng.below(3)] }
  const removed = new Set(rowsOf(model, source, bounds).map(({ entry }) => entry))
  assert.equal(yield* source.readsOf(tasks).removeRange(bounds), removed.size, `removeRange(${JSON.stringify(bounds)})`)
  return model.filter((entry) => !removed.has(entry))
})

const check = <R>({ effect, expected, text }: Read<R>, model: Model) =>
  Effect.map(effect, (actual) => assert.deepEqual({ [text]: actual }, { [text]: expected(model) }))

const play = Effect.fnUntraced(function* (
  backend: Layer.Layer<Backend, unknown>,
  prng: Prng.Prng,
  tasks: Tasks<Store>
) {
  const withoutIndexes = DMap.make(tasks.name, options)
  const open = Layer.build(Layer.fresh(Store.layer(backend)))
  const [asReader, other] = [Effect.provideContext(yield* open), yield* open]
  // The other process also writes in the middle of the reader's transaction, so its fiber must inherit nothing.
  const asOther = <A, E>(effect: Effect.Effect<A, E, Store>) =>
    Effect.promise((signal) => Effect.runPromiseWith(other)(effect, { signal }))
  const models: Array<Model> = [[]]
  const commit = (change: Effect.Effect<Model, StoreError, Store>) =>
    Effect.map(Tx.transact(Effect.tap(change, revisions.set(null, models.length))), (next) => void models.push(next))
  // These entries are there before the indexes, so a build meets nulls, too.
  for (let i = 0; i < 24; i++) yield* asOther(commit(set(prng, models.at(-1)!, tasks, withoutIndexes)))

  const draw = () => drawRead(prng, tasks)
  for (let step = 0; step < (isFullScale ? 1_000 : 50); step++) {
    const [alone, first, second, last] = [draw(), draw(), draw(), draw()]
    const [ownSeed, otherSeed, writesToo] = [prng.below(2 ** 30), prng.below(2 ** 30), prng.chance(0.3)]
    yield* asReader(check(alone, models.at(-1)!))
    const otherWrite = prng.chance(0.5)
      ? unrelated.set(-1, step)
      : commit(write(otherSeed, models.at(-1)!, tasks, withoutIndexes))
    let hasOtherWritten = false
    const body = Effect.gen(function* () {
      let model = models[yield* Effect.orDie(Effect.flatMap(revisions.get(null), Effect.fromOption))]!
      yield* check(first, model)
      if (!hasOtherWritten) yield* asOther(otherWrite)
      hasOtherWritten = true
      // No cache has this key, so the reader learns of the other's commit.
      yield* unrelated.get(step)
      yield* check(second, model)
      if (writesToo) {
        model = yield* write(ownSeed, model, tasks, withoutIndexes)
        yield* revisions.set(null, models.length)
      }
      yield* check(last, model)
      return model
    })
    const next = yield* asReader(Tx.transact(body))
    if (writesToo) models.push(next)
  }
  // Entries that share a null are no duplicates, and have all their cells.
  assert.deepEqual(yield* asReader(Migrations.check([tasks])), [])
}, Effect.scoped)

/** Runs a random test, and logs its seed if it fails. */
const seeded = <E, R>(run: (prng: Prng.Prng) => Effect.Effect<void, E, R>) => {
  const seed = Prng.chooseSeed()
  return Effect.onError(run(Prng.make(seed)), () => Effect.logError(`Replay: WEFT_SEED=${seed}`))
}

export const readModelLaw = {
  name: "generated reads of a map, its indexes and its totals equal a model, while another process writes",
  /** Each of two processes builds `backend`, and must get the same store. */
  run: (backend: Layer.Layer<Backend, unknown>): Effect.Effect<void, unknown> =>
    seeded((prng) => Effect.andThen(play(backend, prng, counted), play(backend, prng, expiring))),
  /** The same reads and writes through a client's handle of `expiring`. A client has no transactions. */
  runThrough: <R>(tasks: Tasks<R>): Effect.Effect<void, unknown, R> =>
    seeded(
      Effect.fnUntraced(function* (prng) {
        let model: Model = []
        for (let i = 0; i < 24; i++) model = yield* set(prng, model, tasks, tasks)
        for (let step = 0; step < (isFullScale ? 3_000 : 150); step++) {
          yield* check(drawRead(prng, tasks), model)
          if (prng.chance(0.3)) model = yield* write(prng.below(2 ** 30), model, tasks, tasks)
        }
      })
    )
}
