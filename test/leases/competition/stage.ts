/**
 * The harness for takers that compete for one collection. A *stage* has several servers or local processes, in
 * simulated time. Each has its own engine, and is 1 ms away from the store. The stage notes each run of a handler.
 *
 * For example, this test lets two clients with 8 slots each handle 100 items, each through a server of its own:
 *
 * ```ts
 * onStage(items, items.make({ value: Schema.String }), function* ({ fill, finish, runs, start }) {
 *   yield* fill(numbers(100))
 *   yield* start()
 *   yield* finish(100) // Fails unless there are exactly 100 runs, and each client has had some.
 *   expect(maxOvertaken(runs, numbers(100))).toBeLessThanOrEqual(slots)
 * })
 * ```
 */
import { Effect, Fiber } from "effect"
import { expect } from "vitest"
import { Store, Tx } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import { Collections } from "@weft/server"
import { type SimulatedApi, withApi } from "../../../packages/server/test/support/simulatedApi.ts"
import type { Step } from "../../outages/table.ts"
import type { Handler, Kind } from "../kinds.ts"

/** Returns the values "0", "1" and so on, each after `prefix`. */
export const numbers = (length: number, prefix = "") => Array.from({ length }, (_, i) => `${prefix}${i}`)

/** The slots of all takers together. */
export const slots = 16

export interface Layout {
  /** Whether the processes take for themselves, or are servers with one client each. */
  readonly side: "local" | "remote"
  /** The number of servers, or of local processes. */
  readonly processes: number
  /** Whether each slot is a loop of `process`. By default, each process has one worker. */
  readonly hasLoops?: boolean
  /** Whether the connections of clients break again and again. */
  readonly hasCuts?: boolean
}

export const twoServers: Layout = { side: "remote", processes: 2 }

/** One run of a handler. Its times are in milliseconds. */
export interface Run {
  readonly value: string
  /** Which delivery of the value this is. Counts from 1. */
  readonly number: number
  /** The index of the server or the local process. */
  readonly process: number
  readonly start: number
  end: number
}

/** Takes 2 to 12 ms, by the value. So the takers don't keep step. */
export const briefWork: Handler = ({ value }) => Effect.sleep(2 + ((Number(value.replace(/\D/g, "")) * 7) % 11))

/** Starts the processes of a layout, without takers. `apiOf` gives each taker its release. */
const setUp = Effect.fnUntraced(function* (
  site: SimulatedApi,
  kind: Kind,
  { hasCuts, hasLoops, processes, side }: Layout,
  apiOf: (process: number) => { readonly work: any }
) {
  const runs: Array<Run> = []
  const now = () => site.sim.elapsedMillis
  const local = (step: Step) => site.local(step) as Effect.Effect<any, unknown>
  const stores = yield* Effect.forEach(numbers(processes, "s"), (server) => site.serve(server, 1))
  const noting =
    (process: number, handler: Handler): Handler =>
    (delivery) => {
      const run = { value: delivery.value, number: delivery.number, process, start: now(), end: Infinity }
      runs.push(run)
      return Effect.ensuring(
        handler(delivery),
        Effect.sync(() => (run.end = now()))
      )
    }
  const take = (h: unknown, handler: Handler) => {
    if (hasLoops !== true) return kind.worker(h, handler, { concurrency: slots / processes })
    const once = Effect.catchIf(kind.ways.process!(h, handler), (error) => error === "failed", Effect.succeed)
    return Effect.all(Array(slots / processes).fill(Effect.forever(once)), { concurrency: "unbounded" })
  }
  const startOne = Effect.fnUntraced(function* (i: number, handler: Handler) {
    const api = apiOf(i)
    if (side === "local")
      return yield* Effect.forkChild(Effect.provideService(take(api.work, noting(i, handler)), Store, stores[i]!))
    const client = yield* site.connect(`s${i}`, {}, api)
    const cut = Effect.sync(() => site.network.cut(client.host))
    if (hasCuts === true) yield* Effect.forkChild(Effect.replicateEffect(Effect.delay(cut, 61 + 12 * i), 12))
    return yield* client.start(take(Collections.remote<any>(api).work, noting(i, handler)))
  })
  const takers: Array<Fiber.Fiber<unknown, unknown>> = []
  return {
    /** Runs a step in a further process, which has the store in its memory. */
    local,
    now,
    /** In the order of their starts. */
    runs,
    runsOf: (prefix: string) => runs.filter(({ value }) => value.startsWith(prefix)),
    /** Runs `add` for each value, in one transaction. */
    fill: (values: ReadonlyArray<string>, add = (value: string, _: number) => kind.put(apiOf(0).work, value)) =>
      local(Tx.transact(Effect.forEach(values, add))),
    /** Starts the takers of all processes. */
    start: (handler = briefWork) =>
      Effect.forEach(stores, (_, i) => Effect.map(startOne(i, handler), (fiber) => takers.push(fiber))),
    untilStarted: (count: number) => until(() => runs.length >= count, { maxPauses: 1000, what: `${count} runs` }),
    /** Expects exactly so many runs, and stops the takers. With `mustShare`, each process must have had a run. */
    finish: Effect.fnUntraced(function* (count: number, mustShare = true) {
      yield* until(() => runs.length >= count, { pause: Effect.sleep(50), maxPauses: 400, what: `${count} runs` })
      yield* Effect.sleep(500)
      expect(takers.map((fiber) => fiber.pollUnsafe()).filter(Boolean), "takers that have ended").toEqual([])
      yield* Fiber.interruptAll(takers)
      expect(runs).toHaveLength(count)
      if (mustShare) expect(new Set(runs.map(({ process }) => process)).size, "processes with work").toBe(processes)
    })
  }
})

type Stage = Effect.Success<ReturnType<typeof setUp>>

const apis = new Map<unknown, { readonly work: unknown }>()

/** The tests share their APIs, because it takes long to compile the Schemas of one. */
const apiWith = (handle: unknown) => apis.get(handle) ?? apis.set(handle, { work: handle }).get(handle)!

/** Runs a test on a new store. `handleOf` gives the takers of a process another release of the collection. */
export const onStage = <A>(
  kind: Kind,
  handle: unknown,
  test: (stage: Stage) => Effect.fn.Return<A, unknown, any>,
  layout = twoServers,
  handleOf = (_process: number) => handle
) =>
  withApi(apiWith(handle), function* (site) {
    return yield* test(yield* setUp(site, kind, layout, (process) => apiWith(handleOf(process))))
  })

/** Returns by how many later values a value was overtaken at most. `order` is that of a lone taker. */
export const maxOvertaken = (runs: ReadonlyArray<Run>, order: ReadonlyArray<string>): number => {
  const ranks = runs.filter(({ number }) => number === 1).map(({ value }) => order.indexOf(value))
  return Math.max(...ranks.map((rank, i) => ranks.slice(0, i).filter((earlier) => earlier > rank).length))
}
