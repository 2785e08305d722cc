/**
 * Checks opacity in the swarm: each attempt verifies by itself that it sees a consistent state. The model can't check
 * an attempt that may have read writes of its process that were never committed, but even such an attempt must see one
 * state.
 */
import { Array, Effect, Request, RequestResolver, Schema } from "effect"
import { DMap, Store, Tx } from "@weft/domain"
import * as Operation from "../../../packages/domain/src/stm/operations/Operation.ts"
import { oneOf, small, value } from "./arguments.ts"
import { kind, rowsFor, type Work } from "./Kind.ts"
import { toPlain, type Value } from "./schemas.ts"
import * as Table from "./Table.ts"
import { Witness } from "./Witness.ts"

/** Runs two reads that must have the same result, and returns it. */
export const agree = Effect.fnUntraced(function* (first: Work, second: Work) {
  const results = [yield* first, yield* second]
  const [a, b] = results.map((result) => JSON.stringify(toPlain(result)))
  if (a !== b) (yield* Witness).fail(`One attempt has read both ${a} and ${b}`)
  return results[0]
})

type Twins = DMap.DMap<number, Value>

const { read, write } = rowsFor<Twins, Table.Table>()
const twinOffset = 10
const way = oneOf("key", "range")

const getBy = (h: Twins, way: "key" | "range", key: number): Work =>
  way === "key" ? h.get(key) : Effect.map(h.values({ from: key, until: key + 1 }), ([value]) => value)

const getHalf = (h: Twins, way: "key" | "range", from: number): Work =>
  way === "key"
    ? Effect.map(h.getMany([0, 1, 2, 3].map((key) => from + key)), Array.getSomes)
    : h.values({ from, until: from + twinOffset })

const restart = Operation.make(Store, "restart", (tx) => tx.restart("the simulation needs a second attempt"))

/**
 * A retry prefetches the previous attempt's read set. This retry first reads something new, so that its snapshot
 * may move before it uses what it has fetched.
 */
const getAllAfterRetry = Effect.fnUntraced(function* (
  h: Twins,
  early: "key" | "range",
  late: "key" | "range",
  millis: number
) {
  if ((yield* Tx.attempt).number === 1) return yield* Effect.andThen(getHalf(h, early, 0), restart)
  yield* h.get(2 * twinOffset)
  return yield* agree(Effect.delay(getHalf(h, late, twinOffset), millis), getHalf(h, early, 0))
})

class GetTwin extends Request.Class<{ readonly key: number }, unknown, unknown, any> {}

/** One for each process, so that the requests of its transactions meet in a batch. */
const resolvers = new WeakMap<Twins, RequestResolver.RequestResolver<GetTwin>>()

const getByResolver = (h: Twins, key: number): Work => {
  const resolve = (entry: Request.Entry<GetTwin>) =>
    Request.completeEffect(entry, h.get(entry.request.key + twinOffset)) as Effect.Effect<void>
  if (!resolvers.has(h))
    resolvers.set(
      h,
      Tx.resolver(RequestResolver.make<GetTwin>((entries) => Effect.forEach(entries, resolve, { discard: true })))
    )
  return Effect.request(new GetTwin({ key }), resolvers.get(h)!)
}

/** A map that has each value under two keys. */
export const twins = kind<Twins, Table.Table>({
  declare: ({ name, use, values }) => use(DMap.make(name, { key: Schema.Int, ...values })),
  empty: {},
  staples: ["setBoth", "getBoth", "getAllAfterRetry"],
  rows: {
    contents: read([], (h) => h.entries({ until: twinOffset }), Table.entries),
    getOne: read([small, way], (h, key, way) => getBy(h, way, key + twinOffset), Table.get),
    getByResolver: read([small], getByResolver, Table.get, { needsStore: true }),
    getBoth: read(
      [small, way, way, small],
      (h, key, first, second, millis) =>
        agree(getBy(h, first, key), Effect.delay(getBy(h, second, key + twinOffset), millis)),
      Table.get,
      { runsOnly: "inTransaction" }
    ),
    getAllAfterRetry: read(
      [oneOf("key", "range", "range"), way, oneOf(3, 12)],
      getAllAfterRetry,
      (m) => Table.entries(m).map(([, value]) => value),
      { runsOnly: "inTransaction" }
    ),
    snapshot: read(
      [],
      (h) => Effect.map(Store.snapshot({ twins: h }), ({ twins }) => twins),
      (m) => [0, twinOffset].flatMap((offset) => Table.entries(m).map(([key, value]) => [key + offset, value])),
      { needsStore: true }
    ),
    setBoth: write(
      [small, value],
      (h, key, value) => h.setMany([key, key + twinOffset].map((each) => [each, value])),
      Table.set
    ),
    removeBoth: write(
      [small],
      (h, key) => h.removeMany([key, key + twinOffset]),
      (m, key) => 2 * Table.removeMany(m, [key])
    )
  }
})
