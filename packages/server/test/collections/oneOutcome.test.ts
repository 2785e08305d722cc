/**
 * A server stores the outcome of a typed call, so that all its copies (retries) get the same one, and it takes effect
 * at most once. Covers late copies, wrong clocks, idempotency keys, `Redacted` results, and defects.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as Redacted from "effect/Redacted"
import * as References from "effect/References"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import * as RpcClient from "effect/rpc/RpcClient"
import { describe, expect, it } from "vitest"
import { DCounter, DList, DRef, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { hasRedacted } from "@weft/domain/internal"
import { limitExceeded } from "@weft/domain/internal/errors"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { until } from "@weft/domain/test/until"
import { permissions } from "../../src/auth/Permissions.ts"
import * as Collections from "../../src/Collections.ts"
import { toHeaders } from "../../src/protocol/calls/callId.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import { protocol, proxy, serve } from "../support/connection.ts"
import { longQueueTime } from "../support/longQueueTime.ts"
import { run } from "../support/served.ts"
import { twoServers } from "../support/twoServers.ts"

class Closed extends Schema.TaggedError<Closed>()("Closed", {}) {}

const paid = DCounter.make("paid")
const log = DList.make("log", { value: Schema.Int })
const states = ["open", "declared", "refused", "throws", "wrong result", "wrong error"] as const
const till = DRef.make("till", { value: Schema.Literals(states), initial: "open" })

const pay = ServerFunction.make("pay", {
  payload: { cents: Schema.Int, notes: Schema.optionalKey(Schema.Record(Schema.String, Schema.Int)) },
  success: Schema.Int,
  error: Closed,
  run: Effect.fnUntraced(function* ({ cents }) {
    const total = yield* paid.addAndGet(cents)
    const state = yield* till.get
    if (state === "declared") return yield* new Closed()
    if (state === "refused") return yield* limitExceeded("The till is full", { limit: "till", max: 0, actual: 1 })
    if (state === "throws") throw new Error("a bug")
    if (state === "wrong error") return yield* Effect.fail("no Closed" as never)
    return state === "wrong result" ? 0.5 : total
  })
})

let keysMade = 0
const newKey = ServerFunction.make("newKey", {
  payload: {},
  success: Schema.Struct({ key: Schema.Redacted(Schema.String) }),
  rememberKeysFor: "3 days",
  run: () => Effect.sync(() => ({ key: Redacted.make(`open sesame ${++keysMade}`) }))
})
const half = ServerQuery.make("half", { payload: {}, success: Schema.Int, run: () => Effect.as(paid.get, 0.5) })

const shop = { paid, log, pay, newKey, half }
const remote = Collections.remote(shop)
const hours = 3_600_000

/** A machine whose wall clock a test can move. Its monotonic clock moves only by `awakeMillis`. */
const machine = Effect.map(Clock.Clock, (real) => {
  const state = { aheadMillis: 0, awakeMillis: 0 }
  const currentTimeMillisUnsafe = () => real.currentTimeMillisUnsafe() + state.aheadMillis
  const clock: Clock.Clock = Object.assign(Object.create(real), {
    currentTimeMillisUnsafe,
    monotonicTimeNanosUnsafe: () => real.monotonicTimeNanosUnsafe() + BigInt(state.awakeMillis) * 1_000_000n,
    currentTimeMillis: Effect.sync(currentTimeMillisUnsafe)
  })
  return { state, has: Effect.provideService(Clock.Clock, clock) }
})

/** A server of the store in the context, with a raw client, and typed ones whose responses can be lost. */
const served = Effect.gen(function* () {
  const port = yield* serve(Collections.rpcs(shop), Collections.layerHandlers(shop, longQueueTime))
  const raw = yield* Effect.provideContext(RpcClient.make(Collections.rpcs(shop)), yield* Layer.build(protocol(port)))
  const client = Effect.gen(function* () {
    const link = yield* proxy(() => port)
    const layer = Collections.layerRemote(shop, { retry: Schedule.spaced(5) }).pipe(Layer.provide(protocol(link.port)))
    return { link, use: Effect.provideContext(yield* Layer.build(layer)) }
  })
  return { raw, client }
})

const withStore = <A, E>(test: Effect.Effect<A, E, Store | Backend | Scope.Scope>) => {
  const backend = MemoryBackend.layer()
  return run(Effect.provide(Effect.scoped(test), Layer.merge(Store.layer(backend), backend)))
}

/** The result of a call, or the tag of its error or defect. */
const outcomeOf = <A, E, R>(call: Effect.Effect<A, E, R>) =>
  call.pipe(
    Effect.catch((error: any) => Effect.succeed(String(error.reason?._tag ?? error._tag))),
    Effect.catchDefect((defect: any) => Effect.succeed(`died: ${defect._tag}`))
  )

const failures = [
  ["declared", "Closed"],
  ["refused", "LimitExceeded"],
  ["throws", "ServerDefect"],
  ["wrong result", "ServerDefect"],
  ["wrong error", "ServerDefect"]
] as const

describe("a call has one outcome", () => {
  it("a late copy of a call that has failed fails in the same way", () =>
    withStore(
      Effect.gen(function* () {
        const { raw } = yield* served
        for (const [i, [state, tag]] of failures.entries()) {
          const copy = outcomeOf(
            raw["pay.call"]({ cents: 5 }, { headers: toHeaders({ series: "me", sequence: i + 1 }) })
          )
          yield* till.set(state)
          expect(yield* copy).toBe(tag)
          yield* till.set("open")
          expect(yield* copy).toBe(tag)
        }
        expect(yield* paid.get).toBe(0)
      })
    ))

  it("a defect in a function or query is logged, changes nothing, and dies as ServerDefect in the client", () => {
    const logged: Array<string> = []
    const test = Effect.gen(function* () {
      const { use } = yield* (yield* served).client
      for (const state of ["throws", "wrong result", "wrong error"] as const) {
        yield* till.set(state)
        expect(yield* outcomeOf(use(remote.pay({ cents: 5 })))).toBe("died: ServerDefect")
      }
      expect(yield* outcomeOf(use(remote.half({})))).toBe("died: ServerDefect")
      expect(yield* outcomeOf(use(Stream.runDrain(remote.half.live({}))))).toBe("died: ServerDefect")
      expect(yield* paid.get).toBe(0)
      expect(logged).toEqual(
        ["pay.call", "pay.call", "pay.call", "half.call", "half.live"].map((tag) => `${tag} has a defect`)
      )
    })
    const logger = Logger.layer([Logger.make(({ message }) => void logged.push(String(message)))])
    return withStore(Effect.provideService(Effect.provide(test, logger), References.MinimumLogLevel, "Error"))
  })

  it.each(["knows", "does not know"])(
    "a call takes effect once if its client is suspended for hours, and %s that",
    (knows) =>
      withStore(
        Effect.gen(function* () {
          const [server, laptop] = [yield* machine, yield* machine]
          const { client } = yield* server.has(served)
          const { link, use } = yield* laptop.has(client)
          yield* use(remote.paid.add(0))
          link.swallowResponses()
          const call = yield* Effect.forkChild(outcomeOf(use(remote.pay({ cents: 100 }))))
          yield* until(Effect.map(paid.get, (cents) => cents > 0))
          server.state.aheadMillis = server.state.awakeMillis = 3 * hours
          if (knows === "knows") laptop.state.aheadMillis = 3 * hours
          link.cut()
          expect(yield* Fiber.join(call)).toBe("CommitUnknown")
          expect(yield* paid.get).toBe(100)
          expect(yield* use(remote.pay({ cents: 1 }))).toBe(101)
        })
      )
  )

  it.each([-30, 30])("a client whose clock is %i hours off writes once, and in order", (off) =>
    withStore(
      Effect.gen(function* () {
        const laptop = yield* machine
        laptop.state.aheadMillis = off * hours
        const { use } = yield* laptop.has((yield* served).client)
        yield* use(remote.log.size)
        const numbers = Array.from({ length: 40 }, (_, i) => i)
        const fibers = yield* Effect.forEach(numbers, (i) =>
          Effect.tap(Effect.forkChild(use(remote.log.append(i)), { startImmediately: true }), Effect.yieldNow)
        )
        yield* Fiber.joinAll(fibers)
        expect(yield* log.values()).toEqual(numbers)
      })
    )
  )

  it("calls with one idempotency key have one outcome, for a day, and only with one payload", () =>
    withStore(
      Effect.gen(function* () {
        const server = yield* machine
        const { client } = yield* server.has(served)
        const [tab, reloaded] = [yield* client, yield* client]
        const order = (idempotencyKey: string, cents = 5, notes = { a: 1, b: 2 }) =>
          outcomeOf(remote.pay({ cents, notes }, { idempotencyKey }))
        expect(yield* Effect.all([tab.use(order("a")), reloaded.use(order("a"))], { concurrency: 2 })).toEqual([5, 5])
        expect(yield* reloaded.use(order("a", 5, { b: 2, a: 1 }))).toBe(5)
        expect(yield* reloaded.use(order("a", 6))).toBe("InvalidInput")
        expect(yield* tab.use(order(""))).toBe("InvalidInput")
        for (const [state, tag] of failures) {
          yield* till.set(state)
          const first = yield* tab.use(order(state))
          yield* till.set("open")
          expect([first, yield* reloaded.use(order(state))]).toEqual([expect.stringContaining(tag), first])
        }
        // Each function has keys of its own.
        const key = Effect.map(remote.newKey({}, { idempotencyKey: "a" }), ({ key }) => Redacted.value(key))
        const first = yield* tab.use(key)
        server.state.aheadMillis = 23 * hours
        expect(yield* tab.use(order("a"))).toBe(5)
        server.state.aheadMillis = 25 * hours
        expect(yield* tab.use(order("a"))).toBe(10)
        expect(yield* reloaded.use(key)).toBe(first)
      })
    ))
})

it("a Redacted result is stored encrypted without its key, and a retry still gets the result", () =>
  withStore(
    Effect.gen(function* () {
      const { raw } = yield* served
      const headers = toHeaders({ series: "the-series", sequence: 1 })
      const calls = [
        raw["newKey.call"]({}, { headers }),
        raw["newKey.callWithKey"]({ idempotencyKey: "the-key", args: {} })
      ]
      for (const call of calls) expect(Redacted.value((yield* call).key)).toBe(Redacted.value((yield* call).key))
      const { ranges } = yield* (yield* Backend).read({ keys: [], ranges: [{ start: "", end: "\xff" }] })
      const all = ranges[0]!.map(({ cell, key }) => key + Buffer.from(cell.value.bytes).toString("latin1")).join()
      expect(all).toContain("weft.calls")
      expect(all).not.toMatch(/sesame|the-series|the-key/)
    })
  ))

it("hasRedacted finds a Redacted wherever a Schema has one", () => {
  const secret = Schema.RedactedFromValue(Schema.String)
  class Login extends Schema.Class<Login>("Login")({ secret }) {}
  const treeOf = (leaf: Schema.Codec<any, any>) => {
    const tree: Schema.Codec<any, any> = Schema.Union([leaf, Schema.Array(Schema.suspend(() => tree))])
    return tree
  }
  const lists = [Schema.Array(secret), Schema.Tuple([Schema.Int, secret])]
  for (const schema of [Login, Schema.Option(secret), Schema.Record(Schema.String, secret), treeOf(secret), ...lists])
    expect(hasRedacted(schema.ast)).toBe(true)
  expect(hasRedacted(treeOf(Schema.String).ast)).toBe(false)
})

it("an idempotency key belongs to its user, is valid on every server, and needs the permission", () =>
  run(
    Effect.gen(function* () {
      const users = { ada: Redacted.make("the token of ada"), bob: Redacted.make("the token of bob") }
      const { client, local } = yield* twoServers(shop, { token: Redacted.make("the token of the admin"), users })
      const [ada, bob] = [yield* client({ token: users.ada }), yield* client({ token: users.bob })]
      const order = outcomeOf(remote.pay({ cents: 5 }, { idempotencyKey: "order 1" }))
      yield* local(permissions.set("ada", { functions: ["pay"] }))
      expect([yield* ada.use(order), yield* bob.use(order)]).toEqual([5, "Denied"])
      yield* local(permissions.set("bob", { functions: ["pay"] }))
      yield* ada.failOver
      expect([yield* ada.use(order), yield* bob.use(order)]).toEqual([5, 10])
      yield* local(permissions.remove("ada"))
      expect(yield* ada.use(order)).toBe("Denied")
    })
  ))
