/**
 * The swarm's model (see `Kind.ts`) of a map with tuples as its keys, and with indexes and a total that are declared by
 * fields. Some fields may be absent.
 */
import { Effect, Schema } from "effect"
import { DMap } from "@weft/domain"
import { someOf } from "../../ownWrites/subject.ts"
import { type Argument, type Dice, plain, several, value } from "./arguments.ts"
import { checksum } from "./details.ts"
import { fails, kind, type Model, rowsFor } from "./Kind.ts"

type Parts = ReadonlyArray<string | number | null>
type TaskKey = readonly [string, number]

/** The keys and texts, in no order. */
type Tasks = Array<readonly [TaskKey, string]>

const Task = Schema.Struct({
  title: Schema.String,
  project: Schema.Int,
  due: Schema.optionalKey(Schema.NullOr(Schema.Int)),
  owner: Schema.Struct({ seat: Schema.NullOr(Schema.Int) }),
  tags: Schema.Array(Schema.String),
  hours: Schema.Int
})

const names = ["", "a", "a\0", "ab", "b"]

const taskOf = (title: string): typeof Task.Type => {
  const sum = checksum(title)
  return {
    title,
    project: sum % 2,
    ...[{}, { due: null }, { due: -1 }, { due: 0 }, { due: 1 }][sum % 5],
    owner: { seat: sum % 3 === 0 ? sum % 7 : null },
    tags: [[], ["a"], ["a", "a"], ["", "ab"], ["b", "a\0"], ["ab"], ["a", "b"]][sum % 7]!,
    hours: (sum % 11) - 5
  }
}

const declareTasks = (name: string) =>
  DMap.indexed(name, {
    key: Schema.Tuple([Schema.String, Schema.Int]),
    value: Task,
    indexes: {
      due: { fields: ["project", "due"] },
      tag: { fields: ["tags"] },
      seat: { fields: ["project", "owner.seat"], unique: true }
    },
    totals: { hours: { fields: ["tags"], sum: ({ hours }) => hours } }
  })

type Handle = ReturnType<typeof declareTasks>

const { read, write } = rowsFor<Handle, Tasks>()

/** Compares only as many parts as the second key has. `null` comes first. */
const compare = (parts: Parts, bound: Parts): number => {
  const i = bound.findIndex((part, i) => part !== parts[i])
  return i < 0 ? 0 : parts[i] === null || (bound[i] !== null && parts[i]! < bound[i]!) ? -1 : 1
}

const tests = {
  prefix: (order: number) => order === 0,
  from: (order: number) => order >= 0,
  after: (order: number) => order > 0,
  through: (order: number) => order <= 0,
  until: (order: number) => order < 0
}

type Bounds = { readonly [Name in keyof typeof tests]?: Parts }
type Range = Bounds & { readonly reverse?: boolean; readonly offset?: number; readonly limit?: number }

const isWithin = (parts: Parts, bounds: Bounds) =>
  Object.entries(tests).every(([name, test]) => {
    const bound = bounds[name as keyof Bounds]
    return bound === undefined || test(compare(parts, bound))
  })

/** Returns the entries in the order of their index keys, once for each key that passes the test. */
const select = (
  { data }: Model<Tasks>,
  { limit = Infinity, offset = 0, reverse }: Range,
  keysOf: (task: typeof Task.Type, key: TaskKey) => ReadonlyArray<Parts>,
  test: (parts: Parts) => boolean
) => {
  const found = data
    .flatMap(([key, title]) =>
      keysOf(taskOf(title), key)
        .filter(test)
        .map((parts) => ({ key, title, at: [...parts, ...key] }))
    )
    .sort((a, b) => compare(a.at, b.at))
  return (reverse ? found.reverse() : found)
    .slice(offset, offset + limit)
    .map(({ key, title }) => [key, title] as const)
}

const byKey = (model: Model<Tasks>, range: Range = {}) =>
  select(
    model,
    range,
    (_, key) => [key],
    (parts) => isWithin(parts, range)
  )

/** An upper bound on the date leaves out the tasks without one, unless there is a lower bound on it, too. */
const byDue = (model: Model<Tasks>, range: Range = {}) => {
  const isDated = (...bounds: Array<Parts | undefined>) => bounds.some((bound) => bound?.length === 2)
  const needsDate = isDated(range.until, range.through) && !isDated(range.from, range.after)
  const test = (parts: Parts) => isWithin(parts, range) && !(needsDate && parts[1] === null)
  return select(model, range, ({ due = null, project }) => [[project, due]], test)
}

const byTag = (model: Model<Tasks>, prefix = "") =>
  select(
    model,
    {},
    ({ tags }) => [...new Set(tags)].map((tag) => [tag]),
    ([tag]) => String(tag).startsWith(prefix)
  )

const totalsOf = ({ data }: Model<Tasks>) =>
  names.flatMap((tag) => {
    const tasks = data.map(([, title]) => taskOf(title)).filter(({ tags }) => tags.includes(tag))
    return tasks.length === 0
      ? []
      : [[tag, { count: tasks.length, sum: tasks.reduce((sum, { hours }) => sum + hours, 0) }]]
  })

const remove = (model: Model<Tasks>, entries: ReadonlyArray<readonly [TaskKey, unknown?]>): number => {
  const { length } = model.data
  model.data = model.data.filter(([key]) => entries.every(([other]) => compare(key, other) !== 0))
  return length - model.data.length
}

const setMany = (model: Model<Tasks>, entries: Tasks) => {
  for (const entry of entries) {
    remove(model, [entry])
    model.data.push(entry)
  }
  model.data = byKey(model)
  const seats = model.data
    .map(([, title]) => taskOf(title))
    .flatMap(({ owner, project }) => (owner.seat === null ? [] : `${project} ${owner.seat}`))
  return new Set(seats).size < seats.length ? fails("NotUnique") : undefined
}

const drawKey = (dice: Dice): TaskKey => [dice.pick(names), dice.between(-1, 1)]
const name = plain((dice) => dice.pick(names))

const entry: Argument<Tasks[number], readonly [TaskKey, typeof Task.Type]> = {
  draw: (dice) => [drawKey(dice), value.draw(dice)],
  pass: ([key, title]) => [key, taskOf(title)]
}

const drawOrder = (dice: Dice) => someOf(dice, { reverse: true, limit: dice.between(1, 4), offset: 1 })

/** Each bound has one part or both. The cast to `any` spares each row the types of such bounds. */
const drawKeyBounds = (dice: Dice): any =>
  Object.fromEntries(
    dice.times(1, 2, () => [dice.pick(Object.keys(tests)), drawKey(dice).slice(0, dice.between(1, 2))])
  )

const drawDueBounds = (dice: Dice): any => {
  const project = dice.below(2)
  const bounds = dice.times(0, 2, () => [
    dice.pick(["from", "after", "through", "until"]),
    [project, dice.between(-1, 1)]
  ])
  return { prefix: [project], ...Object.fromEntries(bounds) }
}

const keyRange = plain((dice): any => ({ ...drawKeyBounds(dice), ...drawOrder(dice) }))
const dueRange = plain((dice): any => ({ ...drawDueBounds(dice), ...drawOrder(dice) }))

type Entries = ReadonlyArray<readonly [TaskKey, typeof Task.Type]>

const titles = Effect.map((entries: Entries) => entries.map(([key, { title }]) => [key, title]))

export const tasks = kind<Handle, Tasks>({
  declare: ({ name, use }) => use(declareTasks(name)),
  empty: [],
  staples: ["DMap.setMany"],
  rows: {
    contents: read([], (h) => titles(h.entries()), byKey),
    "RangeReads.entries by parts of keys": read([keyRange], (h, range) => titles(h.entries(range)), byKey),
    "RangeReads.entries by dates": read([dueRange], (h, range) => titles(h.by.due.entries(range)), byDue),
    "RangeReads.entries by all dates": read([], (h) => titles(h.by.due.entries()), byDue),
    "RangeReads.count by dates": read(
      [dueRange],
      (h, range) => h.by.due.count(range),
      (m, range) => byDue(m, range).length
    ),
    "RangeReads.entries by a prefix of tags": read([name], (h, prefix) => titles(h.by.tag.entries({ prefix })), byTag),
    "RangeReads.entries by all tags": read([], (h) => titles(h.by.tag.entries()), byTag),
    "MapTotal.entries by tags": read([], (h) => h.totals.hours.entries(), totalsOf),
    "DMap.size": read(
      [],
      (h) => h.size,
      ({ data }) => data.length
    ),
    "DMap.setMany": write([several(entry, 3)], (h, entries) => h.setMany(entries), setMany),
    "DMap.removeMany": write(
      [plain(drawKey)],
      (h, key) => h.removeMany([key]),
      (m, key) => remove(m, [[key]])
    ),
    "DMap.removeRange by parts of keys": write(
      [plain(drawKeyBounds)],
      (h, bounds) => h.removeRange(bounds),
      (m, bounds) => remove(m, byKey(m, bounds)),
      { needsStore: true }
    ),
    "MapIndex.removeRange by dates": write(
      [plain(drawDueBounds)],
      (h, bounds) => h.by.due.removeRange(bounds),
      (m, bounds) => remove(m, byDue(m, bounds))
    )
  }
})
