/**
 * Counts what each part of an execution costs a process that starts and runs it, on a store with a read cache. After a
 * change of these costs, update the table with `vitest -u`.
 */
import { Effect, Layer, Logger } from "effect"
import { DurableDeferred } from "effect/workflow"
import { expect, it } from "vitest"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import type { Write } from "../../../src/core/commits/Commit.ts"
import * as WeftWorkflow from "../../../src/work/workflows/WeftWorkflow.ts"
import { Sim } from "../../../testing/Sim.ts"
import { openProcess, remote } from "../../support/FarStore.ts"
import { withLongLease } from "../../support/timeouts.ts"
import { withoutReports } from "../../support/withoutReports.ts"
import { step, workflowNamed } from "../../support/workflows/support.ts"

const columns = ["transactions", "commits", "reads", "cells", "bytes", "fibers"] as const
type Costs = Record<(typeof columns)[number], number>

const bytesOf = (write: Write): number => (write._tag === "Set" ? write.key.length + write.value.size : 0)

const [Parent, Child] = [workflowNamed("Parent"), workflowNamed("Child")]
const Go = DurableDeferred.make("go")
const steps = (count: number) => Effect.forEach(Array(count).keys(), (i) => step(`step ${i}`, Effect.void))

/** The key of an execution begins with the name of its code. */
const code = {
  none: () => Effect.void,
  three: () => steps(3),
  four: () => steps(4),
  signal: () => Effect.andThen(DurableDeferred.await(Go), steps(3)),
  child: (key: string) => Effect.andThen(Child.execute({ key }), steps(3))
}
type Name = keyof typeof code

const workers = Layer.mergeAll(
  Parent.toLayer(({ key }) => Effect.as(code[key.split(" ")[0] as Name](key), null)),
  Child.toLayer(() => Effect.succeed(null))
).pipe(Layer.provideMerge(WeftWorkflow.layer()))

const execute = Effect.fnUntraced(function* (name: Name, number: number) {
  const payload = { key: `${name} ${number}` }
  if (name !== "signal") return yield* Parent.execute(payload)
  const token = yield* DurableDeferred.tokenFromPayload(Go, { workflow: Parent, payload })
  const send = Effect.delay(DurableDeferred.succeed(Go, { token, value: undefined }), 20)
  yield* Effect.all([Parent.execute(payload), send], { concurrency: 2 })
})

const measure = Effect.gen(function* () {
  const server = MemoryBackend.make()
  const seen = { commits: 0, reads: 0, cells: 0, bytes: 0 }
  const { engine, run } = yield* openProcess(
    remote({
      ...server,
      read: (request) => {
        seen.reads++
        return server.read(request)
      },
      commit: (requests) => {
        const writes = requests.flatMap(({ writes }) => writes)
        seen.commits += requests.length
        seen.cells += writes.length
        for (const write of writes) seen.bytes += bytesOf(write)
        return server.commit(requests)
      }
    })
  )
  // Fibers and transactions are numbered in the order of their starts.
  const sample = (): Costs => ({
    ...seen,
    transactions: engine.nextStartNumber(),
    fibers: Effect.runFork(Effect.void).id
  })
  const costsOf = Effect.fnUntraced(function* (name: Name) {
    const once = (number: number) => Effect.andThen(execute(name, number), Effect.sleep(20))
    // The first executions fill the caches, and keep the workers awake.
    for (let number = 100; number < 108; number++) yield* once(number)
    const before = sample()
    yield* once(120)
    const after = sample()
    return minus(after, before, minus(sample(), after))
  })
  const all = Effect.all({
    none: costsOf("none"),
    three: costsOf("three"),
    four: costsOf("four"),
    signal: costsOf("signal"),
    child: costsOf("child")
  })
  return yield* run(Effect.provide(all, workers))
})

const minus = (from: Costs, ...parts: ReadonlyArray<Costs>): Costs =>
  Object.fromEntries(columns.map((it) => [it, parts.reduce((left, part) => left - part[it], from[it])])) as Costs

it("each part of an execution has a fixed cost", async () => {
  const { child, four, none, signal, three } = await new Sim().run(
    measure.pipe(Effect.scoped, withLongLease, withoutReports, Effect.provide(Logger.layer([])))
  )
  const rows = {
    "a start and an end": none,
    "with three steps": three,
    "a further step": minus(four, three),
    "a signal": minus(signal, three),
    "a child": minus(child, three)
  }
  const line = (name: string, cells: ReadonlyArray<string | number>) =>
    name.padEnd(18) + cells.map((cell, i) => `${cell}`.padStart(columns[i]!.length + 2)).join("")
  const lines = Object.entries(rows).map(([name, costs]) => line(name, Object.values(costs)))
  expect(["", line("", columns), ...lines, ""].join("\n")).toMatchInlineSnapshot(`
    "
                        transactions  commits  reads  cells  bytes  fibers
    a start and an end             2        2      0     12    544       7
    with three steps               4        4      0     18    909      16
    a further step                 1        1      0      2    120       2
    a signal                       4        2      3      6    348       8
    a child                        5        3      2     21   1614      11
    "
  `)
})
