/**
 * Tests `untilResponse`, the retry loop of a client. A call that one of several servers refuses goes to the next one.
 * If any transmission ("copy") of the call may have taken effect, its error must be `CommitUnknown`.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import { identity } from "effect/Function"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import { expect, it } from "vitest"
import { commitUnknown, storeError } from "@weft/domain/internal/errors"
import * as StoreError from "@weft/domain/StoreError"
import { Sim } from "@weft/domain/testing/Sim"
import { administrator, Caller } from "../../src/auth/Caller.ts"
import { ReachesRawStore } from "../../src/auth/rawStore.ts"
import { untilResponse } from "../../src/client/calls/retry.ts"
import { withoutDefects } from "../../src/serve/errors/defects.ts"
import { UnencodablePayload } from "../../src/client/calls/fixedPayload.ts"

const refusal = storeError(new StoreError.Unavailable({ message: "there is no leader" }))

const overWire = Schema.toCodecJson(StoreError.StoreError)

const retries = (retry: Schedule.Schedule<unknown>, leave = Effect.void) => ({
  retry,
  millis: 1_000,
  leave,
  tag: "write",
  waits: false,
  endCopy: () => true,
  goBack: () => {},
  setAside: () => 0,
  explained: identity,
  unknown: (message: string) => storeError(new StoreError.CommitUnknown({ message, client: "c", sequence: 1 }))
})

/** Sends a call whose copies have these results, for a second. */
const ask = (results: ReadonlyArray<Effect.Effect<string, StoreError.StoreError>>) => {
  let copies = 0
  let ended = 0
  const sent = Effect.suspend(() => results[copies++] ?? Effect.fail(refusal))
  const endCopy = () => ended++ < copies
  return Effect.gen(function* () {
    const retry = Schedule.spaced("100 millis")
    const asked = yield* Effect.forkChild(untilResponse(sent, { ...retries(retry), endCopy }))
    yield* TestClock.adjust("2 seconds")
    return yield* Fiber.await(asked)
  }).pipe(Effect.provide(TestClock.layer()), Effect.runPromise)
}

it("a call that one server refuses succeeds at the next one", async () => {
  expect(await ask([Effect.fail(refusal), Effect.succeed("done")])).toEqual(Exit.succeed("done"))
})

it("a call that all servers refuse fails with Unavailable, because nothing was written", async () => {
  expect(await ask([])).toEqual(Exit.fail(refusal))
})

it("Overloaded by maxCalls is returned immediately, without a failover", async () => {
  const max = { message: "too many calls", limit: "maxCalls", max: 1 }
  const busy = storeError(new StoreError.Overloaded(max))
  let isLeft = false
  const leave = Effect.sync(() => void (isLeft = true))
  const asked = untilResponse(Effect.fail(busy), retries(Schedule.forever, leave))
  expect(await Effect.runPromise(Effect.flip(asked))).toBe(busy)
  expect(isLeft).toBe(false)
})

it("a defect of the server is not retried, because other servers would have it, too", async () => {
  const failing = withoutDefects("Store.read", Effect.die(new Error("no such function"))).pipe(
    Effect.provideService(ReachesRawStore, true),
    Effect.provideService(Caller, administrator)
  )
  const sent = Effect.catch(failing, (error) =>
    Effect.fail(Schema.decodeSync(overWire)(Schema.encodeSync(overWire)(error)))
  )
  expect(String(await ask([sent, Effect.succeed("done")]))).toContain("no such function")
})

it("a call whose response is missing fails with CommitUnknown", async () => {
  const unknown = Exit.fail(retries(Schedule.forever).unknown(refusal.message))
  expect(await ask([Effect.fail(refusal), Effect.never])).toEqual(unknown)
  expect(await ask([Effect.interrupt])).toEqual(unknown)
})

it.each([
  // Columns: whether the call is a mutation, the backoff that `setAside` returns, and the copies sent in a second.
  [false, 200, 4],
  [false, undefined, 1],
  [true, undefined, 10]
])(
  "for a partition that is down (mutation: %s, pause: %s), a client sends %i copies",
  async (isMutation, pause, count) => {
    const down = storeError(new StoreError.Unavailable({ message: "down", code: "PartitionDown" }))
    let copies = 0
    const sent = Effect.andThen(
      Effect.sync(() => copies++),
      Effect.fail(down)
    )
    const given = {
      ...retries(Schedule.spaced(100), Effect.die("left")),
      millis: 950,
      isMutation,
      setAside: () => pause
    }
    await new Sim().run(Effect.flip(untilResponse(sent, given)))
    expect(copies).toBe(count)
  }
)

it("a call that finds its partition down after a lost copy fails with CommitUnknown", async () => {
  const down = storeError(new StoreError.Unavailable({ message: "down", code: "PartitionDown" }))
  const results = [Effect.interrupt, Effect.fail(down)]
  const sent = Effect.suspend(() => results.shift()!)
  const asked = untilResponse(sent, { ...retries(Schedule.spaced(100)), setAside: () => undefined })
  expect((await new Sim().run(Effect.flip(asked))).reason._tag).toBe("CommitUnknown")
})

it("a write whose payload can't be encoded again after a lost copy has an unknown outcome", async () => {
  const unknown = (loss: string) => commitUnknown(loss, { client: "", sequence: 0 })
  const copies = [
    Effect.fail(unknown("lost")),
    Effect.die(new UnencodablePayload({ cause: "the key service is down" }))
  ]
  const sent = Effect.suspend(() => copies.shift()!)
  const asked = untilResponse(sent, { ...retries(Schedule.spaced(100)), endCopy: () => true, unknown })
  expect((await new Sim().run(Effect.flip(asked))).message).toMatch(/^CommitUnknown.*encoded again/)
})
