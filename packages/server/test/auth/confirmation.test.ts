/**
 * Tests `confirm` of an end user (`holds` below): a server that can't reach its store calls `authenticate` again, to
 * check that a login is still valid. Runs in simulated time.
 */
import type { IncomingMessage } from "node:http"
import { Effect } from "effect"
import { expect, it } from "vitest"
import { Sim } from "@weft/domain/testing/Sim"
import { logInBy } from "../../src/auth/logIn.ts"
import type { LoginQueue } from "../../src/auth/LoginQueue.ts"
import * as Login from "../../src/Login.ts"

type AuthResult = Effect.Effect<Login.Identity | undefined, string>

const ada: Login.Identity = { user: "ada", roles: ["clerk"], expiresAtMillis: Number.POSITIVE_INFINITY }
// The cast is right, because a login uses only `run`.
const noQueue = { run: (_: string, check: AuthResult) => Effect.asSome(check) } as unknown as LoginQueue

/** Logs Ada in. `state.result` is what `authenticate` does from then on. */
const setUp = Effect.gen(function* () {
  const state = { result: Effect.succeed(ada) as AuthResult, asked: -1 }
  const authenticate = () => {
    state.asked++
    return state.result
  }
  const login = Login.make({ authenticate, permissions: { default: {} } })["~login"]
  const logIn = logInBy(
    login,
    () => Effect.void,
    noQueue,
    () => () => true
  )
  const caller = yield* logIn({ address: "", request: { headers: {} } as IncomingMessage }, {})
  return { state, holds: caller._tag === "EndUser" ? caller.confirm! : Effect.die(caller) }
})

const test = (name: string, body: (given: Effect.Success<typeof setUp>) => Effect.fn.Return<void>) =>
  it(name, () => new Sim().run(Effect.flatMap(setUp, (given) => Effect.gen(() => body(given)))))

const outcomes: Record<string, AuthResult> = {
  "rejects it": Effect.undefined,
  "rejects it after 100 ms": Effect.delay(Effect.undefined, 100),
  "returns other roles": Effect.succeed({ ...ada, roles: [] }),
  "returns another user": Effect.succeed({ ...ada, user: "bob" }),
  fails: Effect.fail("down"),
  "never responds": Effect.never
}

for (const [what, result] of Object.entries(outcomes))
  test(`confirm reports a login as invalid after a second, if authenticate ${what}`, function* ({ holds, state }) {
    expect(yield* holds).toBe(true)
    state.result = result
    expect([yield* Effect.delay(holds, 900), yield* Effect.delay(holds, 200)]).toEqual([true, false])
  })

test("a slow authenticate runs once, and its result is cached for a second", function* ({ holds, state }) {
  state.result = Effect.delay(Effect.succeed(ada), 2500)
  const results = yield* Effect.forEach([0, 500, 1500], (millis) => Effect.delay(holds, millis))
  expect([results, state.asked]).toEqual([[false, false, true], 1])
})
