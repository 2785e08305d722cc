/**
 * Follows the operations guide's run-books for restoring a backup and for moving a store, while a leader, a job worker
 * and a topic reader run. All of them must recover.
 */
import { assert, describe, it } from "@effect/vitest"
import { Effect, Fiber, Layer, Redacted, Schedule, Schema, Stream } from "effect"
import { DJobs, DSet, DTopic, Store, Tx } from "@weft/domain"
import * as Coordination from "@weft/domain/Coordination"
import * as RemoteStore from "@weft/server/RemoteStore"
import { until } from "@weft/domain/test/until"
import { withRedis } from "../../packages/backends/test/services/onRedis.ts"
import { token } from "../../packages/server/test/support/machine.ts"
import { site } from "../../packages/server/test/support/runBook.ts"

const orders = DSet.make("orders", { value: Schema.Int })
const shipped = DSet.make("shipped", { value: Schema.Int })
const shipments = DJobs.make("shipments", { value: Schema.Int })
const news = DTopic.make("news", { value: Schema.Int })
const nightly = Coordination.mutex("nightly")
const leader = Coordination.election("leader")

/** Opens a store once. Returns a function that runs an effect there, and retries it until it succeeds. */
const connect = (url: string) =>
  Effect.map(
    Layer.build(Store.layer(RemoteStore.layer({ url, token: Redacted.make(token) }))),
    (store) =>
      <A, E>(self: Effect.Effect<A, E, Store>) =>
        Effect.provide(self, store).pipe(
          Effect.tapError((error) => Effect.logInfo(String(error))),
          Effect.retry(Schedule.spaced(300))
        )
  )

/** Starts four programs, each with its own connection. The first delivery of order 0 runs until it is interrupted. */
const shop = Effect.fnUntraced(function* (url: string) {
  const start = <E>(program: Effect.Effect<unknown, E, Store>) =>
    Effect.flatMap(connect(url), (run) => Effect.forkScoped(run(program)))
  const seen = { placed: 0, slowDeliveries: 0, tokens: [] as Array<number>, read: [] as Array<DTopic.Message<number>> }
  const place = (order: number) =>
    Tx.transact(
      Effect.flatMap(orders.has(order), (isPlaced) =>
        isPlaced ? Effect.void : Effect.all([orders.add(order), shipments.add(order), news.publish(order)])
      )
    )
  const placeNext = Effect.map(
    Effect.suspend(() => place(seen.placed)),
    () => seen.placed++
  )
  const customer = yield* start(Effect.repeat(placeNext, Schedule.spaced(200)))
  const ship = (order: number) =>
    Effect.suspend(() => (order === 0 && ++seen.slowDeliveries === 1 ? Effect.never : shipped.add(order)))
  yield* start(shipments.worker(ship, { concurrency: 4 }))
  const hold = (token: number) =>
    Effect.suspend(() => {
      seen.tokens.push(token)
      return Effect.never
    })
  yield* start(nightly.withLock(leader.lead(({ token }) => hold(token))))
  const unread = Stream.suspend(() => news.messages({ from: seen.read.at(-1)?.position ?? "start" }))
  yield* start(Stream.runForEach(unread, (message) => Effect.sync(() => seen.read.push(message))))
  const run = yield* connect(url)

  /** Waits until more orders are placed and read. Returns how many were placed before. */
  const continues = Effect.suspend(() => {
    const { placed } = seen
    const hasRead = Effect.sync(() => seen.read.some(({ value }) => value > placed + 1))
    return Effect.as(until(hasRead), placed)
  })
  /** Stops the customer, and checks that all programs have recovered. Returns the orders that the store has. */
  const finish = Effect.gen(function* () {
    yield* continues
    yield* Fiber.interrupt(customer)
    yield* run(place(seen.placed))
    const stored = yield* run(orders.values())
    yield* until(Effect.map(run(shipped.size), (size) => size === stored.length))
    yield* until(() => seen.tokens.length > 1 && seen.read.at(-1)!.value === seen.placed)
    assert.isAbove(seen.slowDeliveries, 1)
    for (const [i, token] of seen.tokens.slice(1).entries()) assert.isAbove(token, seen.tokens[i]!)
    assert.lengthOf(
      seen.read.filter(({ hasMissed }) => hasMissed),
      1
    )
    return stored
  })
  yield* until(() => seen.tokens.length > 0 && seen.slowDeliveries > 0)
  return { finish, continues, seen }
})

const upTo = (count: number) => Array.from({ length: count }, (_, i) => i)

describe.skipIf(process.platform !== "linux")("run-books", { timeout: 400_000 }, () => {
  it.live("after a restore, all programs recover, and the topic reader learns of the gap", () =>
    Effect.gen(function* () {
      const { follow, local } = yield* site
      yield* follow("Example cluster")
      const { finish, continues, seen } = yield* shop(local("weft://10.0.0.1,10.0.0.2,10.0.0.3"))
      const saved = yield* continues
      yield* follow("Backup")
      const undone = (yield* continues) + 1
      yield* follow("Restore")
      const stored = yield* finish
      assert.includeMembers([...stored], upTo(saved))
      assert.notInclude(stored, undone)
      // From the message with `hasMissed` on, the reader has received every order that the store has.
      const told = seen.read.slice(seen.read.findIndex(({ hasMissed }) => hasMissed)).map(({ value }) => value)
      assert.deepStrictEqual(
        told,
        stored.filter((order) => order > undone)
      )
    }).pipe(Effect.scoped)
  )

  withRedis("with Redis", () =>
    it.live("after a move to another store, all programs recover, and no order is lost", () =>
      Effect.gen(function* () {
        const { follow, local } = yield* site
        yield* follow("Example server")
        const { finish, continues, seen } = yield* shop(local("weft://10.0.0.4"))
        yield* continues
        yield* follow("Move to another store")
        const stored = yield* finish
        assert.deepStrictEqual(stored, upTo(seen.placed + 1))
        assert.deepStrictEqual(
          seen.read.map(({ value }) => value),
          stored
        )
      }).pipe(Effect.scoped)
    )
  )
})
