/** The store refuses one commit in a burst of calls, of which one waits for data. All calls must still end. */
import { Effect, Fiber, Option, Schema } from "effect"
import { expect, it } from "vitest"
import { DMap, DRef, Tx } from "@weft/domain"
import { unavailable } from "@weft/domain/internal/errors"
import * as Collections from "../../src/Collections.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import { withApi } from "../support/simulatedApi.ts"

const steps = DMap.make("steps", { key: Schema.Int, value: Schema.Int })
const isOpen = DRef.make("isOpen", { value: Schema.Boolean, initial: false })
const step = ServerFunction.make("step", {
  payload: { n: Schema.Int, waits: Schema.Boolean },
  run: Effect.fnUntraced(function* ({ n, waits }) {
    if (waits) yield* Tx.check(yield* isOpen.get)
    yield* steps.set(n, n)
  })
})
const api = { step }
const remote = Collections.remote(api)

const cases = [0, 5, 15].flatMap((gapMillis) => [1, 2, 3].map((refused) => ({ gapMillis, refused })))

it.each(cases)("with calls $gapMillis ms apart, after commit $refused has failed", ({ gapMillis, refused }) =>
  withApi(api, function* ({ connect, local, serve }) {
    let commits = Number.NEGATIVE_INFINITY
    yield* serve("server", 20, (store) => ({
      ...store,
      commit: (requests) =>
        ++commits === refused ? Effect.fail(unavailable("no leader", { code: "StoreLost" })) : store.commit(requests)
    }))
    const { start, use } = yield* connect("server")
    yield* Effect.all([local(isOpen.set(true)), use(remote.step({ n: -1, waits: true })), local(isOpen.set(false))])
    yield* Effect.sleep(200)
    commits = 0
    const calls = yield* Effect.forEach([0, 1, 2, 3, 4], (n) =>
      Effect.tap(start(remote.step({ n, waits: n === 3 })), gapMillis > 0 ? Effect.sleep(gapMillis) : Effect.void)
    )
    yield* Effect.delay(local(isOpen.set(true)), 3000)
    expect(Option.isSome(yield* Effect.timeoutOption(Fiber.awaitAll(calls), 3000))).toBe(true)
  })
)
