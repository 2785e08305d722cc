/**
 * The workloads of the recovery test (`law.simulation.test.ts`): a row for each way in which requests contend for hot
 * data. A request may draw a number from that data, and no two requests may get the same number.
 */
import { Array, Effect, Option, Schema } from "effect"
import { DJobs, DMap, DQueue, Tx } from "@weft/domain"
import { Collections, ServerFunction } from "@weft/server"

export type Step<A = unknown> = Effect.Effect<A, unknown, any>

const { Int } = Schema
const Request = Schema.Struct({ id: Int, bodyMillis: Int })
type Request = typeof Request.Type

export interface Row {
  /** Runs first, and receives the total count of requests. */
  readonly prepare?: (count: number) => Step
  /** Returns the request's number, if it gets one. */
  readonly call: (request: Request) => Step
  /** Runs in each process. A request then lasts until a consumer has reported its number. */
  readonly consume?: (report: (id: number, number: number) => void) => Step
  /** Runs in one process, concurrently with the requests. */
  readonly background?: Step
  /** Each process is a server of this API, and its typed client makes the calls. */
  readonly served?: {}
  /**
   * Round trips for which each request needs the hot data, in addition to its body. 0 means that it can read the
   * previous request's writes speculatively.
   */
  readonly roundTrips: number
  /**
   * A wait of each body before it reads the hot data. The members of a turn share it, but each turn takes this long.
   */
  readonly leadMillis?: number
  /** The share of the requests that use each hot key, if there are several. */
  readonly keyShare?: number
}

const sold = DMap.make("sold", { key: Int, value: Int })
const wallets = DMap.make("wallets", { key: Int, value: Int })
const events = DMap.make("events", { key: Int, value: Int })
const prices = DMap.make("prices", { key: Int, value: Int })
const seats = DMap.indexed("seats", {
  key: Int,
  value: Schema.Struct({ isFree: Schema.Boolean }),
  indexes: { free: { fields: ["isFree"] } }
})
const jobs = DJobs.make("jobs", { value: Request })
const queue = DQueue.make("queue", { value: Request })

const orZero = Option.getOrElse(() => 0)
const think = (millis: number) => (millis > 0 ? Effect.sleep(millis) : Effect.void)

const count = Effect.fnUntraced(function* (article: number, bodyMillis: number) {
  const before = orZero(yield* sold.get(article))
  yield* think(bodyMillis)
  yield* sold.set(article, before + 1)
  return before
})

/** The buyer's wallet is in no cache. */
const charge = (id: number) => Effect.flatMap(wallets.get(id), (money) => wallets.set(id, orZero(money) - 1))

const buy = Tx.fn("buy")(function* ({ bodyMillis, id }: Request) {
  yield* charge(id)
  return yield* count(0, bodyMillis)
})

const reset = Tx.fn("reset")(function* () {
  if (yield* sold.has(0)) yield* sold.remove(0)
})

const shop = { buy: ServerFunction.make("buy", { payload: Request.fields, success: Int, run: buy }) }
const remoteShop = Collections.remote(shop)

/** Handlers in each process. */
export const concurrency = 4

const handlerOf = (report: (id: number, number: number) => void) => (request: Request) =>
  Effect.map(buy(request), (number) => report(request.id, number))

/** Changes a hot key that no row uses. */
export const slowElsewhere = Tx.fn("elsewhere")(function* () {
  yield* count(-1, 100)
})

/**
 * Most requests wait after they have read the hot data, and don't change it. If they ran serially, they would never
 * keep up with the load.
 */
const mostlyReading = (read: Step): Row => {
  const order = Tx.fn("order")(function* (id: number) {
    yield* read
    yield* think(20)
    yield* wallets.set(id, 0)
  })
  return { roundTrips: 2.5, call: (request) => (request.id % 10 === 9 ? buy(request) : order(request.id)) }
}

export const table = {
  "one key": { roundTrips: 0, call: buy },
  "two of five keys, without a name": {
    keyShare: 2 / 5,
    roundTrips: 0,
    call: ({ bodyMillis, id }) =>
      Tx.transact(Effect.zipWith(count(id % 5, 0), count((id + 1) % 5, bodyMillis), (before) => 5 * before + (id % 5)))
  },
  "the first free seat": {
    roundTrips: 1.5,
    prepare: (requests) => seats.setMany(Array.makeBy(requests, (seat) => [seat, { isFree: true }])),
    call: Tx.fn("seat")(function* ({ bodyMillis, id }: Request) {
      yield* charge(id)
      const [seat] = yield* seats.by.free.keys({ equals: true, limit: 1 })
      yield* think(bodyMillis)
      yield* seats.set(seat!, { isFree: false })
      return seat
    })
  },
  "the last entry plus one": {
    roundTrips: 1.5,
    call: Tx.fn("append")(function* ({ bodyMillis, id }: Request) {
      const [last = 0] = yield* events.keys({ reverse: true, limit: 1 })
      yield* think(bodyMillis)
      yield* charge(id)
      yield* events.set(last + 1, id)
      return last
    })
  },
  "a key that most writers only read": mostlyReading(sold.get(0)),
  "a range that most writers only read": mostlyReading(sold.entries({ from: 0, limit: 5 })),
  "a key that bodies change last": {
    leadMillis: 20,
    roundTrips: 2.5,
    call: Tx.fn("check, then buy")(function* (request: Request) {
      yield* wallets.get(request.id)
      yield* think(20)
      return yield* buy(request)
    })
  },
  "handlers of jobs": {
    roundTrips: 3,
    call: (request) => jobs.add(request),
    consume: (report) => jobs.worker(handlerOf(report), { concurrency })
  },
  "handlers of a queue": {
    roundTrips: 3,
    call: (request) => queue.offer(request),
    consume: (report) =>
      Effect.replicateEffect(Effect.forever(queue.process(handlerOf(report))), concurrency, { concurrency })
  },
  "a server function": { roundTrips: 1.5, served: shop, call: (request) => remoteShop.buy(request) },
  "a key that some requests delete": {
    roundTrips: 1.5,
    call: (request) => Effect.asVoid(request.id % 4 === 3 ? reset() : buy(request))
  },
  // No turn stops a blind write, so only priority lets the slow requests commit.
  "one key, beside a price that is overwritten": {
    leadMillis: 30,
    roundTrips: 4,
    background: Effect.forever(Effect.delay(prices.set(0, 0), 5)),
    call: (request) =>
      request.id % 50 === 25
        ? Tx.transact(Effect.tap(buy(request), Effect.andThen(prices.get(0), think(30))))
        : buy(request)
  }
} satisfies Record<string, Row>
