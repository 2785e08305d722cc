/**
 * Many stores (tenants) in one PostgreSQL schema share connections and polls, but no data. `WEFT_SCALE=full`: 1,000 of
 * them.
 */
import * as v8 from "node:v8"
import * as vm from "node:vm"
import { assert, it } from "@effect/vitest"
import { Context, Effect, Fiber, Layer, Schema } from "effect"
import { DRef, Store, Tx } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import { isFullScale } from "@weft/domain/testing/scale"
import * as PostgresBackend from "../../src/PostgresBackend.ts"
import { onPostgres } from "../services/onPostgres.ts"
import { Wiretap } from "./wiretap.ts"

const count = isFullScale ? 1000 : 100

const plan = DRef.make("plan", { value: Schema.Int, initial: -1 })

const usedBytes = (): number => {
  v8.setFlagsFromString("--expose-gc")
  vm.runInNewContext("gc()")
  const { arrayBuffers, heapUsed } = process.memoryUsage()
  return heapUsed + arrayBuffers
}

const concurrently = { concurrency: 50 }

/** Opens tenants as one process would. Each sets its plan to its number. */
const openTenants = (tap: Wiretap, schema: string, length: number) =>
  Effect.forEach(
    Array.from({ length }, (_, i) => ({ ...tap.options, schema, namespace: `tenant ${i}` })),
    (options, i) =>
      Effect.tap(Layer.build(Store.layer(PostgresBackend.layer(options))), (tenant) =>
        Effect.provide(plan.set(i), tenant)
      ),
    concurrently
  )

onPostgres("tenants on PostgreSQL", ({ fresh, url }) => {
  it.live("tenants share a few connections, need little memory, and see only their own data", () =>
    Effect.gen(function* () {
      // Warms up, so that loading and compiling code does not count as memory of the tenants.
      yield* openTenants(new Wiretap(url()), fresh().schema, 20)
      const tap = new Wiretap(url())
      const before = usedBytes()
      yield* Effect.scoped(
        Effect.gen(function* () {
          const tenants = yield* openTenants(tap, fresh().schema, count)
          const plans = yield* Effect.forEach(tenants, (tenant) => Effect.provide(plan.get, tenant), concurrently)
          assert.deepStrictEqual(plans, [...tenants.keys()])
          const bytesEach = Math.round((usedBytes() - before) / count)
          yield* Effect.log(`${count} tenants: ${bytesEach} bytes each, ${tap.maxConnections} connections`)
          assert.isBelow(bytesEach, 100_000)
        })
      )
      assert.isAtMost(tap.maxConnections, 10)
      yield* until(() => tap.openConnections === 0)
    })
  )

  it.live("waiting tenants share one poll, idle ones send nothing, and a commit wakes only its tenant", () =>
    Effect.gen(function* () {
      const { schema } = fresh()
      const tap = new Wiretap(url())
      const tenants = yield* openTenants(tap, schema, count)
      const waiting = tenants.slice(0, count / 2)
      const cancelled = Tx.transact(Effect.flatMap(plan.get, (now) => (now === -2 ? Effect.void : Tx.retry)))
      const waiters = yield* Effect.forEach(waiting, (tenant) => Effect.forkScoped(Effect.provide(cancelled, tenant)))
      yield* until(() => waiting.every((tenant) => Context.get(tenant, Store).engine.stats.waits > 0))
      // Two polls in a row, with seconds between them.
      yield* until(() => tap.calls.slice(-2).every((call) => call === "read_versions"))

      const other = PostgresBackend.layer({ url: url(), schema, namespace: "tenant 7" })
      yield* Effect.provide(plan.set(-2), Store.layer(other))
      yield* Fiber.join(waiters[7]!)
      const woken = waiting.filter((tenant) => Context.get(tenant, Store).engine.stats.waits > 1)
      assert.isEmpty(woken.filter((tenant) => tenant !== tenants[7]))
      assert.isAtMost(tap.maxConnections, 10)
    })
  )
})
