/**
 * Inside a transaction, each public operation joins it, or is refused with an error that says what to do instead. None
 * hangs. This holds for a direct call, and under `Effect.timeout`, in a race and in a forked fiber (`forms`). Each row
 * (`rows.ts`) is one operation, whose kind is `joins`, `waits` or `isRefused`. `complete.test.ts` compares the rows
 * with the API.
 */
import { Effect, Fiber } from "effect"
import { describe, expect, it } from "vitest"
import { Tx } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import { isSystemKey } from "@weft/domain/core/SystemKeys"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as FarStore from "../../packages/domain/test/support/FarStore.ts"
import * as Sim from "../../packages/domain/testing/Sim.ts"
import { collectionRows } from "./collections.ts"
import { coordinationRows } from "./coordination.ts"
import type { Row, Step } from "./rows.ts"

type Service = Backend["Service"]

const forms: Record<string, (call: Step) => Step> = {
  alone: (call) => call,
  timeout: (call) => Effect.timeout(call, "1 hour"),
  race: (call) => Effect.race(call, Effect.never),
  fork: (call) => Effect.flatMap(Effect.forkChild(call), Fiber.join)
}

/** Leaves out versions, stamps and times, which depend on the number of commits. */
const normalized = (value: unknown) =>
  JSON.stringify(value, (key, each: unknown) => (/^(version|position)$|Millis$/.test(key) ? undefined : each))

const dataOf = (server: Service) =>
  Effect.map(server.read({ keys: [], ranges: [{ start: "", end: "\xff" }] }), ({ ranges }) =>
    ranges[0]!.flatMap(({ cell, key }) => (isSystemKey(key) ? [] : [[key, cell.version]]))
  )

const exitTextOf = (body: Step) => Effect.map(Effect.exit(Tx.transact(body)), String)

describe.each([
  ["in memory", (server: Service) => server],
  ["on a remote store", (server: Service) => FarStore.remote(server)]
])("inside a transaction %s", (_, connect) => {
  /** Runs steps on a new store. */
  const run = <A>(row: Row, steps: (handle: unknown, data: Step) => Generator<Step, A, never>) => {
    const server = MemoryBackend.make()
    const body = Effect.flatMap(row.open, (handle) => Effect.gen(() => steps(handle, dataOf(server))))
    const program = Effect.flatMap(FarStore.openProcess(connect(server)), ({ run }) =>
      run(Effect.timeout(body, "1 minute"))
    )
    // The cast is right: a row needs only a store and a scope.
    return Sim.make().run(Effect.scoped(program) as Effect.Effect<A, unknown>)
  }

  const withoutTransaction = (row: Row) =>
    run(row, function* (handle) {
      yield* row.fill(handle)
      return [yield* row.call(handle), yield* row.read(handle)]
    })

  /**
   * Checks that the operation sees the earlier writes of its transaction, a rollback undoes it, and a commit has the
   * same effect as the operation outside a transaction.
   */
  const joins = async (row: Row) => {
    const expected = await withoutTransaction(row)
    await run(row, function* (handle, data) {
      if (row.seesOnlyCommits) yield* row.fill(handle)
      const fill = row.seesOnlyCommits ? Effect.void : row.fill(handle)
      const before = yield* data
      for (const [name, form] of Object.entries(forms)) {
        const rolledBack = fill.pipe(Effect.andThen(form(row.call(handle))), Effect.flatMap(Effect.fail))
        expect(normalized(yield* Effect.flip(Tx.transact(rolledBack))), name).toBe(normalized(expected[0]))
        expect(yield* data, name).toEqual(before)
      }
      const inAllForms = Object.values(forms).reduce((call, form) => form(call), row.call(handle))
      expect(normalized([yield* Tx.transact(Effect.andThen(fill, inAllForms)), yield* row.read(handle)])).toBe(
        normalized(expected)
      )
    })
  }

  const waits = async (row: Row) => {
    await joins(row)
    const expected = await withoutTransaction(row)
    for (const [name, form] of Object.entries(forms))
      await run(row, function* (handle) {
        const body = form(row.call(handle))
        if (name === "timeout" || name === "race")
          return expect(yield* exitTextOf(body), name).toMatch(/WaitInRace.*the option `timeout`/)
        const waiter = yield* Effect.forkChild(Tx.transact(body))
        yield* Effect.delay(row.fill(handle), "1 second")
        expect(normalized([yield* Fiber.join(waiter), yield* row.read(handle)]), name).toBe(normalized(expected))
      })
  }

  const isRefused = (row: Row) =>
    run(row, function* (handle, data) {
      yield* row.fill(handle)
      const before = yield* data
      for (const [name, form] of Object.entries(forms)) {
        const end = yield* exitTextOf(Effect.andThen(row.fill(handle), form(row.call(handle))))
        expect(end, name).toMatch(/can't run inside a transaction\. Nothing was written\. .*\boutside\b/)
        expect(yield* data, name).toEqual(before)
      }
    })

  const laws = { joins, waits, isRefused }
  for (const row of [...collectionRows, ...coordinationRows]) it(`${row.name}: ${row.kind}`, () => laws[row.kind](row))
})
