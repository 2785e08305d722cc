/**
 * Live queries that take up to a minute still deliver results under steady writes, and delay no other query. The
 * servers have their default settings.
 */
import { Effect, Exit, Schema } from "effect"
import { expect, it } from "vitest"
import { DCounter, DMap, Tx } from "@weft/domain"
import * as Collections from "../../src/Collections.ts"
import type * as Live from "../../src/Live.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import { forEver, onSite } from "../support/simulatedSite.ts"

const edits = DCounter.make("edits")
/** Each edit rewrites the entry that `authorize` reads. */
const projects = DMap.make("projects", { key: Schema.String, value: Schema.Int })

const edit = Tx.transact(Effect.tap(edits.addAndGet(1), (count) => projects.set("weft", count)))

const slowly = {
  payload: { millis: Schema.Int },
  success: Schema.Int,
  run: ({ millis }: { readonly millis: number }) => Effect.tap(edits.get, Effect.sleep(millis))
}

const fibers = { refused: new Set<number>(), run: new Set<number>() }
let lastCount = 0

/**
 * An `authorize` that denies if the count of edits is the same as in its last call. This happens when `authorize` runs
 * again in the transaction of a slow query.
 */
const admitOnce = Effect.gen(function* () {
  const count = yield* edits.get
  if (count === lastCount) fibers.refused.add(yield* Effect.fiberId)
  const isNew = count !== lastCount
  lastCount = count
  return isNew
})

const api = {
  fast: ServerQuery.make("fast", { payload: {}, success: Schema.Int, run: () => edits.get }),
  report: ServerQuery.make("report", slowly),
  secret: ServerQuery.make("secret", {
    ...slowly,
    authorize: () => projects.has("weft")
  }),
  once: ServerQuery.make("once", {
    ...slowly,
    authorize: () => admitOnce,
    run: (payload) =>
      Effect.flatMap(Effect.fiberId, (id) => {
        fibers.run.add(id)
        return slowly.run(payload)
      })
  })
}

const remote = Collections.remote(api)

const onOneServer = (test: Parameters<typeof onSite>[1]) =>
  onSite(
    (user) => Effect.succeed(forEver(user)),
    function* (site) {
      yield* site.serve("one")
      yield* site.locally(edit)
      yield* test(site)
    },
    api
  )

/** Subscribes. Returns the values that the client has shown so far, also those that were not current. */
const follow = Effect.fnUntraced(function* (live: Live.LiveClient, query: Live.LiveQuery<number, unknown>) {
  const shown = new Set<number>()
  const look = Effect.sync(() => {
    const exit = live.snapshot().latest(query)
    if (exit !== undefined && Exit.isSuccess(exit)) shown.add(exit.value)
  })
  live.subscribe(query)
  yield* Effect.forkScoped(Effect.forever(Effect.delay(look, 100)))
  return shown
})

const everyHalfSecond = <E>(write: Effect.Effect<unknown, E>) =>
  Effect.forkScoped(Effect.forever(Effect.delay(write, 500)))

it("a query that takes a minute is restarted only in its first run, and then delivers a result each minute", () =>
  onOneServer(function* ({ locally, page }) {
    yield* everyHalfSecond(locally(edit))
    const shown = yield* follow((yield* page("ada")).live, remote.report.with({ millis: 60_000 }))
    yield* Effect.sleep(30_000 + 3 * 60_000 + 10_000)
    expect(shown.size).toBe(3)
  }))

it("slow queries that users share hold up no other query", () =>
  onOneServer(function* ({ locally, page }) {
    const shown: Array<Set<number>> = []
    for (const { live } of [yield* page("ada"), yield* page("bob")])
      for (let i = 0; i < 40; i++) live.subscribe(remote.report.with({ millis: 5000 + i }))
    for (const { live } of [yield* page("cy"), yield* page("di")]) shown.push(yield* follow(live, remote.fast.with({})))
    for (let i = 0; i < 20; i++) {
      const count = yield* locally(edit)
      yield* Effect.sleep(900)
      expect(shown.map((values) => values.has(count))).toEqual([true, true])
    }
  }))

it("a slow query has results although what `authorize` reads changes in each run, and becomes current afterwards", () =>
  onOneServer(function* ({ locally, page }) {
    const { live, valueOf } = yield* page("ada")
    const secret = remote.secret.with({ millis: 3000 })
    const shown = yield* follow(live, secret)
    for (let i = 0; i < 120; i++) yield* Effect.delay(locally(edit), 500)
    expect(shown.size).toBeGreaterThanOrEqual(4)
    yield* Effect.sleep(15_000)
    expect(valueOf(secret)).toBe(121)
  }))

it("if `authorize` refuses in the transaction of a slow query, the query does not run", () =>
  onOneServer(function* ({ locally, page }) {
    yield* everyHalfSecond(locally(edit))
    yield* follow((yield* page("ada")).live, remote.once.with({ millis: 3000 }))
    yield* Effect.sleep(20_000)
    expect(fibers.refused.size).toBeGreaterThan(0)
    expect([...fibers.refused].filter((id) => fibers.run.has(id))).toEqual([])
  }))
