/**
 * The `lifetime` of live query results that depend on the time. The servers' clock jumps ahead here without firing a
 * timer. The query `noticed` reads Effect's Clock, and `unnoticed` reads the time in a way that the server can't
 * detect.
 */
import { Clock, Effect, Exit, Schema } from "effect"
import { expect, it } from "vitest"
import { DCounter, DMap } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import * as Collections from "../../src/Collections.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import { run } from "../support/served.ts"
import { world } from "./world.ts"

const edits = DCounter.make("edits")
const links = DMap.make("links", { key: Schema.Int, value: Schema.Int })

const start = Effect.gen(function* () {
  const time = { skipped: 0, isCheckStuck: false }
  const host = yield* Clock.Clock
  const clock: Clock.Clock = Object.assign(Object.create(host), {
    currentTimeMillisUnsafe: () => host.currentTimeMillisUnsafe() + time.skipped,
    monotonicTimeNanosUnsafe: () => host.monotonicTimeNanosUnsafe() + BigInt(time.skipped * 1e6)
  })
  const number = { payload: {}, success: Schema.Int }
  const unnoticed = Effect.sync(() => time.skipped)
  const noticed = Effect.andThen(Clock.currentTimeMillis, unnoticed)
  const all = {
    noticed: ServerQuery.make("noticed", { ...number, run: () => noticed }),
    unnoticed: ServerQuery.make("unnoticed", { ...number, run: () => unnoticed }),
    brief: ServerQuery.make("brief", { ...number, lifetime: 100, run: () => unnoticed }),
    hasLink: ServerQuery.make("hasLink", {
      payload: { skips: Schema.Boolean },
      success: Schema.Boolean,
      run: Effect.fnUntraced(function* ({ skips }) {
        const millis = yield* edits.get
        if (skips) time.skipped = millis
        return yield* links.has(1)
      })
    }),
    trial: ServerQuery.make("trial", {
      ...number,
      authorize: () => (time.isCheckStuck ? Effect.never : Effect.map(noticed, (millis) => millis === 0)),
      run: () => edits.get
    })
  }
  const made = yield* Effect.provideService(world(all, { failoverTimeout: 120_000 }), Clock.Clock, clock)
  return { ...made, remote: Collections.remote(all), time }
})

it.each([
  ["noticed", 1001],
  ["unnoticed", 10_001]
] as const)("a new subscriber gets no expired result, even if the query is still shared: %s", (name, millis) =>
  run(
    Effect.gen(function* () {
      const { client, remote, time } = yield* start
      const query = remote[name].with({})
      yield* (yield* client()).follow(query)
      time.skipped = millis
      const { follow, valueOf } = yield* client()
      yield* follow(query)
      expect(valueOf(query)).toBe(millis)
    })
  )
)

it("an open query runs again at the end of its lifetime", () =>
  run(
    Effect.gen(function* () {
      const { client, remote, time } = yield* start
      const { follow, valueOf } = yield* client()
      yield* follow(remote.brief.with({}))
      time.skipped = 1
      yield* until(() => valueOf(remote.brief.with({})) === 1)
    })
  ))

it.each([false, true])("an expired authorization admits no new result (the next check hangs: %s)", (checkHangs) =>
  run(
    Effect.gen(function* () {
      const { client, holdEnds, local, remote, time } = yield* start
      const { follow, live, valueOf } = yield* client()
      const trial = remote.trial.with({})
      yield* follow(trial)
      const seen: Array<unknown> = []
      live.onSnapshot((snapshot) => seen.push(snapshot.latest(trial)))
      Object.assign(time, { skipped: 10_001, isCheckStuck: checkHangs })
      yield* Effect.andThen(local(edits.add(1)), holdEnds.open)
      yield* until(() => valueOf(trial) !== 0)
      expect(seen).not.toContainEqual(Exit.succeed(1))
    })
  )
)

it("a snapshot stays consistent if an entry expires between the runs of two queries", () =>
  run(
    Effect.gen(function* () {
      const { client, local, remote } = yield* start
      const { follow, live, valueOf } = yield* client()
      const queries = [false, true].map((skips) => remote.hasLink.with({ skips }))
      yield* local(links.set(1, 1, { timeToLive: "1 hour" }))
      yield* follow(...queries)
      const seen: Array<string> = []
      live.onSnapshot(() => seen.push(queries.map(valueOf).join()))
      yield* local(edits.add(3_600_001))
      yield* until(() => seen.includes("false,false"))
      expect(seen).not.toContain("true,false")
    })
  ))
