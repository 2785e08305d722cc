/** A new value does not get the idempotency key of an earlier one, after the job or the execution of that has gone. */
import { Effect, Layer, Logger, Schema, SchemaGetter, type Scope, Stream } from "effect"
import { Activity, Workflow } from "effect/workflow"
import { describe, expect, it } from "vitest"
import * as Backup from "../../src/admin/backup/Backup.ts"
import * as InboxCells from "../../src/core/InboxCells.ts"
import { fromBytes, keysWithin } from "../../src/core/keys/Key.ts"
import { encodePart } from "../../src/core/keys/KeyCodec.ts"
import { DJobs, Migrations, Store } from "../../src/index.ts"
import { Operation } from "../../src/unstable.ts"
import { JobKeys } from "../../src/work/jobs/stored/JobKeys.ts"
import * as inspect from "../../src/work/workflows/inspect.ts"
import { Executions } from "../../src/work/workflows/stored/Executions.ts"
import * as WeftWorkflow from "../../src/work/workflows/WeftWorkflow.ts"
import * as Sim from "../../testing/Sim.ts"

const play = <A>(test: Effect.Effect<A, unknown, Store | Scope.Scope>) =>
  Sim.make().run(Effect.provide(Effect.scoped(test), [Store.layerMemory, Logger.layer([])]))

let nonce = 0
const cipher = (pause: Effect.Effect<void>) =>
  Schema.String.pipe(
    Schema.decode({
      decode: SchemaGetter.transformEffect((text: string) => Effect.as(pause, atob(text.split(":")[1]!))),
      encode: SchemaGetter.transformEffect((text: string) => Effect.map(pause, () => `${nonce++}:${btoa(text)}`))
    })
  )

type Fields = Record<string, Schema.Codec<any, unknown>>
type Send = readonly [fields: Fields, value: Record<string, unknown>]

const id = "tea"
const queueOf = (fields: Fields) => DJobs.make("prices", { value: Schema.Struct(fields) as Schema.Codec<any, unknown> })
const keyOf = (queue: DJobs.DJobs<any>) => queue.process((_, run) => Effect.succeed(run.idempotencyKey))
const byJob = ([fields, value]: Send, options: DJobs.AddOptions = {}) =>
  Effect.andThen(queueOf(fields).add(value, { id, ...options }), keyOf(queueOf(fields)))

const byWorkflow = ([payload, value]: Send, end: "remove" | "command" | "expire" = "remove") => {
  const Price = Workflow.make("Price", { payload, success: Schema.String, idempotencyKey: () => id })
  const worker = Price.toLayer(() =>
    Activity.make({ name: "push", success: Schema.String, execute: Activity.idempotencyKey("push") })
  )
  return Effect.gen(function* () {
    const [key, executionId] = [yield* Price.execute(value), yield* Price.executionId(value)]
    if (end === "remove") yield* WeftWorkflow.remove(Price, executionId)
    else if (end === "command") yield* inspect.remove(inspect.of(new Executions("workflow"), "Price"), executionId)
    else yield* Effect.sleep("5 minutes")
    return key
  }).pipe(Effect.provide(Layer.provideMerge(worker, WeftWorkflow.layer({ keep: "1 minute" }))))
}

/** Numbers the keys in the order of their first use. */
const patternOf = (keys: ReadonlyArray<string>) => keys.map((key) => [...new Set(keys)].indexOf(key)).join("")

const Plain = { cents: Schema.Int }
const price = (cents: number): Send => [Plain, { cents }]

const senders: Record<string, (send: Send) => Effect.Effect<string, unknown, Store>> = {
  "a job": byJob,
  "a workflow": byWorkflow
}

describe.each(Object.entries(senders))("%s", (_, send) => {
  const pattern = (...all: ReadonlyArray<Send>) =>
    play(
      Effect.map(
        Effect.forEach(all, (it) => send(it)),
        patternOf
      )
    )

  it("gets a new key for each change of its value, and for no repetition", async () => {
    expect(await pattern(...[1, 1, 2, 2, 1].map(price))).toBe("00112")
  })

  it.each<[string, Schema.Codec<any, unknown>, (n: number) => unknown]>([
    ["a bigint", Schema.BigInt, BigInt],
    ["a date", Schema.Date, (n) => new Date(n)],
    ["a renamed field", Schema.Struct(Plain).pipe(Schema.encodeKeys({ cents: "c" })), (cents) => ({ cents })]
  ])("sees a change of %s", async (_, field, make) => {
    expect(await pattern(...[1, 1, 2].map((n): Send => [{ field }, { field: make(n) }]))).toBe("001")
  })

  it("sees an optional field that comes or goes", async () => {
    const fields = { ...Plain, note: Schema.optionalKey(Schema.String) }
    expect(
      await pattern(price(1), [fields, { cents: 1 }], [fields, { cents: 1, note: "" }], [fields, { cents: 1 }])
    ).toBe("0012")
  })

  it("ignores the order of a record", async () => {
    const fields = { all: Schema.Record(Schema.String, Schema.Int) }
    expect(await pattern([fields, { all: { a: 1, b: 2 } }], [fields, { all: { b: 2, a: 1 } }])).toBe("00")
  })

  it("keeps its key after a deploy that adds a default", async () => {
    const tax = Schema.FiniteFromString.pipe(Schema.withDecodingDefaultKey(Effect.succeed("19")))
    const [before, after] = [{ in: Schema.Struct(Plain) }, { in: Schema.Struct({ ...Plain, tax }) }]
    const taxed = (tax: number): Send => [after, { in: { cents: 1, tax } }]
    expect(await pattern([before, { in: { cents: 1 } }], taxed(19), taxed(7))).toBe("001")
    expect(await pattern([before, { in: { cents: 1 } }], taxed(7))).toBe("01")
  })

  it.each([Effect.void, Effect.sleep(1)])("compares an encrypted field by its plaintext (%#)", async (pause) => {
    const fields = { ...Plain, pin: cipher(pause) }
    const pay = (cents: number, pin: string): Send => [fields, { cents, pin }]
    expect(await pattern(pay(1, "1234"), pay(1, "1234"), pay(1, "4321"), pay(2, "4321"), pay(2, "4321"))).toBe("00122")
  })

  it("is remembered for three days, and through a backup", async () => {
    const first = await play(Effect.all([send(price(1)), Effect.delay(Stream.runCollect(Backup.stream()), "71 hours")]))
    const restored = Effect.andThen(Backup.restore(Stream.fromIterable(first[1])), send(price(2)))
    expect(await play(restored)).not.toBe(first[0])
    const later = Effect.all([send(price(1)), Effect.delay(send(price(2)), "6 days")])
    expect(patternOf(await play(later))).toBe("00")
  })
})

describe("a workflow", () => {
  it("keeps its keys if only a constructor default differs", async () => {
    const fields = { ...Plain, nonce: Schema.Int.pipe(Schema.withConstructorDefault(Effect.sync(() => nonce++))) }
    expect(patternOf(await play(Effect.forEach([1, 1, 2], (cents) => byWorkflow([fields, { cents }]))))).toBe("001")
  })

  it("keeps its keys if only a default date differs", async () => {
    const at = Schema.Date.pipe(Schema.withConstructorDefault(Effect.sync(() => new Date(nonce++))))
    const keys = Effect.forEach([1, 1, 2], (cents) => byWorkflow([{ ...Plain, at }, { cents }]))
    expect(patternOf(await play(keys))).toBe("001")
  })

  it.each(["command", "expire"] as const)("is remembered without its Schema (%s)", async (end) => {
    const fields = { ...Plain, pin: cipher(Effect.void) }
    const keys = Effect.forEach([1, 1, 2], (cents) => byWorkflow([fields, { cents, pin: "1234" }], end))
    expect(patternOf(await play(keys))).toBe("001")
  })
})

describe("a job", () => {
  const prices = queueOf(Plain)
  const records = Operation.make(Store, "records", (tx) =>
    tx.range(keysWithin(new JobKeys("prices").lastValues)).map(({ value }) => fromBytes(value.bytes))
  )

  it("has the plain key for its first value", async () => {
    expect(await play(byJob(price(1)))).toBe("prices:tea")
  })

  it("with a generated id, or of a series, leaves no record", async () => {
    const adds = [prices.add({ cents: 1 }), byJob(price(1), { onDuplicate: "replace" })]
    expect(await play(Effect.andThen(Effect.all(adds), records))).toEqual([])
  })

  it("gets a new key for an earlier value that a series has replaced", async () => {
    const keys = Effect.all([byJob(price(1)), byJob(price(2), { onDuplicate: "replace" }), byJob(price(1))])
    expect(patternOf(await play(keys))).toBe("012")
  })

  it("is remembered from its end, however long it has waited", async () => {
    const late = Effect.andThen(prices.add({ cents: 1 }, { id }), Effect.delay(keyOf(prices), "20 days"))
    expect(patternOf(await play(Effect.all([late, Effect.delay(byJob(price(2)), "71 hours")])))).toBe("01")
  })

  it("gets a new key if its value has changed together with its default", async () => {
    const keys = Effect.forEach([1, 2], (cents) =>
      byJob([{ cents: Schema.Int.pipe(Schema.withDecodingDefaultKey(Effect.succeed(cents))) }, { cents }])
    )
    expect(patternOf(await play(keys))).toBe("01")
  })

  it("is remembered beyond its kept result", async () => {
    const keys = Effect.forEach([1, 2], (cents) => byJob(price(cents), { keepResult: "1 hour" }))
    expect(patternOf(await play(keys))).toBe("01")
  })

  it("does not hide a refused row from SQL if it has a group, and was added in the same millisecond", async () => {
    const refused = (addedMillis: number) =>
      Operation.make(Store, "addRow", (tx) => {
        const json = JSON.stringify({ error: "no cents", id, addedMillis, options: { id }, value: {} })
        tx.set(InboxCells.rowKey("prices", "refused", encodePart(1)), InboxCells.rowValue(json))
        tx.set(InboxCells.idRange("prices", id).start + encodePart(1), InboxCells.rowValue(""))
      })
    const awaited = Effect.gen(function* () {
      yield* prices.addMany(["other", id].map((id) => ({ id, group: "g", value: { cents: 1 } })))
      yield* refused((yield* Effect.fromOption(yield* prices.get(id))).addedMillis)
      return yield* Effect.flip(Effect.timeout(prices.awaitResult(id), "1 minute"))
    })
    expect(String(await play(awaited))).toContain("its queue refused it")
  })

  it("shares its record with rows from SQL and with addMany", async () => {
    const row = (cents: number) =>
      Operation.make(Store, "addRow", (tx) => {
        const json = JSON.stringify({ id, addedMillis: 0, options: { id }, value: { cents } })
        tx.set(InboxCells.rowKey("prices", "waiting", encodePart(1)), InboxCells.rowValue(json))
      })
    const keys = Effect.gen(function* () {
      const keys: Array<string> = []
      const many = prices.addMany([{ id, value: { cents: 2 } }])
      for (const add of [prices.add({ cents: 1 }, { id }), row(1), row(2), many]) {
        yield* add
        const worker = prices.worker((_, run) => Effect.sync(() => void keys.push(run.idempotencyKey)))
        yield* Effect.timeoutOption(Effect.scoped(worker), "5 seconds")
      }
      return keys
    })
    expect(patternOf(await play(keys))).toBe("0011")
  })

  it("keeps its key across a migration, which no digest can compare", async () => {
    const migration = Migrations.migration(Schema.Struct(Plain), ({ cents }) => ({ price: cents }))
    const next = DJobs.make("prices", { value: Schema.Struct({ price: Schema.Int }), migrations: [migration] })
    const keys = Effect.all([byJob(price(1)), Effect.andThen(next.add({ price: 1 }, { id }), keyOf(next))])
    expect(patternOf(await play(keys))).toBe("00")
  })

  it("leaves a record that depends on no plaintext of an encrypted field", async () => {
    const fields = { name: Schema.String, pin: cipher(Effect.void) }
    const recordOf = () => play(Effect.andThen(byJob([fields, { name: "Ada", pin: "1234" }]), records))
    const [[first], [second]] = [await recordOf(), await recordOf()]
    expect(first).not.toMatch(/Ada|1234/)
    expect(JSON.parse(first!.slice(3)).whole).not.toBe(JSON.parse(second!.slice(3)).whole)
  })

  it.each(["remove", "removeAll", "process"] as const)(
    "loses its record after a long wait and then %s",
    async (end) => {
      const ends = {
        remove: prices.remove(id),
        removeAll: prices.removeAll({ state: "waiting" }),
        process: prices.process(() => Effect.void)
      }
      const ended = Effect.andThen(prices.add({ cents: 1 }, { id }), Effect.delay(ends[end], "20 days"))
      expect(await play(Effect.andThen(ended, Effect.delay(records, "40 days")))).toEqual([])
    }
  )

  it("leaves records that are all removed, and that don't keep its queue from getting another Schema", async () => {
    const ids = Array.from({ length: 10_300 }, (_, i) => `${i}`)
    const counts = Effect.gen(function* () {
      yield* prices.addMany(ids.map((id) => ({ id, value: { cents: 1 } })))
      yield* prices.removeAll({ state: "waiting" })
      yield* Migrations.migrate(queueOf({ name: Schema.String }))
      return [(yield* records).length, (yield* Effect.delay(records, "6 days")).length]
    })
    expect(await play(counts)).toEqual([ids.length, 0])
  })
})
