/** What a server or client does when somebody sets the clock of its machine. */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import type * as RpcClient from "effect/rpc/RpcClient"
import * as RpcSerialization from "effect/rpc/RpcSerialization"
import { TestClock } from "effect/testing"
import { assert, describe, it } from "@effect/vitest"
import { takeFromBucket, takeFromWindow } from "@weft/domain/core/effect/rateLimits"
import { withCallTimeouts } from "../../src/client/callTimeouts.ts"

const hourMillis = 3_600_000

it.effect("calls end neither sooner nor later if the clock is set", () =>
  Effect.gen(function* () {
    const steady = yield* Clock.Clock
    let offset = 0
    const clock: Clock.Clock = Object.assign(Object.create(steady) as Clock.Clock, {
      currentTimeMillisUnsafe: () => steady.currentTimeMillisUnsafe() + offset
    })
    const ended: Array<string | number> = []
    const protocol: RpcClient.Protocol["Service"] = {
      run: () => Effect.never,
      send: (_, message) => Effect.sync(() => void (message._tag === "Interrupt" && ended.push(message.requestId))),
      supportsAck: false,
      supportsTransferables: false,
      codecFor: RpcSerialization.json.codecFor
    }
    const { send } = yield* Effect.provideService(withCallTimeouts(protocol, 800, new Set()), Clock.Clock, clock)
    const call = (id: number) => send(0, { _tag: "Request", id, tag: "read", payload: undefined, headers: [] })
    yield* Effect.yieldNow
    yield* call(1)
    offset = hourMillis
    yield* TestClock.adjust(700)
    assert.deepStrictEqual(ended, [])
    offset = -hourMillis
    yield* TestClock.adjust(300)
    assert.deepStrictEqual(ended, [1])
  }).pipe(Effect.scoped)
)

describe("a clock that was an hour ahead and was set back stops nobody", () => {
  it("in a fixed window", () => {
    const request = { tokens: 1, refillMillis: 1_000, limit: 2 }
    const { next } = takeFromWindow(undefined, hourMillis, request)
    assert.deepStrictEqual(takeFromWindow(next?.state, 0, request).answer, [1, 2_000])
    // One that is only a little ahead counts.
    assert.deepStrictEqual(takeFromWindow(next?.state, hourMillis - 5_000, request).answer, [2, 7_000])
  })

  it("with a token bucket", () => {
    const request = { tokens: 1, refillMillis: 1_000, limit: 1, allowOverflow: false }
    const empty = takeFromBucket(undefined, hourMillis, request).next?.state
    const refused = takeFromBucket(empty, 0, request)
    assert.strictEqual(refused.answer[0], -1)
    assert.strictEqual(takeFromBucket(refused.next?.state, 1_000, request).answer[0], 0)
  })
})
