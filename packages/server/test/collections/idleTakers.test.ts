/** An item wakes one of the clients that wait in a plain take (`ClientWakeUps.ts`). In simulated time. */
import { Array, Effect, Fiber, Layer, Schema, Stream } from "effect"
import { TestClock } from "effect/testing"
import { expect, it } from "vitest"
import { DPriorityQueue, DQueue, Store } from "@weft/domain"
import * as Collections from "../../src/Collections.ts"
import { withApi } from "../support/simulatedApi.ts"

const api = {
  mails: DQueue.make("mails", { value: Schema.Int }),
  pair: DQueue.make("pair", { value: Schema.Int, capacity: 2 }),
  urgent: DPriorityQueue.make("urgent", { value: Schema.Int, first: "highest" })
}
const { mails, pair, urgent } = Collections.remote(api)
const offer = (count: number) => api.mails.offerAll(Array.range(1, count))

/** The wait of a client that never sends its take. The cast is needed, because only a server can reach that wait. */
const deadTaker = () => (api.mails as any).wakeUps.untilReady(1) as Effect.Effect<void, unknown, Store>

/** Without batches, each take is a request. */
const alone = { state: () => ({}) }

type Row = [string, Effect.Effect<unknown, unknown, Collections.Remote>, Effect.Effect<unknown, unknown, Store>, number]

it.each<Row>([
  ["take", mails.take, offer(1), 1],
  ["take, a burst", mails.take, offer(10), 10],
  ["take, a large burst", mails.take, offer(70), 70],
  ["take, a delayed item", mails.take, api.mails.offer(1, { delay: 20 }), 1],
  ["stream", Stream.runHead(mails.stream), offer(1), 1],
  ["takeBetween", mails.takeBetween(1, 5), offer(1), 1],
  ["takeN", mails.takeN(3), offer(7), 2],
  ["takeN beyond the capacity", pair.takeN(3), api.pair.offerAll([1, 2]), 1],
  ["priorities", urgent.take, Effect.forEach([1, 2, 3], (priority) => api.urgent.offer(0, { priority })), 3]
])("%s: only the takers that get items call the server", async (_, take, offers, served) => {
  for (const storeMillis of [undefined, 0.1])
    await withApi(
      api,
      function* ({ connect, local, serve }) {
        yield* serve("a", storeMillis)
        const { sent, start } = yield* connect("a")
        const takers = yield* Effect.replicateEffect(start(take), served + 8)
        yield* Effect.sleep("1 second")
        sent.length = 0
        yield* local(offers)
        yield* Effect.sleep(200)
        expect(takers.filter((taker) => taker.pollUnsafe()?._tag === "Success").length).toBe(served)
        yield* Effect.sleep("1 second")
        expect(sent.filter((tag) => tag.includes(".take")).length).toBe(served)
      },
      alone
    )
})

it("dead takers delay an item only once, however many they are", () =>
  withApi(api, function* ({ connect, local, serve }) {
    const onServer = Effect.provideService(Store, yield* serve("a", 1))
    for (let i = 0; i < 5; i++) yield* Effect.forkChild(onServer(deadTaker()))
    const taker = yield* Effect.delay((yield* connect("a")).start(mails.take), 100)
    yield* Effect.delay(local(offer(1)), "1 second")
    yield* Effect.sleep(200)
    expect(taker.pollUnsafe()).toBeUndefined()
    expect(yield* Effect.timeout(Fiber.join(taker), 100)).toBe(1)
  }))

it("a wait that runs again does not skip its own item", () =>
  withApi(api, function* ({ local }) {
    const wait = deadTaker()
    yield* Effect.timeout(local(Effect.all([offer(1), wait, wait])), 100)
  }))

it("under a TestClock, a dead taker delays no other", () =>
  Effect.all([offer(1), deadTaker(), deadTaker()]).pipe(
    Effect.provide(Layer.provideMerge(Store.layerMemory, TestClock.layer())),
    Effect.runPromise
  ))
