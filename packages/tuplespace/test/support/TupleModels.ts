/**
 * Small scenarios in which a model checker visits every possible state of a tuple space in a store (`npm run model`).
 * They cover takers, readers, leases, time to live, indexes and private templates, with cancelled requests, crashes and
 * removed sessions.
 *
 * A *mask* says in which fields a template has plain values. Each mask has an index. A *passer-by* takes a tuple only
 * if one is there, and does not wait.
 */
import * as Schema from "effect/Schema"
import type { Model } from "@weft/domain/test/internal/ModelChecker"
import { any, is } from "../../src/core/Template.ts"
import { model } from "./tupleModel/tupleModel.ts"
import type { Action, Faults, State, Scenario } from "./tupleModel/state.ts"

export type { Action, Faults, State, Scenario } from "./tupleModel/state.ts"

/** Models that are reported together. */
export interface Group {
  readonly name: string
  readonly models: ReadonlyArray<Model<State>>
}

type Script = ReadonlyArray<Action>

/** Matches every tuple. */
const anyTuple = [any, any]
/** Matches tuples with this word. Needs an index. */
const withJob = ["job", any]
/** Matches tuples with this number. Needs another index. */
const withNumberOne = [any, 1]
/** A custom Schema, which only the process that made it can match. */
const privateTemplate = [any, is(Schema.Number.check(Schema.isLessThan(10)))]

const out = (id: number, word = "job"): Action => ({ act: "out", tuple: [word, id] })
const expiring = (id: number): Action => ({ act: "out", tuple: ["job", id], expires: true })
const take = (template: ReadonlyArray<unknown> = anyTuple): Action => ({ act: "take", template })
const takeIfPresent = (template: ReadonlyArray<unknown> = anyTuple): Action => ({ act: "takeIfPresent", template })
const read = (template: ReadonlyArray<unknown> = anyTuple): Action => ({ act: "read", template })
const lease = (isDone: boolean, template: ReadonlyArray<unknown> = anyTuple): Action => ({
  act: "lease",
  template,
  isDone
})

/** Puts each client into a process of its own. */
const inOwnProcesses = (...scripts: ReadonlyArray<Script>): Scenario["processes"] => scripts.map((script) => [script])

const scenario = (name: string, processes: Scenario["processes"], faults: Faults, options: Partial<Scenario> = {}) =>
  model({ name, processes, faults, ...options })

/** Takers whose templates have no plain values, so they need no index. */
export const takers = (faults: Faults): ReadonlyArray<Model<State>> => [
  scenario("one out, two takers", inOwnProcesses([out(1)], [take()], [take()]), faults),
  scenario("two outs, two takers", inOwnProcesses([out(1), out(2)], [take()], [take()]), faults),
  scenario("two senders, two takers", inOwnProcesses([out(1)], [out(2)], [take()], [take()]), faults),
  scenario("a taker twice, a passer-by", inOwnProcesses([out(1), out(2)], [take(), take()], [takeIfPresent()]), faults),
  scenario("two takers of one process", [[[out(1), out(2)]], [[take()], [take()]]], faults)
]

/** More tuples than takers. */
export const manyOuts = (faults: Faults): ReadonlyArray<Model<State>> => [
  scenario("three outs, two takers", inOwnProcesses([out(1), out(2), out(3)], [take(), take()], [take()]), faults),
  scenario(
    "four outs, a taker, a passer-by",
    inOwnProcesses([out(1), out(2)], [out(3), out(4)], [take()], [takeIfPresent()]),
    faults
  )
]

/** Takers that wait, and readers. */
export const readers = (faults: Faults): ReadonlyArray<Model<State>> => [
  scenario("a reader, a taker", inOwnProcesses([out(1)], [read()], [take()]), faults),
  scenario("two readers, two outs", inOwnProcesses([out(1), out(2)], [read()], [read()]), faults),
  scenario("a reader beside a passer-by", inOwnProcesses([out(1)], [read()], [takeIfPresent()]), faults)
]

/** Leases that are completed, released or lost. */
export const leases = (faults: Faults): ReadonlyArray<Model<State>> => [
  scenario("a lease, done", inOwnProcesses([out(1)], [lease(true)]), faults),
  scenario("a lease released, a taker", inOwnProcesses([out(1)], [lease(false)], [take()]), faults),
  scenario("two leases, one tuple", inOwnProcesses([out(1)], [lease(true)], [lease(true)]), faults),
  scenario("a tuple that comes back too often", inOwnProcesses([out(1)], [lease(false)], [lease(false)]), faults, {
    maxDeliveries: 1
  })
]

/** Tuples that expire. */
export const timeToLive = (faults: Faults): ReadonlyArray<Model<State>> => [
  scenario("a tuple expires, a taker", inOwnProcesses([expiring(1)], [take()]), faults, { timePasses: true }),
  scenario("the older one expires", inOwnProcesses([expiring(1), out(2)], [take()]), faults, { timePasses: true }),
  scenario("a leased one expires", inOwnProcesses([expiring(1)], [lease(false)], [take()]), faults, {
    timePasses: true
  })
]

/** Indexes that are built while tuples come and go. */
export const masks = (faults: Faults): ReadonlyArray<Model<State>> => [
  scenario("a mask, a taker", inOwnProcesses([out(1)], [take(withJob)]), faults),
  scenario("two masks, one tuple", inOwnProcesses([out(1)], [take(withJob)], [take(withNumberOne)]), faults),
  scenario("a mask and none", inOwnProcesses([out(1), out(2, "other")], [take(withJob)], [take()]), faults),
  scenario("a mask while a tuple comes back", inOwnProcesses([out(1)], [lease(false)], [take(withJob)]), faults)
]

/** Templates that only one process can match. */
export const privateTemplates = (faults: Faults): ReadonlyArray<Model<State>> => [
  scenario("a private template, a taker", inOwnProcesses([out(1)], [take(privateTemplate)], [take()]), faults),
  scenario(
    "two private templates",
    inOwnProcesses([out(1), out(2)], [take(privateTemplate)], [take(privateTemplate)]),
    faults
  )
]

/**
 * Takers whose templates overlap, so that a taker is owed a tuple only because an earlier taker gets a different tuple.
 */
export const overlaps = (faults: Faults): ReadonlyArray<Model<State>> => [
  scenario(
    "a wide and a narrow taker",
    inOwnProcesses([out(1, "other"), out(2)], [take()], [take([is(Schema.Literal("job")), any])]),
    faults
  ),
  scenario("a taker, and a passer-by behind it", inOwnProcesses([out(1), out(2), takeIfPresent()], [take()]), faults)
]

/** The models of `npm test`, which take about five seconds. */
export const short = (): ReadonlyArray<Group> => [
  { name: "tuples: takers", models: takers({}).filter(({ name }) => name !== "two senders, two takers") },
  { name: "tuples: takers, cancel", models: takers({ cancels: 1 }).slice(0, 1) },
  { name: "tuples: takers, crash", models: takers({ crashes: 1 }).slice(3, 4) },
  { name: "tuples: readers, cancel", models: readers({ cancels: 1 }) },
  { name: "tuples: leases, cancel", models: leases({ cancels: 1 }).slice(0, 1) },
  { name: "tuples: leases, crash", models: leases({ crashes: 1 }).slice(0, 1) },
  { name: "tuples: leases", models: leases({}) },
  { name: "tuples: time to live", models: timeToLive({}) },
  { name: "tuples: masks", models: masks({}).filter(({ name }) => name !== "a mask and none") },
  { name: "tuples: private templates", models: privateTemplates({}).slice(0, 1) },
  { name: "tuples: overlaps", models: overlaps({}) }
]

const oneOfEach: Faults = { cancels: 1, crashes: 1, expiries: 1 }

/** The models of `npm run model`. */
export const full = (): ReadonlyArray<Group> => [
  { name: "tuples: takers, cancel", models: takers({ cancels: 2 }) },
  { name: "tuples: many outs", models: manyOuts({}) },
  { name: "tuples: takers, crash", models: takers({ crashes: 1 }) },
  { name: "tuples: takers, live expiry", models: takers({ expiries: 1 }) },
  { name: "tuples: takers, cancel and crash", models: takers({ cancels: 1, crashes: 1 }) },
  {
    name: "tuples: few takers, all faults",
    models: [...takers(oneOfEach).slice(0, 1), ...takers(oneOfEach).slice(3, 4)]
  },
  { name: "tuples: readers, all faults", models: readers(oneOfEach) },
  { name: "tuples: leases, cancel and crash", models: leases({ cancels: 1, crashes: 1 }) },
  { name: "tuples: leases, live expiry", models: leases({ expiries: 1 }) },
  { name: "tuples: time to live, cancel and crash", models: timeToLive({ cancels: 1, crashes: 1 }) },
  { name: "tuples: masks, cancel and crash", models: masks({ cancels: 1, crashes: 1 }) },
  { name: "tuples: private templates, cancel and crash", models: privateTemplates({ cancels: 1, crashes: 1 }) },
  { name: "tuples: overlaps, cancel", models: overlaps({ cancels: 1 }) },
  { name: "tuples: overlaps, crash", models: overlaps({ crashes: 1 }) },
  { name: "tuples: overlaps, live expiry", models: overlaps({ expiries: 1 }) }
]
