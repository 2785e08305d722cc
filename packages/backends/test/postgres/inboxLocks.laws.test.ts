/**
 * `add_job` sends `NOTIFY` only if a relay (the part of a worker that reads the inbox) is asleep, which advisory locks
 * show (`inboxLocks.ts`). No relay may miss a wake-up.
 */
import { assert, it } from "@effect/vitest"
import { Effect, Exit, Schema, Scope } from "effect"
import { DJobs } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import { locks } from "../../src/internal/postgres/inbox/inboxLocks.ts"
import { inboxNameOf } from "../../src/internal/postgres/tags.ts"
import * as PostgresBackend from "../../src/PostgresBackend.ts"
import { describeUnless } from "../services/describeUnless.ts"
import { onPostgres } from "../services/onPostgres.ts"
import { connect, withoutPostgres } from "../services/postgres.ts"
import { withoutSlowDisk } from "../services/slowDisk.ts"
import { session, testOn, type Tools, workerOf } from "./inboxTools.ts"
import { isolated, startServer } from "./operations/support.ts"
import { storeLayer } from "./withSql/support.ts"

const sleepers = `from pg_locks where locktype = 'advisory' and mode = 'ShareLock' and classid = ${locks.sleepers}`

const setUp = Effect.fnUntraced(function* ({ add, location: { namespace, url }, sql }: Tools) {
  const client = yield* Effect.acquireRelease(
    Effect.promise(() => connect(url)),
    (opened) => Effect.promise(() => opened.end())
  )
  let hasNotified = false
  client.on("notification", () => (hasNotified = true))
  const own: typeof sql = (text, values) => Effect.promise(async () => (await client.query(text, values)).rows)
  yield* own(`listen ${inboxNameOf('"weft"', namespace, "mails")}`)
  return {
    /** Adds a job. A session gets its own notification before the response. */
    notifies: Effect.suspend(() => {
      hasNotified = false
      return Effect.map(add("mails", "1", "{}", own), () => hasNotified)
    }),
    untilAsleep: (count: number) => until(sql(`select ${sleepers}`), (rows) => rows.length === count),
    /** Watches the inbox from a process of its own. */
    watch: Effect.gen(function* () {
      const { inbox } = yield* PostgresBackend.make(isolated(url, { namespace }))
      const scope = yield* Scope.fork(yield* Effect.scope)
      const relay = { wakes: 0, isBusy: false, stop: Scope.close(scope, Exit.void) }
      yield* Scope.provide(inbox!.watch("mails", { wake: () => relay.wakes++, isBusy: () => relay.isBusy }), scope)
      return relay
    })
  }
})

onPostgres("add_job", (on) => {
  const test = testOn(on)

  test("notifies only while a relay sleeps, and two sleeping relays don't poll", function* (t) {
    const { notifies, untilAsleep, watch } = yield* setUp(t)
    assert.isFalse(yield* notifies)
    const relays = [yield* watch, yield* watch]
    yield* untilAsleep(2)
    const wakes = Effect.sync(() => relays.map((relay) => relay.wakes))
    const [before] = yield* until(Effect.all([wakes, Effect.delay(wakes, 200)]), ([a, b]) => a.join() === b.join())
    assert.isTrue(yield* notifies)
    yield* until(wakes, (all) => all.every((count, i) => count > before[i]!))
    yield* Effect.andThen(relays[0]!.stop, untilAsleep(1))
    yield* t.sql(`select pg_terminate_backend(pid, 60000) ${sleepers}`)
    yield* untilAsleep(1)
    assert.isTrue(yield* notifies)
    yield* Effect.andThen(relays[1]!.stop, untilAsleep(0))
    assert.isFalse(yield* notifies)
  })

  test("in an open transaction may have skipped its NOTIFY, so a new relay polls until the commit", function* (t) {
    const slow = yield* session(t.location.url)
    yield* Effect.andThen(slow("begin"), t.add("mails", "1", "{}", slow))
    const relay = yield* (yield* setUp(t)).watch
    yield* until(() => relay.wakes > 5)
    const before = relay.wakes
    yield* Effect.andThen(
      slow("commit"),
      until(() => relay.wakes > before)
    )
  })

  test("stops notifying while callers overlap and the relays are busy", function* (t) {
    const { notifies, untilAsleep, watch } = yield* setUp(t)
    const relays = [yield* watch, yield* watch]
    yield* untilAsleep(2)
    for (const relay of relays) relay.isBusy = true
    const other = yield* session(t.location.url)
    yield* Effect.andThen(other("begin"), t.add("mails", "1", "{}", other))
    yield* until(notifies, (hasNotified) => !hasNotified)
    for (const relay of relays) relay.isBusy = false
    yield* untilAsleep(2)
    assert.isTrue(yield* notifies)
  })
})

describeUnless(withoutPostgres() ?? withoutSlowDisk(), "add_job on a slow disk", () => {
  it.live("concurrent calls share syncs while a worker runs", () =>
    Effect.gen(function* () {
      const { disk, url } = yield* startServer({}, 1)
      const [clients, each] = [8, 10]
      const sessions = yield* Effect.replicateEffect(session(url), clients)
      const add = "select weft.add_job('mails', '1')"
      const countSyncs = Effect.gen(function* () {
        const worker = yield* workerOf(DJobs.make("mails", { value: Schema.Int }))
        yield* until(sessions[0]!(`select ${sleepers}`), (rows) => rows.length === 1)
        const before = disk!.syncs
        disk!.setSyncMillis(50)
        yield* Effect.forEach(sessions, (sql) => Effect.replicateEffect(sql(add), each), { concurrency: clients })
        const syncs = disk!.syncs - before
        disk!.setSyncMillis(0)
        return yield* Effect.as(worker.take(clients * each), syncs)
      })
      // With a notification, each transaction would have a sync of its own.
      assert.isBelow(yield* Effect.provide(Effect.scoped(countSyncs), storeLayer({ url })), 0.75 * clients * each)
    })
  )
})
