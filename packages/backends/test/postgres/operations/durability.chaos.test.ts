/**
 * No process sees a commit that is then lost, and no acknowledged commit is lost: on a slow disk, across crashes and
 * across promotions of a synchronous standby. Each crash happens while applied commits still wait for the disk or the
 * standby.
 */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber } from "effect"
import { chooseSeed, Prng } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { describeUnless } from "../../services/describeUnless.ts"
import { freePort, untilTrue } from "../../services/kit.ts"
import { startPgBouncer, withoutPgBouncer } from "../../services/pgbouncer.ts"
import { PostgresServer } from "../../services/postgres.ts"
import { SlowDisk, withoutSlowDisk } from "../../services/slowDisk.ts"
import { follow, History, read, write } from "./durability.ts"
import { ask, networkTo, open, requireStandby, scoped, startServer, untilRow } from "./support.ts"

const [crashes, promotions] = isFullScale ? [50, 10] : [2, 1]
const syncMillis = 10
const seed = chooseSeed()

/** Four processes write, and two read and stream. */
const startLoad = Effect.fnUntraced(function* (url: string, history: History, random: Prng) {
  const clients = yield* Effect.replicateEffect(open(url, { restartEpochs: crashes + 1 }), 6)
  history.tell(yield* clients[0]!.version)
  const rounds = clients.map(() => 0)
  const pause = Effect.suspend(() => Effect.sleep(random.below(2 * syncMillis)))
  const loops = clients.map((client, i) =>
    Effect.suspend(() => (i < 4 ? write : read)(client, history, random)).pipe(
      Effect.map(() => rounds[i]!++),
      // The outcome is unknown if a request from an earlier epoch is sent again.
      Effect.catchReason("StoreError", "CommitUnknown", () => Effect.void),
      Effect.andThen(pause),
      Effect.forever
    )
  )
  const streams = clients.slice(4).map((client) => follow(client, history))
  const fiber = yield* Effect.forkScoped(Effect.all([...loops, ...streams], { concurrency: "unbounded" }))
  /** Waits until each process from the `first` on has made some more calls. */
  const progress = (first: number) =>
    Effect.suspend(() => {
      const before = [...rounds]
      const hasAll = () => rounds.every((count, i) => i < first || count >= before[i]! + 6)
      return Effect.raceFirst(untilTrue("more calls of each process", hasAll), Fiber.join(fiber))
    })
  return { allGoOn: progress(0), readersGoOn: progress(4), stop: Fiber.interrupt(fiber) }
})

/** A synchronous standby. A new one may have been copied from a server that had one itself. */
const standbyOf = Effect.fnUntraced(function* (primary: PostgresServer) {
  const standby = yield* scoped(() => primary.backup(["--write-recovery-conf"]))
  standby.disk = new SlowDisk(standby.directory, syncMillis)
  yield* Effect.promise(() => standby.start())
  yield* requireStandby(primary, "*")
  yield* untilRow(primary, "select from pg_stat_replication where sync_state = 'sync'")
  return standby
})

/** One in 40 sessions ends between its commit and its receipt, the row that marks the commit as durable. */
const dyingWritersSql = `create function die() returns trigger language plpgsql as $$
begin
  if hashtext(encode(new.key, 'hex')) % 40 = 0 then perform pg_terminate_backend(pg_backend_pid()), pg_sleep(60); end if;
  return new;
end $$;
create trigger die before insert on weft.cells for each row when (new.store & 3 = 1) execute function die()`

const runWithCrashes = Effect.fnUntraced(function* (isPooled: boolean) {
  let primary = yield* startServer({ synchronous_commit: isPooled ? "local" : "off" }, syncMillis)
  const [network, history] = [yield* networkTo(primary), new History()]
  const { url } = isPooled ? yield* scoped(() => startPgBouncer(network)) : network
  yield* open(primary.url)
  yield* ask(primary, dyingWritersSql)
  const load = yield* startLoad(url, history, new Prng(seed))
  const nowhere = new PostgresServer(yield* Effect.promise(freePort), "", {})
  let lost = 0
  for (let loss = 0; loss < crashes + promotions; loss++) {
    const next = loss < crashes ? primary : yield* standbyOf(primary)
    yield* load.allGoOn
    if (next === primary) primary.disk!.setSyncMillis(3000)
    else yield* Effect.promise(() => next.stop())
    yield* load.readersGoOn
    const [applied] = yield* ask<{ version: number }>(primary, "select version::float8 from weft.heads")
    network.target = nowhere
    yield* Effect.promise(() => primary.crash())
    next.disk!.setSyncMillis(syncMillis)
    yield* Effect.promise(() => next.start())
    if (next !== primary) yield* Effect.promise(() => primary.remove().then(() => next.promote()))
    primary = next
    yield* requireStandby(primary, "")
    yield* history.keep(primary)
    lost += Math.max(applied!.version - history.highestKept, 0)
    network.target = primary
  }
  yield* Effect.andThen(load.allGoOn, load.stop)
  yield* history.keep(primary)
  history.check()
  console.log(
    `${history.outcomes.length} outcomes and ${history.reads.length} reads hold. ${lost} applied commits were lost`
  )
  if (isFullScale) assert.isAbove(lost, 0)
})

describeUnless(withoutPgBouncer() ?? withoutSlowDisk(), "PostgreSQL with a slow disk", () => {
  const name = `${crashes} crashes and ${promotions} promotions lose nothing that was seen (replay: WEFT_SEED=${seed})`
  it.live(`directly, ${name}`, () => runWithCrashes(false), 900_000)
  it.live(`behind PgBouncer, ${name}`, () => runWithCrashes(true), 900_000)
})
