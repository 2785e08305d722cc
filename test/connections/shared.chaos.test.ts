/**
 * A connection that several stores share goes silent: it drops all bytes without closing. It must be replaced, and no
 * store may miss a commit. The tests mostly wait, so they run together.
 */
import { assert, it } from "@effect/vitest"
import { Context, Effect, Fiber, Layer } from "effect"
import { Store, Tx } from "@weft/domain"
import { hangMillis, withLongLease } from "@weft/domain/test/timeouts"
import { until } from "@weft/domain/test/until"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { networkTo } from "./Network.ts"
import { type Target, stores } from "./targets.ts"

const tenantCount = 8
const pauseMillis = 50

const checkSharedSilence = Effect.fnUntraced(function* ({ layer, office: { bell }, purposes, start }: Target<Store>) {
  const { servers, url } = yield* start
  const network = yield* networkTo(servers)
  const open = (address: string, n: number) =>
    Layer.build(
      Layer.provideMerge(layer(`${address}${address.includes("?") ? "&" : "?"}namespace=t${n}`), network.logger)
    )
  const tenants = yield* Effect.forEach(
    Array.from({ length: tenantCount }, (_, n) => n),
    Effect.fnUntraced(function* (n) {
      return { own: yield* open(network.through(url), n), other: yield* open(url, n) }
    })
  )
  let rings = 0
  /**
   * Lets a transaction wait in each store. The returned effect commits from another process, and waits until each has
   * woken.
   */
  const startWaiting = Effect.gen(function* () {
    const wanted = ++rings
    const rung = Tx.transact(Effect.flatMap(bell.get, (count) => (count === wanted ? Effect.void : Tx.retry)))
    const waiters = yield* Effect.forEach(
      tenants,
      Effect.fnUntraced(function* ({ own }) {
        const { engine } = Context.get(own, Store)
        const before = engine.stats.waits
        const waiter = yield* Effect.forkScoped(Effect.provideContext(rung, own))
        yield* until(() => engine.stats.waits > before)
        return waiter
      })
    )
    const ring = Effect.forEach(tenants, ({ other }) => Effect.provideContext(bell.increment, other))
    return Effect.andThen(ring, Fiber.joinAll(waiters))
  })
  for (const purpose of [...new Set(purposes), "all"]) {
    const wakeAll = yield* startWaiting
    yield* until(() => purposes.every((kept) => network.open.some((wire) => wire.purpose === kept)))
    const wires = network.open.filter((wire) => purpose === "all" || wire.purpose === purpose)
    network.warnings.length = 0
    for (const wire of wires) wire.isSilent = true
    // Only pings and polls can reveal the silence, because the stores make no call.
    yield* until(() => wires.every(({ isOpen }) => !isOpen), {
      what: `the end of ${purpose}`,
      pause: Effect.sleep(pauseMillis),
      maxPauses: hangMillis / pauseMillis
    })
    assert.isNotEmpty(network.warnings, purpose)
    yield* wakeAll
  }
}, withLongLease)

for (const target of stores.filter(({ name }) => ["Redis", "Redis Cluster", "PostgreSQL", "PgBouncer"].includes(name)))
  describeUnless(
    target.lacking,
    target.name,
    () =>
      it.live("a silent connection of idle stores is replaced, and none of them misses a commit", () =>
        checkSharedSilence(target)
      ),
    { concurrent: true }
  )
