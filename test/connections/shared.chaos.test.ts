/** Silent connections that several stores share. The tests mostly wait, so they run together. */
import { assert, it } from "@effect/vitest"
import { Effect, Layer, Queue, Stream } from "effect"
import type { Store } from "@weft/domain"
import { hangMillis, withLongLease } from "@weft/domain/test/patience"
import { until } from "@weft/domain/test/until"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { networkTo } from "./Network.ts"
import { type Place, stores } from "./places.ts"

const tenantCount = 8
const pauseMillis = 50

const law = Effect.fnUntraced(function* ({ layer, office: { bell }, purposes, start }: Place<Store>) {
  const { servers, url } = yield* start
  const network = yield* networkTo(servers)
  const open = (address: string, n: number) =>
    Layer.build(
      Layer.provideMerge(layer(`${address}${address.includes("?") ? "&" : "?"}namespace=t${n}`), network.logger)
    )
  const tenants = yield* Effect.forEach(
    Array.from({ length: tenantCount }, (_, n) => n),
    Effect.fnUntraced(function* (n) {
      const [own, other] = [yield* open(network.through(url), n), yield* open(url, n)]
      const heard = yield* Effect.provideContext(Stream.toQueue(bell.changes(), { capacity: "unbounded" }), own)
      return { own, other, heard }
    })
  )
  let rings = 0
  /** Another process commits in each store, and each stream of this process hears of it. */
  const allHear = Effect.gen(function* () {
    rings++
    for (const { other } of tenants) yield* Effect.provideContext(bell.increment, other)
    for (const { heard, own } of tenants) {
      yield* until(Queue.take(heard), (count) => count === rings)
      assert.strictEqual(yield* Effect.provideContext(bell.get, own), rings)
    }
  })
  yield* allHear
  for (const purpose of [...new Set(purposes), "all"]) {
    const wires = network.open.filter((wire) => purpose === "all" || wire.purpose === purpose)
    assert.isNotEmpty(wires, purpose)
    network.warnings.length = 0
    for (const wire of wires) wire.isSilent = true
    // No store makes a call meanwhile.
    yield* until(() => wires.every(({ isOpen }) => !isOpen), {
      what: `the end of ${purpose}`,
      pause: Effect.sleep(pauseMillis),
      maxPauses: hangMillis / pauseMillis
    })
    assert.isNotEmpty(network.warnings, purpose)
    yield* allHear
  }
}, withLongLease)

for (const place of stores.filter(({ name }) => ["Redis", "Redis Cluster", "PostgreSQL", "PgBouncer"].includes(name)))
  describeUnless(
    place.lacking,
    place.name,
    () => it.live("a silent connection of idle stores is replaced, and none of them misses a commit", () => law(place)),
    { concurrent: true }
  )
