/**
 * An outage of a real store is logged twice: once while the calls still wait, and once at its end. The stores have
 * their default settings. The tests mostly wait, so they run together.
 */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Layer, Logger } from "effect"
import * as RaftBackend from "@weft/backends/RaftBackend"
import { DCounter, Store } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import { LocalNetwork } from "@weft/raft/LocalNetwork"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { networkTo } from "./Network.ts"
import { type Target, stores, typedClients } from "./targets.ts"

const makeLog = () => {
  const lines: Array<string> = []
  const logger = Logger.make(({ message }) => {
    const [, what] = /^Calls to the \w+ (fail|succeed again)/.exec(String(message)) ?? []
    if (what !== undefined) lines.push(what)
  })
  const has = (what: string) => until(() => lines.includes(what), { pause: Effect.sleep(50) })
  /**
   * Expects a warning while `call` waits, and a second line after `mend` has ended the outage. `call` must succeed, so
   * the warning comes before any caller sees a failure.
   */
  const check = Effect.fnUntraced(function* (call: Effect.Effect<unknown, unknown>, mend: Effect.Effect<unknown>) {
    const waiting = yield* Effect.forkChild(call)
    yield* has("fail")
    yield* mend
    yield* Fiber.join(waiting)
    yield* has("succeed again")
    assert.deepStrictEqual(lines, ["fail", "succeed again"])
  })
  return { layer: Logger.layer([logger]), check }
}

const checkOutageLog = Effect.fnUntraced(function* <R>(
  { layer, office, start }: Target<R>,
  how: "refuses" | "is silent"
) {
  const { servers, url } = yield* start
  const network = yield* networkTo(servers)
  const log = makeLog()
  const process = yield* Layer.build(Layer.provideMerge(layer(network.through(url)), log.layer))
  const write = Effect.provideContext(office.writes.increment, process)
  yield* write
  yield* log.check(write, Effect.sync(network.beginOutage(how)))
})

const register = <R>(target: Target<R>) =>
  describeUnless(
    target.lacking,
    target.name,
    () => {
      for (const how of ["refuses", "is silent"] as const)
        it.live(`logs a server that ${how}`, () => checkOutageLog(target, how))
    },
    { concurrent: true }
  )

stores.forEach(register)
typedClients.forEach(register)

const checkRaftOutageLog = Effect.fnUntraced(function* () {
  const log = makeLog()
  const transport = new LocalNetwork()
  const logger = yield* Layer.build(log.layer)
  const node = (id: string) => RaftBackend.layer({ id, transport, members: { a: "a", b: "b", c: "c" } })
  const [process] = yield* Effect.all(
    [
      Effect.provideContext(Layer.build(Store.layer(node("a"))), logger),
      Layer.build(node("b")),
      Layer.build(node("c"))
    ],
    { concurrency: "unbounded" }
  )
  const read = Effect.provideContext(DCounter.make("count").get, process)
  yield* read
  transport.isolated.add("a")
  yield* log.check(
    read,
    Effect.sync(() => transport.isolated.clear())
  )
})

// The start of a server blocks this process, which would be an outage for the nodes in it. So this test runs alone.
it.live("a Raft node that loses its majority logs the outage and its end", checkRaftOutageLog)
