/**
 * An operation runs again after each fetch, and must then generate the same keys, or it would fetch forever. `tx.draw`
 * keeps a generated value across these reruns.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as SchemaGetter from "effect/SchemaGetter"
import { describe, expect, it } from "vitest"
import * as MemoryBackend from "../../src/backend/MemoryBackend.ts"
import { jsonValue } from "../../src/core/values/JsonValue.ts"
import { DJobs, Store, Tx } from "../../src/index.ts"
import type { TxView } from "../../src/stm/kernel/TxView.ts"
import * as Operation from "../../src/stm/operations/Operation.ts"
import { Sim } from "../../testing/Sim.ts"
import * as FarStore from "../support/FarStore.ts"

/** Runs `work` on a remote store, with a time limit of 50 round trips. */
const onRemoteStore = <A>(work: Effect.Effect<A, unknown, Store>) =>
  FarStore.openProcess(FarStore.remote(MemoryBackend.make())).pipe(
    Effect.flatMap(({ run }) => run(Effect.timeout(work, 100))),
    Effect.scoped,
    (self) => new Sim({ idleIterations: 1 }).run(self)
  )

const later = SchemaGetter.transformEffect((text: string) => Effect.delay(Effect.succeed(text), 1))
const waiting = Schema.String.pipe(Schema.decodeTo(Schema.String, { decode: later, encode: later }))

describe.each([
  ["a plain Schema", DJobs.make("jobs", { value: Schema.String })],
  ["a codec that waits", DJobs.make("jobs", { value: waiting })]
])("addMany with %s terminates, although it reads keys made from ids that it has generated", (_, jobs) => {
  it("in a group", async () => {
    const reindex = { id: "reindex", group: "ada" }
    const batch = jobs.addMany([
      { value: "created", group: "ada" },
      { value: "reindex", ...reindex, onDuplicate: "debounce", delay: "1 second" },
      { value: "paid", group: "ada" }
    ])
    const [, , counts] = await onRemoteStore(Effect.all([jobs.add("reindex", reindex), batch, jobs.counts]))
    expect(counts).toMatchObject({ waiting: 1, blocked: 1, delayed: 1 })
  })

  it("in a flow, and in a transaction", async () => {
    const report = { value: "report", id: "report", children: [jobs.ref("load")] }
    const mail = { value: "mail", children: [jobs.ref("report")] }
    const first = jobs.addMany([{ value: "load", id: "load" }, report])
    const second = Tx.transact(jobs.addMany([report, mail, report, mail]))
    const [, , counts] = await onRemoteStore(Effect.all([first, second, jobs.counts]))
    expect(counts).toMatchObject({ waiting: 1, blocked: 3 })
  })
})

it("concurrent operations of one transaction each keep their own values of tx.draw across reruns", async () => {
  let count = 0
  const next = () => count++
  const drawAround = (key: string) =>
    Operation.make(Store, "draw", (tx) => {
      const first = tx.draw(next)
      tx.get(key)
      return [first, tx.draw(next)]
    })
  const drawn = await onRemoteStore(Tx.transact(Effect.forEach(["a", "b"], drawAround, { concurrency: 2 })))
  expect(drawn.flat().toSorted()).toEqual([0, 1, 2, 3])
})

it("tx.nextIndex returns the same index when an operation runs again after a fetch", async () => {
  const indexBeforeFetch = Operation.make(Store, "index", (tx) => {
    const index = tx.nextIndex()
    tx.get("a")
    return index
  })
  expect(await onRemoteStore(indexBeforeFetch)).toBe(0)
})

describe("an operation that appends before a fetch", () => {
  const log = { start: "log", end: "loh", limit: 1 }
  const append = (tx: TxView) => tx.append(log.start, tx.nextIndex(), "", jsonValue({}))

  it("gets the same key in each run, so it may read on from that key", async () => {
    const readOwn = Operation.make(Store, "readOwn", (tx) => {
      const key = append(tx)
      return [tx.range({ ...log, start: key, limit: 2 }).length, tx.nextIndex()]
    })
    expect(await onRemoteStore(readOwn)).toEqual([1, 1])
  })

  it("and does not append when it runs again, still sees what a concurrent branch appends under that key", async () => {
    let key: string | undefined
    const once = Operation.make(Store, "once", (tx) => {
      key ??= append(tx)
      tx.get("absent")
    })
    const read = Operation.make(Store, "read", (tx) => tx.get(key!))
    const branch = Tx.transact(Effect.andThen(once, Effect.delay(read, 10)))
    const other = Effect.delay(Operation.make(Store, "append", append), 5)
    const [found, otherKey] = await onRemoteStore(Tx.transact(Effect.all([branch, other], { concurrency: 2 })))
    expect([otherKey, found !== undefined]).toEqual([key, true])
  })
})
