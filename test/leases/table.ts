/**
 * Scenarios for leased items, tuples and jobs, which `law.simulation.test.ts` runs. A row is a situation with its
 * expected result. A column is a kind of work, a way to take it, and a side (local or remote). A column may differ from
 * the row's result only for a stated reason. "Weft behaves like this today" is not a reason.
 */
import { Effect, Schema, Stream } from "effect"
import { Archive, Backup, Catalog, Migrations, Store } from "@weft/domain"
import { statusOf } from "../../packages/server/src/admin/status.ts"
import { administrator } from "../../packages/server/src/admin/Viewer.ts"
import type { Step } from "../outages/table.ts"
import type { Handler } from "./kinds.ts"
import {
  deadLetters,
  type Difference,
  endSessions,
  needsStore,
  note,
  type Observed,
  type Play,
  type Row
} from "./rows.ts"
import { describe, outcomeOf, paid, type Site, values, type Worker } from "./Site.ts"

const outcomeOfStep = (step: Step) => Effect.map(Effect.exit(step), outcomeOf)
const handled = () => Effect.succeed("handled")
const fail = () => Effect.fail("503")
const forever = (step: Step) => Effect.forever(Effect.exit(step))
const gapsOf = (times: ReadonlyArray<number>) => times.slice(1).map((time, i) => Math.round(time - times[i]!))

const problems = (site: Site) => {
  const noneLost = Effect.succeed({ queues: new Set<string>(), isDecided: true })
  const status = Effect.flatMap(Catalog.list, (all) => statusOf(administrator, all, [], noneLost))
  return Effect.map(site.run(status), ({ problems }): ReadonlyArray<{ readonly kind: string }> => problems)
}

/** A worker needs a second for "a". Halfway through, another process acts. */
const duringLease = (act: (site: Site) => Step): Play =>
  function* (site) {
    yield* site.put("a")
    const deliveries: Array<number> = []
    const handler: Handler = ({ number }) => note(deliveries, number, Effect.delay(handled(), "1 second"))
    const worker = site.start(({ handle }) => handle(handler))
    yield* Effect.delay(site.run(act(site)), 500)
    return { worker: yield* worker.outcome("60 seconds"), deliveries, next: yield* site.next() }
  }

/**
 * The same for an action that fences off the worker and the server. `act` returns the handle of the next release. The
 * worker lives on, so that the end of its session can't hide a lease that has not ended.
 */
const duringDeploy = (act: (site: Site) => Step, end: (worker: Worker) => Handler): Play =>
  function* (site) {
    yield* site.put("a")
    let worker: unknown = "waits"
    site.start(
      Effect.fnUntraced(function* (own) {
        worker = yield* outcomeOfStep(own.handle((delivery) => Effect.delay(end(own)(delivery), "1 second")))
        return yield* Effect.never
      })
    )
    const work = yield* Effect.delay(site.run(act(site)), 500)
    yield* Effect.sleep("2 seconds")
    const dead = yield* site.run(site.kind.deadLetters(work))
    yield* site.run(site.kind.retryDead(work))
    return { worker, dead, next: yield* site.next(work), paid: yield* site.run(paid.get) }
  }

const drop = ({ kind, work }: Site) => Effect.as(Migrations.drop(work), kind.make({ value: values }))
const reset = ({ work }: Site) => Effect.as(Migrations.reset(), work)

/** Converts all values to a Schema that neither the worker nor the server can read. */
const migrate = ({ kind }: Site) => {
  const work = kind.make({ value: Schema.Literal("migrated"), migratesFrom: values })
  return Effect.as(Migrations.migrate(work), work)
}

const afterDeploy = (play: Play, expected: Observed): Row => ({
  options: { maxDeliveries: 1 },
  play,
  expected: { dead: [], next: "waits", paid: 0, ...expected },
  differences: [needsStore]
})

/** The time to live of "a" ends while its handler runs. */
const expiring = (end: Handler): Play =>
  function* (site) {
    yield* site.run(site.kind.put(site.work, "a", "1 second"))
    const worker = site.start(({ handle }) => handle((delivery) => Effect.delay(end(delivery), "2 seconds")))
    return { worker: yield* worker.outcome(), next: yield* site.next(), dead: (yield* deadLetters(site)).length }
  }

/** Starts one worker after another, and each dies in its handler. Returns how many have died before a dead letter. */
const crashUntilDead = Effect.fnUntraced(function* (site: Site) {
  let crashes = 0
  for (; crashes < 12 && (yield* deadLetters(site)).length === 0; crashes++) {
    const { host } = site.start(({ handle }) => handle(() => Effect.never))
    yield* Effect.sleep(200)
    host.pause()
    yield* site.run(endSessions)
  }
  return crashes
})

const failures: Record<string, Row> = {
  "a failure causes a backoff that doubles, and the last one leaves a dead letter with its error": {
    hasScopes: true,
    options: { maxDeliveries: 4 },
    *play(site) {
      yield* site.put("a")
      const times: Array<number> = []
      site.start(({ handle }) => forever(handle(() => note(times, site.seconds, fail()))))
      yield* Effect.sleep("8 seconds")
      return { backoffs: gapsOf(times), dead: yield* deadLetters(site) }
    },
    expected: { backoffs: [1, 2, 4], dead: ["503"] }
  },

  "by default, work is dead after 36 deliveries": {
    options: { redeliverAfter: 0 },
    *play(site) {
      yield* site.put("a")
      const numbers: Array<number> = []
      site.start(({ handle }) => forever(handle(({ number }) => note(numbers, number, fail()))))
      yield* Effect.sleep("2 seconds")
      return { deliveries: numbers.length, dead: yield* deadLetters(site) }
    },
    expected: { deliveries: 36, dead: ["503"] },
    differences: [
      {
        where: { kind: "jobs" },
        because: "a job has a retry schedule instead, which lasts a day by default (`Backoffs.test.ts`)",
        gives: "does not apply"
      }
    ]
  },

  "work outlasts a service that is down for 10 seconds": {
    *play(site) {
      yield* site.put("a", "b")
      let uploads = 0
      const upload = () => (site.seconds < 10 ? fail() : Effect.sync(() => void uploads++))
      site.start(({ handle }) => forever(handle(upload)))
      yield* Effect.sleep("19 seconds")
      return { uploads, dead: yield* deadLetters(site) }
    },
    expected: { uploads: 2, dead: [] }
  },

  "`process` acknowledges work without `done`": {
    hasScopes: true,
    options: { maxDeliveries: 2 },
    *play(site) {
      yield* site.put("a", "b")
      const runs: Array<string> = []
      const handler: Handler = ({ number, value }) => note(runs, `${value} ${number}`, Effect.void)
      const worker = site.start(({ handleWithoutDone }) => Effect.forever(handleWithoutDone(handler)))
      return {
        worker: yield* worker.outcome("3 seconds"),
        runs,
        dead: yield* deadLetters(site),
        warnings: site.logs
          .filter((log) => log.includes("takeLeased closed without done"))
          .map((log) => /^\w+ "work": /.test(log))
      }
    },
    expected: { worker: "waits", runs: ["a 1", "b 1"], dead: [], warnings: [] },
    differences: [
      {
        where: { way: "takeLeased" },
        because: "it never acknowledges, so a scope that succeeds without `done` is a failed delivery",
        gives: {
          runs: ["a 1", "b 1", "a 2", "b 2"],
          dead: Array(2).fill("the scope of its lease closed without done"),
          warnings: [true]
        }
      }
    ]
  },

  "work that a transaction or a function has acknowledged needs no further `done`": {
    hasScopes: true,
    *play(site) {
      yield* site.put("a")
      const worker = site.start(({ handleWithoutDone, payAndFinish }) => handleWithoutDone(payAndFinish))
      return {
        worker: yield* worker.outcome(),
        logs: site.logs.filter((log) => /done|lease|handler/.test(log)),
        next: yield* site.next()
      }
    },
    expected: { worker: undefined, logs: [], next: "waits" },
    differences: [needsStore]
  },

  "a process that stops costs no delivery": {
    hasScopes: true,
    *play(site) {
      yield* site.put("a")
      yield* Effect.delay(site.start(({ handle }) => handle(() => Effect.never)).stop, 500)
      return { next: yield* site.next() }
    },
    expected: { next: "a 1" }
  },

  "a worker with a grace causes no backoff when it stops, and lets short work finish": {
    *play(site) {
      yield* site.put("a")
      const numbers: Array<number> = []
      const runAndStop = (work: unknown, millis: number) =>
        Effect.timeoutOption(
          site.kind.worker(work, ({ number }) => note(numbers, number, Effect.sleep(millis)), { grace: 300 }),
          300
        )
      yield* site
        .start(({ work }) => Effect.forEach([900, 900, 900, 900, 900, 400], (millis) => runAndStop(work, millis)))
        .outcome()
      return { numbers, next: yield* site.next() }
    },
    expected: { numbers: [1, 1, 1, 1, 1, 1], next: "waits" }
  },

  "work that is always interrupted lets other work pass, and never dies": {
    hasScopes: true,
    options: { maxDeliveries: 1 },
    *play(site) {
      yield* site.put("a", "b")
      const runs: Array<string> = []
      const handler: Handler = ({ value }) => note(runs, value, value === "a" ? Effect.never : Effect.void)
      site.start(({ handle }) => forever(Effect.timeout(handle(handler), 300)))
      yield* Effect.sleep("2 seconds")
      return { runsBeforeNext: runs.indexOf("b"), dead: yield* deadLetters(site) }
    },
    expected: { runsBeforeNext: 4, dead: [] },
    differences: [
      {
        where: { kind: "jobs" },
        because: "jobs promise no order outside a group, so a job can give up its position before it backs off",
        gives: { runsBeforeNext: 2 }
      }
    ]
  },

  "a handler that interrupts itself has failed": {
    hasScopes: true,
    options: { maxDeliveries: 2 },
    *play(site) {
      yield* site.put("a", "b")
      const runs: Array<string> = []
      const handler: Handler = ({ value }) => note(runs, value, value === "a" ? Effect.interrupt : Effect.void)
      site.start(({ handle }) => forever(handle(handler)))
      yield* Effect.sleep("2 seconds")
      return { runsBeforeNext: runs.indexOf("b"), dead: (yield* deadLetters(site)).length }
    },
    expected: { runsBeforeNext: 1, dead: 1 },
    differences: [
      {
        where: { way: "takeLeased" },
        because: "a scope can't tell who has interrupted it, so this is an ordinary interruption",
        gives: { runsBeforeNext: 4, dead: 0 }
      }
    ]
  },

  "a crash costs a delivery": {
    *play(site) {
      yield* site.put("a")
      const { host } = site.start(({ handle }) => handle(() => Effect.never))
      yield* Effect.sleep("1 second")
      host.pause()
      return { next: yield* site.next() }
    },
    expected: { next: "a 2" },
    differences: [needsStore]
  },

  "work that crashes its worker is dead after ten crashes, and gets ten more after a retry": {
    options: { redeliverAfter: 0 },
    *play(site) {
      yield* site.put("poison")
      const first = yield* crashUntilDead(site)
      yield* site.run(site.kind.retryDead(site.work))
      return { first, second: yield* crashUntilDead(site) }
    },
    expected: { first: 10, second: 10 },
    differences: [
      needsStore,
      {
        where: { kind: "jobs" },
        because: "no option shortens a job's backoffs after crashes, which take hours (`jobWorkers.test.ts`)",
        gives: "does not apply"
      }
    ]
  },

  "work that crashes its worker does not take its neighbours with it": {
    *play(site) {
      yield* site.put("a", "b", "poison", "c", "d", "e", "f", "g")
      const finished = new Set<string>()
      while (finished.size < 7 && site.seconds < 300) {
        const handler: Handler = ({ value }) =>
          value === "poison"
            ? Effect.andThen(
                Effect.delay(
                  Effect.sync(() => host.pause()),
                  30
                ),
                Effect.never
              )
            : Effect.map(Effect.sleep(100), () => finished.add(value))
        const { host } = site.start(({ handle }) =>
          Effect.all(
            Array.from({ length: 8 }, () => forever(handle(handler))),
            { concurrency: 8 }
          )
        )
        while (host.isRunning && finished.size < 7 && site.seconds < 300) yield* Effect.sleep("1 second")
      }
      return { finished: finished.size }
    },
    expected: { finished: 7 },
    differences: [needsStore]
  },

  "work whose time to live ends in its lease can succeed": {
    play: expiring(handled),
    expected: { worker: "handled", next: "waits", dead: 0 }
  },

  "work whose time to live ends in its lease is gone after a failure": {
    play: expiring(fail),
    expected: { worker: "503", next: "waits", dead: 0 },
    differences: [
      {
        where: { kind: "jobs" },
        because: "a job has a deadline (startWithin) and no time to live, and a missed deadline is reported",
        gives: { dead: 1 }
      }
    ]
  }
}

/**
 * Makes "a" a dead letter twice. Retries it the first time, and removes it the second time, with the handle that `use`
 * provides.
 */
const mending = (use: (site: Site, worker: Worker, step: (work: unknown) => Step) => Step): Play =>
  function* (site) {
    const { deadLetters, removeDead, retryDead } = site.kind
    yield* site.put("a")
    const steps = (worker: Worker) =>
      Effect.all({
        listed: Effect.andThen(Effect.exit(worker.handle(fail)), use(site, worker, deadLetters)),
        afterRetry: Effect.andThen(use(site, worker, retryDead), use(site, worker, deadLetters)),
        again: outcomeOfStep(worker.handle(fail)),
        afterRemoval: Effect.andThen(use(site, worker, removeDead), use(site, worker, deadLetters))
      })
    return { ...((yield* site.start(steps).outcome()) as Observed), next: yield* site.next() }
  }

const mended = { listed: ["503"], afterRetry: [], again: "503", afterRemoval: [], next: "waits" }

const operators: Record<string, Row> = {
  "a handle lists, retries and removes dead letters": {
    options: { maxDeliveries: 1 },
    play: mending((_, { work }, step) => step(work)),
    expected: mended
  },

  "so do the CLI and the dashboard, without the application's code": {
    options: { maxDeliveries: 1 },
    play: mending((site, _, step) => site.run(Effect.flatMap(site.kind.ofOperator, step))),
    expected: mended,
    differences: [needsStore]
  },

  "handlers that keep failing are a problem, with their error": {
    *play(site) {
      yield* site.put(...Array(12).fill("a"))
      const failure = ({ handle }: Worker) => Effect.exit(handle(() => Effect.fail("disk full")))
      site.start((own) => Effect.andThen(Effect.replicateEffect(failure(own), 12), Effect.never))
      yield* Effect.sleep("12 seconds")
      const found = yield* problems(site)
      return {
        kinds: found.map(({ kind }: any) => kind),
        dead: yield* deadLetters(site),
        hasError: /disk full/.test(JSON.stringify(found))
      }
    },
    expected: { kinds: ["failing"], dead: [], hasError: true },
    differences: [needsStore]
  },

  "a dead letter is a problem": {
    options: { maxDeliveries: 1 },
    *play(site) {
      yield* site.put("a")
      yield* site.start(({ handle }) => handle(fail)).outcome()
      return { lists: (yield* problems(site)).map(({ list }: any) => list) }
    },
    expected: { lists: ["dead"] },
    differences: [needsStore]
  }
}

const scopeEndsUnavailable = (gives: Observed): Difference => ({
  where: { way: "takeLeased" },
  because: "it has no handler that it could interrupt or run again. So its `done` fails, and says to take again",
  gives: { worker: "Unavailable LeaseLost", ...gives }
})

const lostLeases: Record<string, Row> = {
  "a lost lease interrupts the handler, and the worker takes again": {
    hasScopes: true,
    *play(site) {
      yield* site.put("a")
      let isInterrupted = false
      const long = Effect.onInterrupt(Effect.sleep("30 seconds"), () => Effect.sync(() => (isInterrupted = true)))
      const worker = site.start(({ handle }) =>
        handle((delivery) => Effect.andThen(delivery.value === "a" ? long : Effect.void, describe(delivery)))
      )
      yield* Effect.sleep("1 second")
      worker.host.pause()
      const rival = yield* site.next()
      yield* site.put("b")
      worker.host.wake()
      return { rival, worker: yield* worker.outcome(), isInterrupted }
    },
    expected: { rival: "a 2", worker: "b 1", isInterrupted: true },
    differences: [needsStore, scopeEndsUnavailable({ isInterrupted: false })]
  },

  "a lease is no fence: a separate write commits after its loss": {
    hasScopes: true,
    *play(site) {
      yield* site.put("a")
      const lose = Effect.uninterruptible(site.run(endSessions))
      const worker = site.start((own) =>
        own.handle(({ number }) => Effect.andThen(number === 1 ? lose : Effect.void, own.paid.add(1)))
      )
      return { worker: yield* worker.outcome(), paid: yield* site.run(paid.get) }
    },
    expected: { worker: undefined, paid: 2 },
    differences: [needsStore, scopeEndsUnavailable({ paid: 1 })]
  },

  "work that commits with its acknowledgement is stored once, after a lost lease and a repeated call": {
    *play(site) {
      yield* site.put("a")
      const calls: Array<unknown> = []
      const worker = site.start(({ handle, payAndFinish }) =>
        handle(
          Effect.fnUntraced(function* (delivery) {
            const finish = Effect.onExit(payAndFinish(delivery), (exit) =>
              Effect.sync(() => calls.push(outcomeOf(exit) ?? "done"))
            )
            if (delivery.number === 1) yield* site.run(endSessions)
            yield* finish
            yield* Effect.exit(finish)
          })
        )
      )
      yield* worker.outcome()
      return { calls, paid: yield* site.run(paid.get), next: yield* site.next() }
    },
    expected: { calls: ["LeaseLost", "done", "LeaseLost"], paid: 1, next: "waits" },
    differences: [
      needsStore,
      ...(["items", "tuples"] as const).map((kind) => ({
        where: { kind, side: "local" as const },
        because:
          "`done` fails only with a StoreError: retryable after a loss, and a mistake of the caller when repeated",
        gives: { calls: ["Unavailable LeaseLost", "done", "InvalidInput"] }
      }))
    ]
  },

  "a new epoch ends the lease, and costs no delivery": {
    hasScopes: true,
    play: duringLease(() => Backup.raiseEpoch()),
    expected: { worker: "handled", deliveries: [1, 1], next: "waits" },
    differences: [needsStore, scopeEndsUnavailable({ deliveries: [1], next: "a 1" })]
  },

  "a store that stalls for less than a lease changes nothing": {
    play: duringLease((site) => site.stall(5)),
    expected: { worker: "handled", deliveries: [1], next: "waits" },
    differences: [needsStore]
  },

  "an acknowledgement that waits for the store for longer than a lease still counts": {
    hasScopes: true,
    play: duringLease((site) => site.stall(40)),
    expected: { worker: "handled", deliveries: [1], next: "waits" },
    differences: [needsStore]
  }
}

const changesOfData: Record<string, Row> = {
  "a worker skips work that it can't read, and leaves it to a newer one": {
    hasScopes: true,
    *play(site) {
      yield* site.put("new", "a")
      const old = site.kind.make({ value: Schema.Literal("a") })
      return { old: yield* site.start(({ handle }) => handle(describe), old).outcome(), newer: yield* site.next() }
    },
    expected: { old: "a 1", newer: "new 1" },
    differences: [needsStore]
  },

  "so does a worker that runs until it is stopped": {
    *play(site) {
      yield* site.put("new", "a", "a")
      const seen: Array<string> = []
      const handler: Handler = ({ value }) => note(seen, value, Effect.void)
      site.start(({ work }) => site.kind.worker(work, handler), site.kind.make({ value: Schema.Literal("a") }))
      yield* Effect.sleep("1 second")
      return { seen }
    },
    expected: { seen: ["a", "a"] },
    differences: [needsStore]
  },

  "clearing the collection leaves the lease": {
    play: duringLease((site) => site.kind.clear(site.work)),
    expected: { worker: "handled", deliveries: [1], next: "waits" },
    differences: [
      {
        where: { kind: "jobs" },
        because: "a job queue has `cancel` instead, which is meant to stop a run",
        gives: { worker: "LeaseLost" }
      }
    ]
  },

  "a handler succeeds after a drop": {
    ...afterDeploy(
      duringDeploy(drop, () => handled),
      { worker: "handled" }
    ),
    hasScopes: true
  },
  "so does one whose process has noticed the drop": afterDeploy(
    duringDeploy(drop, (own) => () => Effect.andThen(Effect.flip(own.put("b")), handled)),
    { worker: "handled" }
  ),
  "a failure after a drop brings nothing back": afterDeploy(
    duringDeploy(drop, () => fail),
    { worker: "503" }
  ),
  "a handler succeeds after a reset": afterDeploy(
    duringDeploy(reset, () => handled),
    { worker: "handled" }
  ),
  "a failure after a reset brings nothing back": afterDeploy(
    duringDeploy(reset, () => fail),
    { worker: "503" }
  ),
  "a success counts after a migration": {
    ...afterDeploy(
      duringDeploy(migrate, () => handled),
      { worker: "handled" }
    ),
    hasScopes: true
  },
  "a failure counts after a migration": afterDeploy(
    duringDeploy(migrate, () => fail),
    { worker: "503", dead: ["503"], next: "migrated 1" }
  ),
  "work can't commit with its acknowledgement after a migration": afterDeploy(
    duringDeploy(
      migrate,
      ({ payAndFinish }) =>
        (delivery) =>
          Effect.mapError(payAndFinish(delivery), (error: any) => error.reason._tag)
    ),
    { worker: "SchemaMismatch", dead: ["SchemaMismatch"], next: "migrated 1" }
  ),

  "an export has leased work": {
    *play(site) {
      yield* site.put("poison")
      site.start(({ handle }) => handle(() => Effect.never))
      yield* Effect.sleep("1 second")
      const lines = Stream.runCollect(Archive.export([site.work]))
      return { hasIt: yield* outcomeOfStep(site.run(Effect.map(lines, (all) => all.at(-2)!.includes("poison")))) }
    },
    expected: { hasIt: true },
    differences: [
      needsStore,
      {
        where: { kind: "tuples" },
        because: "an archive has only collections, so a tuple space does not compile there. A backup has spaces",
        gives: { hasIt: "TypeError" }
      }
    ]
  },

  "a backup has leased work, and a restore delivers it again": {
    *play(site) {
      yield* site.put("a")
      site.start(({ handle }) => handle(() => Effect.never))
      yield* Effect.sleep("1 second")
      const backup = Stream.fromIterable<Uint8Array>(yield* site.run(Stream.runCollect(Backup.stream())))
      const next = site.kind.ways.process!(site.work, describe)
      return { next: yield* site.run(Effect.provide(Effect.andThen(Backup.restore(backup), next), Store.layerMemory)) }
    },
    expected: { next: "a 2" },
    differences: [needsStore]
  }
}

export const table: Record<string, Row> = { ...failures, ...operators, ...lostLeases, ...changesOfData }
