/**
 * Each option of a declaration refuses a value of the wrong type at run time, because Node runs TypeScript without
 * checking types.
 */
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import * as Weft from "@weft/domain"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import * as Replicated from "@weft/raft/Replicated"
import * as LocalTupleSpace from "@weft/tuplespace/LocalTupleSpace"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import * as Client from "../../src/Client.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"

const { Coordination, DJobs, DMap, Lock, RetryPolicy, Tx } = Weft
const value = Schema.String
const entries = { key: value, value }
const index = { key: value, of: (text: string) => [text] }
const call = { payload: {}, success: Schema.Void, run: () => Effect.void }
const tuple = Schema.Tuple([value])

/** Each function calls a constructor with valid options, overridden by the given options. */
const declarations: Record<string, (options: any) => unknown> = {
  "DBytes.make": (options) => Weft.DBytes.make("a", options),
  "DCounter.make": (options) => Weft.DCounter.make("a", options),
  "DCounter.byKey": (options) => Weft.DCounter.byKey("a", { key: value, ...options }),
  "DDoc.make": (options) => Weft.DDoc.make("a", { value: Schema.Struct({}), initial: {}, ...options }),
  "DList.make": (options) => Weft.DList.make("a", { value, ...options }),
  "DPriorityQueue.make": (options) => Weft.DPriorityQueue.make("a", { value, ...options }),
  "DQueue.make": (options) => Weft.DQueue.make("a", { value, ...options }),
  "DRef.make": (options) => Weft.DRef.make("a", { value, initial: "", ...options }),
  "DSet.make": (options) => Weft.DSet.make("a", { value, ...options }),
  "DTopic.make": (options) => Weft.DTopic.make("a", { value, ...options }),
  "DJobs.make": (options) => DJobs.make("a", { value, ...options }),
  "DMap.make": (options) => DMap.make("a", { ...entries, ...options }),
  "DMap.indexed": (options) => DMap.indexed("a", { ...entries, indexes: { index }, ...options }),
  "an index": (options) => DMap.indexed("a", { ...entries, indexes: { text: { ...index, ...options } } }),
  "a total": (options) => DMap.indexed("a", { ...entries, totals: { text: { ...index, ...options } } }),
  "Lock.make": (options) => Lock.make("a", options),
  "LocalLock.make": (options) => Weft.LocalLock.make("a", options),
  "Coordination.make": (options) => Coordination.make(options),
  "Coordination.mutex": (options) => Coordination.mutex("a", options),
  "Coordination.semaphore": (options) => Coordination.semaphore("a", { permits: 1, ...options }),
  "Coordination.latch": (options) => Coordination.latch("a", { count: 1, ...options }),
  "LocalTupleSpace.make": (options) => LocalTupleSpace.make("a", { tuple, ...options }),
  "StoreTupleSpace.make": (options) => StoreTupleSpace.make("a", { tuple, ...options }),
  "ServerFunction.make": (options) => ServerFunction.make("a", { ...call, ...options }),
  "ServerQuery.make": (options) => ServerQuery.make("a", { ...call, ...options }),
  "Tx.fn": (options) => Tx.fn("a", options),
  "Tx.transactWith": (options) => Tx.transactWith(Effect.void, options),
  "Tx.live": (options) => Tx.live(Effect.void, options)
}

const thrownBy = (declare: () => unknown): unknown => {
  try {
    return void declare()
  } catch (error) {
    return error
  }
}

const optionsOf = (declare: (options: object) => unknown): ReadonlyArray<string> =>
  /Valid options: (.*)/.exec(String(thrownBy(() => declare({ unknown: true }))))![1]!.split(", ")

/** An initial value has the type of its Schema, which may need services or wait, so it is checked when it is read. */
const isValue = (name: string) => name === "initial"

it.each(Object.entries(declarations))("%s refuses each option of the wrong type", (_, declare) => {
  declare({})
  const accepted = optionsOf(declare).filter((name) => !thrownBy(() => declare({ [name]: Symbol("wrong") })))
  expect(accepted.filter((name) => !isValue(name))).toEqual([])
})

it.each([
  ["Tx.fn", declarations["Tx.fn"]!],
  ["DJobs.make", declarations["DJobs.make"]!],
  ["ServerFunction.make", declarations["ServerFunction.make"]!],
  ["RetryPolicy.layer", ({ retry }: any) => RetryPolicy.layer(retry)],
  ["Client.layer", (options: any) => Client.layer({}, "ws://127.0.0.1:1", options)]
])("%s takes a Schedule as `retry`, but not the options of Effect.retry", (name, declare) => {
  declare({ retry: Schedule.recurs(3) })
  expect(() => declare({ retry: { times: 3 } })).toThrow(`${name} expects \`retry\` to be a Schedule`)
})

it("an operation refuses a string for a boolean option", async () => {
  const values = Weft.DSet.make("a", { value }).values({ reverse: "false" as never })
  const error = await Effect.runPromise(Effect.provide(Effect.flip(values), Weft.Store.layerMemory))
  expect(error.reason._tag).toBe("InvalidInput")
})

const inMemory = <A, E>(program: Effect.Effect<A, E, Weft.Store>) =>
  Effect.runPromise(Effect.provide(program, Weft.Store.layerMemory))

it.each<[string, object, (options: any) => Effect.Effect<unknown, unknown, any>]>([
  ["ahead", { ahead: "false" }, (options) => Weft.Migrations.migrate(DMap.make("a", entries), options)],
  ["resumeAt", { resumeAt: "a" }, (options) => Weft.Migrations.check([], options)],
  ["ranges", { ranges: { start: "", end: "a" } }, (options) => Effect.succeed(Weft.Store.changes(options))],
  ["values", { values: "false" }, (options) => Effect.succeed(Weft.Store.changes(options))],
  ["grace", { grace: "soon" }, (options) => Layer.build(WeftWorkflow.layer(options))],
  ["trusted", { trusted: "false" }, (options) => Effect.succeed(Replicated.define(options))]
])("refuses a wrong type of `%s`", (name, options, use) =>
  expect(inMemory(Effect.scoped(Effect.suspend(() => use(options))))).rejects.toThrow(name)
)

it("refuses an object that is not a date, which would count as one in 1970", () =>
  inMemory(
    Effect.gen(function* () {
      const jobs = DJobs.make("jobs", { value })
      for (const at of [new Date(0), { year: 2000 }, { epochMilliseconds: 0 }]) yield* jobs.add("a", { at })
      const hour = Duration.hours(1) as never
      const added = yield* Effect.flip(jobs.add("a", { at: hour }))
      const removed = yield* Effect.flip(jobs.removeAll({ state: "waiting", added: { from: hour } }))
      expect([added.reason._tag, removed.reason._tag]).toEqual(["InvalidInput", "InvalidInput"])
    })
  ))

it("a Raft node refuses a string for a boolean option", async () => {
  const started = Effect.scoped(Effect.suspend(() => Replicated.make({ observer: "false" } as never)))
  await expect(Effect.runPromise(started)).rejects.toThrow("expects `observer` to be true or false")
})
