/** Callers with a timeout overload a server. Their withdrawals must not make that worse for anybody. */
import { Effect, Fiber, Option, Schema } from "effect"
import { expect, it } from "vitest"
import { DMap } from "@weft/domain"
import * as Collections from "../../src/Collections.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import { type SimulatedApi, withApi } from "../support/simulatedApi.ts"

const orders = DMap.make("orders", { key: Schema.Int, value: Schema.Int })
const api = { place: ServerFunction.make("place", { payload: { id: Schema.Int }, run: ({ id }) => orders.set(id, 1) }) }
const remote = Collections.remote(api)

interface Load {
  readonly storeMillis: number
  /** The store handles one commit at a time. */
  readonly commitMillis: number
  readonly timeoutMillis: number
  /** How many calls begin in each step of 50 ms. */
  readonly steps: ReadonlyArray<number>
}

/** In each step, another client also makes one call without a timeout. */
const measure = Effect.fnUntraced(function* ({ connect, serve, sim }: SimulatedApi, load: Load) {
  let [commits, freeMillis, id] = [0, 0, 0]
  yield* serve("one", load.storeMillis, (store) => ({
    ...store,
    commit: (requests) => {
      commits += requests.length
      freeMillis = Math.max(freeMillis, sim.elapsedMillis) + load.commitMillis * requests.length
      return Effect.delay(store.commit(requests), freeMillis - sim.elapsedMillis)
    }
  }))
  const [impatient, bystander] = [yield* connect("one"), yield* connect("one")]
  const place = Effect.suspend(() => remote.place({ id: id++ }))
  for (const { use } of [impatient, bystander]) yield* use(place)
  const timed = <A, E, R>(call: Effect.Effect<A, E, R>) =>
    Effect.suspend(() => {
      const sinceMillis = sim.elapsedMillis
      return Effect.map(Effect.option(call), (result) => ({ result, millis: sim.elapsedMillis - sinceMillis }))
    })
  const [calls, others] = [[], []] as Array<Array<Fiber.Fiber<{ result: Option.Option<unknown>; millis: number }>>>
  for (const count of load.steps) {
    for (let i = 0; i < count; i++)
      calls!.push(yield* impatient.start(timed(Effect.timeout(place, load.timeoutMillis))))
    others!.push(yield* bystander.start(timed(place)))
    yield* Effect.sleep(50)
  }
  const [ofCalls, ofOthers] = [yield* Fiber.joinAll(calls!), yield* Fiber.joinAll(others!)]
  const sorted = (all: typeof ofCalls) => all.map(({ millis }) => millis).sort((a, b) => a - b)
  return {
    commits,
    slowestMillis: sorted(ofCalls).at(-1)!,
    medianOfOthersMillis: sorted(ofOthers)[ofOthers.length >> 1]!,
    lastSucceeds: Option.isSome(ofCalls.at(-1)!.result)
  }
})

const under = (load: Load) =>
  withApi(api, function* (given) {
    return yield* measure(given, load)
  })

const slowStore = { storeMillis: 5, commitMillis: 5, timeoutMillis: 200 }

it("a burst of calls that time out costs no commit for each", async () => {
  const { commits, slowestMillis } = await under({ ...slowStore, steps: [600] })
  expect(commits).toBeLessThan(100)
  expect(slowestMillis).toBeLessThan(600)
})

it("at three times the capacity of the store, interruptions return and other calls stay fast", async () => {
  const { medianOfOthersMillis, slowestMillis } = await under({ ...slowStore, steps: Array(120).fill(30) })
  expect(medianOfOthersMillis).toBeLessThan(750)
  expect(slowestMillis).toBeLessThan(2000)
})

it("a distant store with spare capacity gets more calls, although the first ones all time out", async () => {
  const load = { storeMillis: 50, commitMillis: 0, timeoutMillis: 300, steps: [300, ...Array(30).fill(25)] }
  expect(await under(load)).toMatchObject({ lastSucceeds: true })
})
