/** Tests the dashboard's login: logout, expiry, and the rate limit on wrong tokens. */
import { assert, it } from "@effect/vitest"
import { Array, Effect, Logger, Option, Redacted, String } from "effect"
import * as HttpServerRequest from "effect/http/HttpServerRequest"
import * as HttpServerResponse from "effect/http/HttpServerResponse"
import { TestClock } from "effect/testing"
import { type LoginOptions, makeLogin } from "../../src/admin/login.ts"
import { Authenticator } from "../../src/auth/Authenticator.ts"
import { hash } from "../../src/auth/Tokens.ts"

const right = Redacted.make("right")

const start = (host = "localhost", token = right, options: LoginOptions = {}) => {
  const { guard, login, logout } = makeLogin(new Authenticator({ token }), options)
  const request = (cookie: string, token = "", address?: string) =>
    HttpServerRequest.fromWeb(
      new Request("http://localhost/", {
        method: "POST",
        headers: { host, cookie },
        body: new URLSearchParams({ token })
      })
    ).modify({ remoteAddress: Option.fromUndefinedOr(address) })
  const send = (token: string, address?: string) =>
    Effect.map(login(request("", token, address)), (response) => HttpServerResponse.toWeb(response))
  const page = guard(401, () => Effect.succeed(HttpServerResponse.text("")))
  return {
    send: (token: string, address?: string) => Effect.map(send(token, address), ({ status }) => status),
    logIn: Effect.map(
      Effect.suspend(() => send("right")),
      ({ headers }) => headers.getSetCookie()[0]!.split(";")[0]!
    ),
    logOut: (cookie: string) => Effect.map(logout(request(cookie)), (response) => HttpServerResponse.toWeb(response)),
    look: (...cookies: ReadonlyArray<string>) =>
      Effect.forEach(cookies, (cookie) => Effect.map(page(request(cookie)), ({ status }) => status))
  }
}

it.effect("a logout invalidates only that login's cookie, and all cookies expire after a week", () =>
  Effect.gen(function* () {
    const { logIn, logOut, look } = start()
    const [first, second] = [yield* logIn, yield* logIn]
    assert.match((yield* logOut(first)).headers.getSetCookie()[0]!, /=; Max-Age=0/)
    assert.deepStrictEqual(
      yield* look(first, `${first}.`, first.replace(/\w+$/, String.toUpperCase), second),
      [401, 401, 401, 200]
    )
    yield* TestClock.adjust("7 days")
    assert.deepStrictEqual(yield* look(second, second.replace("=", "=9"), yield* logIn), [401, 401, 200])
  })
)

it.effect("a login survives a restart, unless the token or the secret has changed", () =>
  Effect.gen(function* () {
    const cookie = yield* start().logIn
    const restarted = [
      start(),
      start("localhost", hash(right)),
      start("localhost", Redacted.make("other")),
      start("localhost", right, { secret: Redacted.make("new") })
    ]
    assert.deepStrictEqual((yield* Effect.forEach(restarted, ({ look }) => look(cookie))).flat(), [200, 200, 401, 401])
  })
)

it.effect("after ten wrong tokens, an address must wait, but other addresses and logins still work", () =>
  Effect.gen(function* () {
    const { logIn, look, send } = start()
    const [cookie] = yield* Effect.replicateEffect(logIn, 20)
    const guesses = Array.makeBy(30, (i) => send(`guess ${i}`, "192.0.2.1"))
    const statuses = yield* Effect.all(guesses, { concurrency: "unbounded" })
    assert.lengthOf(
      statuses.filter((status) => status === 401),
      10
    )
    assert.deepStrictEqual([yield* send("right", "192.0.2.1"), yield* send("right", "192.0.2.2")], [429, 303])

    // A web handler is not told the address.
    yield* Effect.replicateEffect(
      Effect.suspend(() => send("guess")),
      10
    )
    assert.deepStrictEqual([yield* send("right"), ...(yield* look(cookie!))], [429, 200])
    yield* TestClock.adjust("1 minute")
    assert.strictEqual(yield* send("right", "192.0.2.1"), 303)
  }).pipe(Effect.provide(Logger.layer([])))
)

it.effect("a request whose host is malformed gets no login, even with the right token", () =>
  Effect.map(start("[localhost").send("right"), (status) => assert.strictEqual(status, 403))
)
