/**
 * How often a browser client tries to connect during an outage. Each attempt fails at its credentials, so time can be
 * simulated.
 */
import { expect, it } from "@effect/vitest"
import { Clock, Effect, Layer, Random, Schema } from "effect"
import { TestClock } from "effect/testing"
import * as Api from "../../src/Api.ts"
import * as BrowserClient from "../../src/BrowserClient.ts"
import { layerProtocol } from "../../src/client/transport/failover.ts"
import { webSocketTransport } from "../../src/client/transport/webSocketTransport.ts"
import * as Collections from "../../src/Collections.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"

const served = { likes: ServerQuery.make("likes", { payload: {}, success: Schema.Int, run: () => Effect.succeed(0) }) }
const api = Api.of(served)
const { likes } = Api.remote(api)

/** `BrowserClient` listens to the global object, which test files share. */
const layerWith = (page: EventTarget, { credentials }: BrowserClient.Options) => {
  const transport = webSocketTransport({
    credentials,
    isSecure: false,
    open: (url) => new WebSocket(url),
    token: undefined
  })
  return Layer.provide(
    Collections.layerRemote(served),
    layerProtocol([{ host: "127.0.0.1", port: 1 }], { ...transport, browser: page })
  )
}

const openPage = Effect.fnUntraced(function* (page?: EventTarget) {
  const attempts: Array<number> = []
  const credentials = Effect.flatMap(Clock.currentTimeMillis, (now) => {
    attempts.push(now)
    return Effect.fail("offline")
  })
  const layer = page ? layerWith(page, { credentials }) : BrowserClient.layer(api, "ws://127.0.0.1:1", { credentials })
  const use = Effect.provideContext(yield* Layer.build(layer))
  return { attempts, use }
})

/** Lets time pass in steps, between which all fibers become idle. */
const advanceClock = (millis: number, step = 100) => Effect.replicateEffect(TestClock.adjust(step), millis / step)

it.effect("an idle client backs off for at most a quarter of the outage so far, with jitter", () =>
  Effect.gen(function* () {
    const [{ attempts }, other] = [yield* openPage(), yield* openPage()]
    yield* advanceClock(120_000, 500)
    expect(attempts.length).toBeGreaterThan(20)
    expect(attempts.length).toBeLessThan(60)
    for (const [i, millis] of attempts.slice(0, -1).entries())
      expect(attempts[i + 1]! - millis).toBeLessThanOrEqual(Math.min(10_000, Math.max(500, millis / 4)) + 1)
    expect(attempts.filter((millis) => other.attempts.includes(millis))).toEqual([0])
  }).pipe(Random.withSeed(1))
)

it.effect.each(["online", "visibilitychange", "a call"])("%s ends a long backoff", (cause) =>
  Effect.gen(function* () {
    const page = new EventTarget()
    const { attempts, use } = yield* openPage(page)
    yield* advanceClock(40_000, 1000)
    const before = attempts.length
    while (attempts.length === before) yield* advanceClock(100)
    if (cause === "a call") yield* Effect.forkScoped(use(likes({})))
    else for (let i = 0; i < 100; i++) page.dispatchEvent(new Event(cause))
    yield* advanceClock(2000)
    const added = attempts.length - before - 1
    // However many events arrive, a client keeps the usual backoff.
    if (cause === "a call") expect([added > 1, added <= 8]).toEqual([true, true])
    else expect(added).toBe(1)
  }).pipe(Random.withSeed(1))
)
