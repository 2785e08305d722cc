/** `withCallTimeouts`: the timeout of a call does not depend on the wall clock. */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import type * as RpcClient from "effect/rpc/RpcClient"
import * as RpcSerialization from "effect/rpc/RpcSerialization"
import { TestClock } from "effect/testing"
import { assert, it } from "@effect/vitest"
import { withCallTimeouts } from "../../src/client/callTimeouts.ts"

const hourMillis = 3_600_000

it.effect("a call times out on time although the wall clock jumps forward and back", () =>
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
    const { send } = yield* Effect.provideService(
      withCallTimeouts(protocol, () => 800, new Set()),
      Clock.Clock,
      clock
    )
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
