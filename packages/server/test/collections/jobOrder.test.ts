/** The jobs that a client adds concurrently share their round trips to the store, and keep the order of the calls. */
import { Array, Clock, Effect, identity, Option, Redacted, Schema } from "effect"
import * as RpcClient from "effect/rpc/RpcClient"
import { describe, expect, it } from "vitest"
import { DJobs } from "@weft/domain"
import type { AddOptions } from "@weft/domain/DJobs"
import { Store } from "@weft/domain/Store"
import * as Collections from "../../src/Collections.ts"
import * as Permissions from "../../src/Permissions.ts"
import { tokenOf } from "../client/simulation/Cluster.ts"
import { withApi } from "../support/simulatedApi.ts"

const api = { mails: DJobs.make("mails", { value: Schema.Int }), bills: DJobs.make("bills", { value: Schema.Int }) }
const { bills, mails } = Collections.remote(api)

const withUser = {
  server: { token: Redacted.make("administrator"), users: { "client 1": Redacted.make(tokenOf("client 1")) } }
}
const mayWriteMails = Permissions.permissions.set("client 1", { write: ["mails"] })

const valuesIn = (state: "waiting" | "delayed") =>
  Effect.map(api.mails.list(state, { limit: 5000 }), (jobs) => jobs.map(({ value }) => Option.getOrThrow(value)))

const numbers = Array.range(0, 127)
const storeMillis = 20

describe.each([
  { who: "an administrator", setting: {} },
  { who: "a restricted user", setting: withUser }
])("the jobs of $who", ({ setting }) => {
  it.each<{ how: string; optionsOf: (n: number) => AddOptions; isAlone?: true }>([
    { how: "with groups, in batches", optionsOf: (n) => ({ group: `${n}` }) },
    { how: "with groups, alone", optionsOf: (n) => ({ group: `${n}` }), isAlone: true },
    { how: "of which some need a read, alone", optionsOf: (n) => (n % 3 ? {} : { id: `${n}` }), isAlone: true },
    { how: "with a delay, alone", optionsOf: (n) => ({ delay: "1 hour", id: `${n % 3}${n}` }), isAlone: true }
  ])("share round trips and keep their order, $how", ({ isAlone, optionsOf }) =>
    withApi(
      api,
      function* ({ connect, local, serve, sim }) {
        yield* local(mayWriteMails)
        yield* serve("server", storeMillis)
        const { use } = yield* connect("server")
        yield* use(mails.counts)
        const adds = Effect.forEach(numbers, (n) => mails.add(n, optionsOf(n)), { concurrency: 32 })
        const sinceMillis = sim.elapsedMillis
        // A call with a header goes alone.
        yield* use((isAlone ? RpcClient.withHeaders({ request: "1" }) : identity)(adds))
        expect((sim.elapsedMillis - sinceMillis) / storeMillis).toBeLessThan(numbers.length / 3)
        expect(yield* local(valuesIn(optionsOf(0).delay === undefined ? "waiting" : "delayed"))).toEqual(numbers)
      },
      setting
    )
  )
})

it.each([
  { name: "retry", call: mails.retry("first") },
  { name: "change", call: mails.change("first", { delay: 0 }) }
])("a job that $name makes ready comes before the job that the next call adds", ({ call }) =>
  withApi(api, function* ({ connect, local, serve }) {
    yield* serve("server", storeMillis)
    const { use } = yield* connect("server")
    yield* use(mails.counts)
    yield* local(api.mails.add(1, { id: "first", delay: "1 hour" }))
    yield* use(Effect.all([mails.add(0, { id: "0" }), call, mails.add(2)], { concurrency: "unbounded" }))
    expect(yield* local(valuesIn("waiting"))).toEqual([0, 1, 2])
  })
)

const many = Array.makeBy(4000, (value) => ({ value }))

it("a job that the server adds after a client's jobs comes after them, even in the same millisecond", () =>
  withApi(api, function* ({ connect, serve }) {
    const direct = Effect.provideService(Store, yield* serve("server"))
    const { use } = yield* connect("server")
    yield* use(mails.addMany(many))
    yield* direct(api.mails.add(many.length))
    expect(yield* direct(valuesIn("waiting"))).toEqual(Array.range(0, many.length))
  }))

it("a denied call does not move the time of later jobs", () =>
  withApi(
    api,
    function* ({ connect, serve }) {
      const direct = Effect.provideService(Store, yield* serve("server"))
      yield* direct(mayWriteMails)
      const { use } = yield* connect("server")
      for (let i = 0; i < 5; i++)
        expect(yield* Effect.flip(use(bills.addMany(many)))).toMatchObject({ reason: { _tag: "Denied" } })
      const job = yield* direct(Effect.flatMap(api.bills.add(1), api.bills.get))
      expect(Option.getOrThrow(job).readyMillis).toBe(yield* Clock.currentTimeMillis)
    },
    withUser
  ))
