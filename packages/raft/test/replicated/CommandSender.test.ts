/**
 * Tests `CommandSender`, which batches commands into one log entry, and retries it. What happens if callers are
 * interrupted while their entry waits for a leader?
 */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Schema } from "effect"
import { LocalNetwork } from "../../src/LocalNetwork.ts"
import * as Replicated from "../../src/Replicated.ts"
import { startThree } from "../support/objects.ts"

const prices = Replicated.define({
  state: Schema.Array(Schema.Int),
  initial: [],
  commands: { set: { payload: Schema.Int } },
  apply: { set: (self, price) => void (self.state = [...self.state, price]) }
})

/** Sets prices in one entry on a partitioned follower, and returns when that entry has been proposed. */
const setInOutage = Effect.fnUntraced(function* (...values: ReadonlyArray<number>) {
  const transport = new LocalNetwork()
  const { open } = transport
  let forwards = 0
  transport.open = (endpoint) =>
    Effect.map(open.call(transport, endpoint), (connections) => ({
      ...connections,
      send: (message) => {
        if (message._tag === "Forward") forwards++
        return connections.send(message)
      }
    }))
  const nodes = yield* startThree({ prices }, { transport })
  yield* nodes[0]!.objects.prices.read()
  const { leader } = yield* nodes[0]!.node.status
  const { node, objects } = nodes.find(({ node }) => node.id !== leader)!
  yield* objects.prices.set(8)
  transport.isolated.add(node.id)
  forwards = 0
  const calls = yield* Effect.forEach(values, (value) =>
    Effect.forkChild(objects.prices.set(value), { startImmediately: true })
  )
  yield* Effect.repeat(Effect.sleep(1), { until: () => forwards > 0 })
  /** Ends the outage, sets 12, and returns all prices. */
  const finish = Effect.gen(function* () {
    transport.isolated.clear()
    yield* Fiber.awaitAll(calls)
    // An entry that is still being retried would take effect within these round trips.
    yield* Effect.replicateEffect(Effect.delay(objects.prices.read(), 20), 12)
    yield* objects.prices.set(12)
    return yield* objects.prices.read()
  })
  return { calls, finish }
})

it.live("an entry is not proposed again once all its callers are interrupted", () =>
  Effect.gen(function* () {
    const { calls, finish } = yield* setInOutage(10, 11)
    yield* Fiber.interruptAll(calls)
    assert.deepStrictEqual(yield* finish, [8, 12])
  })
)

it.live("an entry is proposed again while one of its callers waits", () =>
  Effect.gen(function* () {
    const { calls, finish } = yield* setInOutage(10, 11)
    yield* Fiber.interrupt(calls[0]!)
    assert.deepStrictEqual(yield* finish, [8, 10, 11, 12])
    yield* Fiber.join(calls[1]!)
  })
)
