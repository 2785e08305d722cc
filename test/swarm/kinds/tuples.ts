/**
 * The swarm's model (see `Kind.ts`) of two tuple spaces whose takes run inside transactions. `consumers.ts` has the
 * takes that run outside.
 */
import { Effect, Option, Schema } from "effect"
import type { Store } from "@weft/domain"
import { StoreTupleSpace, TupleSpace } from "@weft/tuplespace"
import { type Argument, between, dayMillis, field, lifetime, oneOf, several } from "./arguments.ts"
import { type Declaration, type Expiry, kind, type Model, rowsFor, waits } from "./Kind.ts"
import type { Value } from "./schemas.ts"

export type Tuple<V = string> = readonly [number, number, V]
export type Space = TupleSpace.TupleSpace<Tuple<Value>, {}, Store>

/** `null` matches any number. */
export type Template = readonly [number | null, number | null]

const { any } = TupleSpace
export const everything = [any, any, any] as const

export const tuple: Argument<Tuple, Tuple<Value>> = {
  draw: (dice) => [dice.below(2), dice.below(2), field.draw(dice)],
  pass: ([a, b, text], schemas) => [a, b, field.pass(text, schemas)]
}

export const template: Argument<Template, readonly [number | TupleSpace.Any, number | TupleSpace.Any, TupleSpace.Any]> =
  {
    draw: (dice) => [dice.pick([0, 1, null]), dice.pick([0, 1, null, null])],
    pass: ([a, b]) => [a ?? any, b ?? any, any]
  }

export const matches = (template: Template, fields: ReadonlyArray<unknown>) =>
  template.every((wanted, i) => wanted === null || wanted === fields[i])

const backoffMillis = 30

export const declareSpace = (
  { field, name, use }: Declaration,
  maxDeliveries: number,
  redeliverAfter: number | ((deliveries: number) => number) = backoffMillis
): Space =>
  use(
    StoreTupleSpace.make(name, { tuple: Schema.Tuple([Schema.Int, Schema.Int, field]), maxDeliveries, redeliverAfter })
  )

type Side = "left" | "right"
type Stored = Array<{ readonly tuple: Tuple; readonly expiry: Expiry | undefined }>

/** A removed tuple leaves `null`, so that a requeue finds its place. */
type Spaces = Record<Side | "dead" | "delayed", Array<Stored[number] | null>>

const { read, write } = rowsFor<Record<Side, Space>, Spaces>()

const side = oneOf("left", "left", "left", "right")

const find = ({ data, isAlive }: Model<Spaces>, side: keyof Spaces, template: Template, limit = Infinity): Stored => {
  const found: Stored = []
  for (const each of data[side])
    if (
      each !== null &&
      found.length < limit &&
      matches(template, each.tuple) &&
      isAlive([side, each.tuple], each.expiry)
    )
      found.push(each)
  return found
}

const take: typeof find = (model, side, template, limit) => {
  const found = find(model, side, template, limit)
  for (const each of found) model.data[side][model.data[side].indexOf(each)] = null
  return found
}

const tuplesOf = (found: Stored) => found.map(({ tuple }) => tuple)

const addAll = ({ data }: Model<Spaces>, side: Side, found: Stored) => {
  data[side].push(...found.map((each) => ({ ...each })))
  return found.length
}

/** Adds tuples to an empty space, and lets the first lease of each fail. */
const failAll = (space: Space, tuples: ReadonlyArray<Tuple<Value>>) =>
  Effect.scoped(Effect.forEach(tuples, (tuple) => Effect.andThen(space.out(tuple), space.takeLeased(everything))))

export const spaces = kind<Record<Side, Space>, Spaces>({
  declare: (declaration) => ({
    left: declareSpace(declaration, 2),
    right: declareSpace({ ...declaration, name: `${declaration.name}Right` }, 2, dayMillis)
  }),
  empty: { left: [], right: [], dead: [], delayed: [] },
  staples: ["TupleSpace.out", "TupleSpace.takeIfPresent"],
  isPermanent: true,
  rows: {
    contents: read(
      [],
      (h) => Effect.all([h.left.readAll(everything), h.right.readAll(everything)]),
      (m) => [find(m, "left", [null, null]), find(m, "right", [null, null])].map(tuplesOf),
      { runsOnly: "inTransaction" }
    ),
    returnTooOften: write(
      [tuple],
      (h, tuple) =>
        Effect.tap(h.left.out(tuple), Effect.replicateEffect(Effect.scoped(h.left.takeLeased(everything)), 2)),
      ({ data }, tuple) => {
        // The dead letter keeps a place with the same index in `left`.
        while (data.dead.length < data.left.length) data.dead.push(null)
        data.dead.push({ tuple, expiry: undefined })
        data.left.push(null)
      },
      { runsOnly: "inSetup" }
    ),
    // The processes start with tuples that are due, but not promoted, and with one that stays in backoff.
    backOff: write(
      [several(tuple, 4), tuple],
      (h, due, hidden) =>
        Effect.all([failAll(h.right, [hidden]), failAll(h.left, due), Effect.sleep(10 * backoffMillis)], {
          discard: true
        }),
      ({ data }, due, hidden) => {
        data.left.push(...due.map((tuple) => ({ tuple, expiry: undefined })))
        // The delayed tuple keeps a place with the same index in `right`.
        while (data.delayed.length < data.right.length) data.delayed.push(null)
        data.delayed.push({ tuple: hidden, expiry: undefined })
        data.right.push(null)
      },
      { runsOnly: "inSetup" }
    ),
    "TupleSpace.read": read(
      [side, template],
      (h, side, template) => h[side].read(template),
      (m, ...args) => find(m, ...args, 1)[0]?.tuple ?? waits,
      { runsOnly: "inTransaction", mayWait: true }
    ),
    "TupleSpace.readIfPresent": read(
      [side, template],
      (h, side, template) => h[side].readIfPresent(template),
      (m, ...args) => find(m, ...args, 1)[0]?.tuple
    ),
    "TupleSpace.readAll": read(
      [side, template],
      (h, side, template) => h[side].readAll(template),
      (m, ...args) => tuplesOf(find(m, ...args))
    ),
    "TupleSpace.count": read(
      [side, template],
      (h, side, template) => h[side].count(template),
      (m, ...args) => find(m, ...args).length
    ),
    // A transaction that waits does not join the queue of takers.
    "TupleSpace.interests": read(
      [],
      (h) => h.left.interests,
      () => []
    ),
    "TupleSpace.out": write(
      [side, tuple, lifetime],
      (h, side, tuple, life) => h[side].out(tuple, life),
      (m, side, tuple, life) => void m.data[side].push({ tuple, expiry: m.expiryAfter(life.timeToLive) })
    ),
    "TupleSpace.take": write(
      [side, template],
      (h, side, template) => h[side].take(template),
      (m, ...args) => take(m, ...args, 1)[0]?.tuple ?? waits,
      { runsOnly: "inTransaction", mayWait: true }
    ),
    "TupleSpace.takeIfPresent": write(
      [side, template],
      (h, side, template) => h[side].takeIfPresent(template),
      (m, ...args) => take(m, ...args, 1)[0]?.tuple,
      { runsOnly: "inTransaction" }
    ),
    "TupleSpace.takeAll": write(
      [side, template],
      (h, side, template) => h[side].takeAll(template),
      (m, ...args) => tuplesOf(take(m, ...args)),
      { runsOnly: "inTransaction" }
    ),
    "TupleSpace.deadLetters": read(
      [],
      (h) => Effect.map(h.left.deadLetters(), (letters) => letters.map(({ value }) => Option.getOrThrow(value))),
      (m) => tuplesOf(find(m, "dead", [null, null]))
    ),
    "TupleSpace.retryDeadLetters": write(
      [between(1, 2)],
      (h, count) => h.left.retryDeadLetters(count),
      (m, count) => {
        const letters = find(m, "dead", [null, null], count)
        for (const letter of letters) m.data.left[m.data.dead.indexOf(letter)] = letter
        return take(m, "dead", [null, null], count).length
      }
    ),
    "TupleSpace.retryDelayed": write(
      [],
      (h) => h.right.retryDelayed(),
      (m) => {
        for (const each of find(m, "delayed", [null, null])) m.data.right[m.data.delayed.indexOf(each)] = each
        return take(m, "delayed", [null, null]).length
      }
    ),
    "TupleSpace.removeDeadLetters": write(
      [between(1, 2)],
      (h, count) => h.left.removeDeadLetters(count),
      (m, count) => take(m, "dead", [null, null], count).length
    ),
    "TupleSpace.collect": write(
      [template],
      (h, template) => h.left.collect(template, h.right),
      (m, template) => addAll(m, "right", take(m, "left", template))
    ),
    // In one direction only, or the number of tuples would grow exponentially.
    "TupleSpace.copyCollect": write(
      [template],
      (h, template) => h.left.copyCollect(template, h.right),
      (m, template) => addAll(m, "right", find(m, "left", template))
    )
  }
})
