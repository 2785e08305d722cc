/**
 * Tests slow logins: many arrive concurrently, a lookup (a call of `authenticate`) hangs, or the network is slow. Runs
 * in simulated time. `page` opens a browser client, or a Node client with `isService`.
 */
import { Clock, Effect } from "effect"
import { expect, it } from "vitest"
import { isFullScale } from "@weft/domain/testing/scale"
import { remote } from "../support/blog.ts"
import { forEver, onSite } from "../support/simulatedSite.ts"

/** A pool of database connections. As with a Promise, a lookup takes its time even if its caller has left. */
const poolOf = (size: number, millis: number) => {
  const freeAt = Array.from({ length: size }, () => 0)
  const users: Array<string> = []
  const lookUp = (user: string) =>
    Effect.flatMap(Clock.currentTimeMillis, (now) => {
      const index = users.push(user) % size
      freeAt[index] = Math.max(now, freeAt[index]!) + millis
      return Effect.as(Effect.sleep(freeAt[index] - now), forEver(user))
    })
  return { lookUp, users }
}

const names = (count: number) => Array.from({ length: count }, (_, i) => `user ${i}`)

it.for([
  isFullScale ? { count: 1000, size: 10, millis: 100, retries: 0 } : { count: 60, size: 1, millis: 250, retries: 0 },
  // Even `maxLogins` lookups take longer than `handshakeTimeout` here.
  { count: 40, size: 1, millis: 500, retries: 1 }
])(
  "browser clients all reconnect after a restart: $count, with lookups of $millis ms",
  ({ count, millis, retries, size }) => {
    const { lookUp, users } = poolOf(size, millis)
    return onSite(lookUp, function* ({ page, serve }) {
      const { kill } = yield* serve("one")
      const pages = yield* Effect.forEach(names(count), (user) => page(user))
      const disconnected = () => pages.filter(({ state }) => state() !== "connected").length
      const allLookups = Effect.sleep((count * millis) / size + 2000)
      yield* allLookups
      kill()
      yield* Effect.sleep(100)
      expect(disconnected()).toBe(count)
      users.length = 0
      yield* Effect.andThen(serve("one"), allLookups)
      expect([disconnected(), users.length]).toEqual([0, count + retries])
    })
  }
)

it("logins are served round-robin by address, skip clients that have left, and run once for a Node client", () => {
  const { lookUp, users } = poolOf(10, 3000)
  return onSite(lookUp, function* ({ page, serve }) {
    yield* serve("one", { maxLogins: 1 })
    yield* Effect.scoped(Effect.andThen(Effect.replicateEffect(page("left"), 3), Effect.sleep(100)))
    yield* Effect.andThen(Effect.replicateEffect(page("many", { address: "192.0.2.1" }), 3), Effect.sleep(100))
    yield* page("ada", { address: "192.0.2.2", isService: true })
    yield* Effect.sleep(2000)
    // A lookup that has begun keeps its permit.
    expect(users).toEqual(["left"])
    yield* Effect.sleep(20_000)
    expect(users).toEqual(["left", "many", "ada", "many", "many"])
  })
})

it("a lookup that hangs releases its permit, and its client retries", () => {
  const lookups = [Effect.never, Effect.succeed(forEver("ada"))]
  return onSite(
    () => lookups.shift()!,
    function* ({ page, serve }) {
      yield* serve("one", { maxLogins: 1 })
      const { state } = yield* page("ada")
      yield* Effect.sleep(11_000)
      expect([state(), lookups.length]).toEqual(["connected", 0])
    }
  )
})

it.for([{ servers: ["one"] }, { servers: ["one", "two"] }, { servers: ["one"], isService: true }])(
  "a client connects and stays connected over a link with a round trip of 2 s: %j",
  (options) =>
    onSite(poolOf(1, 100).lookUp, function* ({ page, serve }) {
      for (const name of options.servers) yield* serve(name)
      const { live, sockets, valueOf } = yield* page("ada", { ...options, roundTripMillis: 2000 })
      live.subscribe(remote.likes.with({}))
      yield* Effect.sleep(25_000)
      expect(valueOf(remote.likes.with({}))).toBe(0)
      // A Node client must keep its locks. So it fails over after such a delay, unless it has a higher
      // `failoverTimeout`.
      if (options.isService === true) return
      const opened = sockets.length
      yield* Effect.sleep(30_000)
      expect(sockets.length).toBe(opened)
    })
)
