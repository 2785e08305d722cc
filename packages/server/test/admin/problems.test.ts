/**
 * Tests the problems (alerts) that the dashboard and `weft problems` report. Any named work, such as a transaction, a
 * job or a lock, must be reported if it fails or is overdue. A healthy week must report nothing. The work runs nightly
 * in simulated time, in processes that have exited by the time of the check, unless they hang. The helpers are in
 * `problemsWorld.ts`.
 */
import { hostname } from "node:os"
import { Array, Clock, Data, Duration, Effect, Layer, Random, Schedule, Schema } from "effect"
import { Activity, DurableDeferred, Workflow } from "effect/workflow"
import { WorkflowEngine } from "effect/workflow/WorkflowEngine"
import { describe, expect, it } from "vitest"
import { DJobs, DMap, Lock, Migrations, Sessions, Store, Tenants, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as Coordination from "@weft/domain/Coordination"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { endSession, InspectProcesses } from "@weft/domain/internal"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { remote } from "@weft/domain/test/FarStore"
import { isFullScale } from "@weft/domain/testing/scale"
import { StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"
import { problemLine } from "../../src/protocol/operators/problemLine.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import {
  type Any,
  backups,
  digests,
  inProcess,
  runThenWait,
  mails,
  news,
  nextNight,
  nights,
  problems,
  simulate,
  uploads
} from "./problemsWorld.ts"

type Body = Effect.Effect<void>

/** Starts a process, which ends with its work. */
const start = (self: Any) => Effect.forkScoped(inProcess(self))

const lines = Effect.map(problems, (all) => all.map(problemLine))

const stock = DMap.make("stock", { key: Schema.String, value: Schema.Int })
const space = StoreTupleSpace.make("render", { tuple: Schema.Tuple([Schema.String, Schema.Int]) })
const Payout = Workflow.make("Payout", {
  payload: { at: Schema.Number },
  idempotencyKey: ({ at }) => String(at)
}).annotate(Workflow.CaptureDefects, true)

const payOut = (body: Effect.Effect<void, never, any>, discard = false) =>
  Effect.flatMap(Clock.currentTimeMillis, (at) =>
    WorkflowEngine.use((engine) => engine.execute(Payout, { executionId: String(at), payload: { at }, discard }))
  ).pipe(
    Effect.andThen(Effect.sleep("1 second")),
    Effect.provide(
      Layer.provideMerge(
        Payout.toLayer(() => body),
        WeftWorkflow.layer({ grace: 0 })
      )
    )
  )

const served = (body: Body) => ({ payload: {}, success: Schema.Void, run: () => body })
const tasks = (count: number, name = "task") => Effect.forEach(Array.range(1, count), (n) => space.out([name, n]))
const nightly = backups.repeat("nightly", "1 day", "all", { maxAttempts: 1 })

/** One night's work of each kind. The key is the text by which a problem's message must name that work. */
const kinds: Record<string, (body: Body) => Any> = {
  'transaction "close"': (body) => Tx.transactWith(body, { label: "close" }),
  'transaction "function"': (body) => ServerFunction.make("function", { ...served(body), timeout: "1 week" })({}),
  'transaction "query"': (body) => ServerQuery.make("query", served(body))({}),
  'mails, jobs "Digest"': (body) =>
    Effect.andThen(
      mails.add({ _tag: "Digest" }, { maxAttempts: 1 }),
      mails.process(() => body)
    ),
  "nightly@": (body) =>
    Effect.andThen(
      nightly,
      backups.process(() => body)
    ),
  "uploads:": (body) =>
    Effect.andThen(
      uploads.offer(1),
      uploads.process(() => body)
    ),
  'news, subscriber "archive"': (body) =>
    Effect.flatMap(news.subscribe("archive"), (reader) =>
      Effect.andThen(
        news.publish(1),
        reader.process(() => body)
      )
    ),
  "render:": (body) =>
    Effect.scoped(
      Effect.flatMap(Effect.andThen(tasks(1), space.takeLeased(["task", any])), ({ done }) =>
        Effect.andThen(body, done)
      )
    ),
  'lock "cron/export"': (body) => Lock.write("/cron/export").withLockIfFree(body),
  'printers"': (body) => Coordination.semaphore("printers", { permits: 1 }).take().withLock(body),
  'workflow "Payout"': (body) => payOut(Activity.make({ name: "transfer", execute: body }))
}

const succeeds = Effect.sleep("2 seconds")
const dies = Effect.die(new Error("The export has failed", { cause: new RangeError("disk full") }))
const thisProcess = `${hostname()} pid ${process.pid}`

describe.each(Object.keys(kinds))("%s", (words) => {
  const night = (body: Body) => Effect.andThen(nextNight, start(kinds[words]!(body)))
  const begin = Effect.andThen(words === "nightly@" ? inProcess(nightly) : Effect.void, night(succeeds))

  it("is reported if it fails, beginning with the innermost cause", () =>
    simulate(
      Effect.gen(function* () {
        yield* Effect.all([begin, night(dies), Effect.sleep("9 hours")])
        const found = (yield* problems).filter(({ kind }) => kind === "failing").map(problemLine)
        expect(found).toEqual([expect.stringMatching(/^RangeError: disk full · /)])
        expect(found[0]).toContain(words)
        expect(found[0]).toContain(words.startsWith("workflow") ? 'in the step "transfer"' : thisProcess)
      })
    ))

  it("is overdue if it hangs", () =>
    simulate(
      Effect.gen(function* () {
        yield* Effect.all([begin, night(Effect.never), Effect.sleep("30 seconds")])
        expect(yield* lines).toEqual([])
        const found = yield* Effect.delay(problems, "2 minutes")
        expect(found).toMatchObject([{ kind: "overdue", detail: expect.stringContaining(thisProcess) }])
        expect(problemLine(found[0]!)).toContain(words)
      })
    ))
})

const closeBooks = (body: Any) => Effect.exit(Tx.transactWith(body, { label: "close" }))
const every = (interval: Duration.Input, self: Any) => Effect.repeat(Effect.exit(self), Schedule.spaced(interval))
const running = (self: Any, time: Duration.Input = "3 minutes") => Effect.andThen(start(self), Effect.sleep(time))
const cron = (body: Body) => Lock.write("/cron").withLockIfFree(body)

const endSessions = Effect.flatMap(
  InspectProcesses.sessions,
  Effect.forEach(({ session }) => endSession(Store, session))
)

/** Drains a backlog of 100, with a handler that becomes slow after the first 50. */
const slowsDown = (add: Any, handle: (body: Body) => Any) => [
  runThenWait(Effect.replicateEffect(add, 100), 0),
  runThenWait(Effect.replicateEffect(handle(Effect.sleep(50)), 50), 0),
  running(Effect.forever(handle(Effect.sleep("5 seconds"))), "92 seconds")
]

const problemCases: Record<string, readonly [plant: ReadonlyArray<Any>, line: RegExp]> = {
  "the first run of a schedule hangs": [
    [
      running(
        Effect.andThen(
          nightly,
          backups.worker(() => Effect.never, { grace: 0 })
        ),
        "49 hours"
      )
    ],
    /^backups, schedule "nightly": has skipped 1 time · Job "nightly@.*" has run for 1d .* pid/
  ],
  "a job of a schedule that catches up hangs": [
    [
      runThenWait(backups.repeat("nightly", "1 day", "all", { catchUp: "7 days" }), "49 hours"),
      running(
        backups.worker(() => Effect.never, { grace: 0 }),
        "3 hours"
      )
    ],
    /^backups, schedule "nightly": is \d.* behind · Job "nightly@.*" has run for /
  ],
  "a schedule has no worker": [[runThenWait(nightly, "33 hours")], /^backups, schedule "nightly": was due 9h ago/],
  "a queue has no consumer": [[runThenWait(uploads.offer(1))], /^uploads: items are 9h late · Nothing is taking/],
  "a queue has lost its consumer, while offers continue": [
    [nights(3, kinds["uploads:"]!(succeeds)), running(every("1 minute", uploads.offer(1)), "31 minutes")],
    /^uploads: items are [23]\dm late/
  ],
  "tuples pile up": [
    [runThenWait(Effect.all([tasks(60, "setting"), tasks(12), space.take(["task", any])]))],
    /^render, tuples "task": tuples are 9h late/
  ],
  "a tuple stays leased while others are taken": [
    [
      // Its holder writes no reports, like a client of a server.
      start(
        Effect.all([tasks(1, "stuck"), space.takeLeased(["stuck", any]), Effect.never]).pipe(
          Effect.scoped,
          Effect.provide(Store.layer(Layer.effect(Backend, Backend), { reportInterval: 0 })),
          Effect.provideService(Sessions.Owner, "web-3")
        )
      ),
      running(every("1 minute", kinds["render:"]!(succeeds)), "2 hours")
    ],
    /^render: a handler has held its tuple for 1h 5\dm · In web-3\./
  ],
  "a subscriber hangs": [
    [
      start(
        Effect.flatMap(Effect.tap(news.subscribe("a"), news.publish(1)), ({ worker }) => worker(() => Effect.never))
      ),
      Effect.sleep("2 hours")
    ],
    /a handler has run for .* `weft lock free \/a --tree weft.topic.news --yes` interrupts a worker's handler$/
  ],
  "a subscriber is gone": [
    [runThenWait(Effect.andThen(news.subscribe("a"), news.publish(1)))],
    /subscriber "a": is 9h behind · It is not taking messages.* Its next message is \d+\.0$/
  ],
  "a cron job has stopped running": [
    [nights(7, closeBooks(succeeds)), Effect.sleep("37 hours")],
    /^transaction "close": has not run for 1d 13h/
  ],
  "a cron job was killed while it hung": [
    [runThenWait(Effect.timeout(closeBooks(Effect.never), "5 minutes"))],
    /was cut off after [45]m/
  ],
  "a few calls of a night have a defect": [
    [runThenWait(Effect.forEach(Array.range(1, 99), (n) => closeBooks(n % 20 === 0 ? dies : Effect.void)))],
    /^RangeError: disk full · transaction "close": 4 of 99\b/
  ],
  "calls have become slow": [
    [
      runThenWait(Effect.replicateEffect(closeBooks(Effect.sleep(5)), 200)),
      running(Effect.forever(closeBooks(succeeds)), "1 minute")
    ],
    /^transaction "close": calls take \ds/
  ],
  "the Schema of a release is incompatible with the store": [
    [
      runThenWait(stock.set("tea", 1), 0),
      runThenWait(DMap.make("stock", { key: Schema.String, value: Schema.String }).get("tea"))
    ],
    /^SchemaMismatch: Collection "stock" .* transaction "stock.get"/
  ],
  "workers keep dying": [
    [
      runThenWait(backups.addMany(Array.makeBy(3, (i) => ({ value: "all", id: `b${i}` }))), 0),
      ...[0, 1, 2].flatMap((i) => [
        running(
          Effect.timeout(
            backups.process(() => Effect.never),
            "2 seconds"
          ),
          "1 second"
        ),
        runThenWait(Effect.andThen(endSessions, backups.remove(`b${i}`)), "2 seconds")
      ])
    ],
    /^backups: workers have died 3 times/
  ],
  "a value does not decode": [
    [
      runThenWait(stock.set("tea", 1), 0),
      runThenWait(
        DMap.make("stock", {
          key: Schema.String,
          value: Schema.String,
          migrations: [Migrations.migration(Schema.Int, String)]
        }).set("tea", "none"),
        0
      ),
      runThenWait(stock.get("tea"))
    ],
    /^Undecodable: The value of "stock" \(key "tea"\) .* cannot read it: value.* transaction "stock.get": has failed 1 time/
  ],
  "no worker can read a job": [
    [
      running(
        backups.worker(() => succeeds, { grace: 0 }),
        0
      ),
      runThenWait(backups.add("all"), "1 second"),
      runThenWait(
        DJobs.make("backups", { value: Schema.Int, migrations: [Migrations.migration(Schema.String, Number)] }).add(1),
        "10 minutes"
      )
    ],
    /backups: workers can't read some jobs/
  ],
  "the jobs of one name fail, while others succeed": [
    [
      start(every("5 seconds", mails.add({ _tag: "Welcome" }))),
      start(mails.add({ _tag: "Digest" })),
      running(mails.worker(({ _tag }) => (_tag === "Digest" ? dies : Effect.void), { grace: 0 }))
    ],
    /^RangeError: disk full · mails, jobs "Digest": 1 job keeps failing/
  ],
  "a job postpones itself forever": [
    [
      start(backups.add("all", { id: "a" })),
      running(
        backups.worker((_, run) => run.postpone("5 minutes")),
        "62 minutes"
      )
    ],
    /^backups: job "a" was postponed 13 times/
  ],
  "a group stays paused": [
    [runThenWait(Effect.andThen(backups.group("ada").pause, backups.add("all", { group: "ada" })))],
    /1 paused group: "ada"/
  ],
  "the first holder of a lock hangs, and others skip": [
    [running(cron(Effect.never), "1 hour"), runThenWait(cron(succeeds))],
    /^lock "cron": has been held for .*, and others skip their work/
  ],
  "an error names its field on a second line": [
    [runThenWait(closeBooks(Effect.die(new Error('Missing key\n  at ["zip"]\nSee the manual'))))],
    /^Error: Missing key at \["zip"\] · /
  ],
  "the jobs of one name have become slow": [
    [runThenWait(mails.add({ _tag: "Welcome" }), 0), ...slowsDown(digests(1), (body) => mails.process(() => body))],
    /^mails: jobs are 1m late · 32 jobs waiting, 1 active. Runs of "Digest" take [45]s.* at most \d\dms$/
  ],
  "a consumer has become slow": [
    slowsDown(uploads.offer(1), (body) => uploads.process(() => body)),
    /^uploads: items are 1m late · .* Runs take [45]s.* at most \d\dms$/
  ],
  "a subscriber has become slow": [
    [
      runThenWait(news.subscribe("a"), 0),
      ...slowsDown(news.publish(1), (body) =>
        Effect.flatMap(news.subscribe("a"), (reader) => reader.process(() => body))
      )
    ],
    /is 1m behind · It can't keep up. Runs take [45]s.* at most \d\dms\. Its next/
  ],
  "a queue stays paused": [
    [runThenWait(Effect.andThen(mails.pause, digests(1)))],
    /^mails: paused, .* has waited for 9h/
  ],
  "many jobs have failed once": [
    [runThenWait(Effect.andThen(digests(10), Effect.replicateEffect(Effect.exit(mails.process(() => dies)), 10)), 0)],
    /: 10 jobs have failed and are waiting for a retry/
  ],
  "a signal never comes": [
    [runThenWait(payOut(DurableDeferred.await(DurableDeferred.make("approval")), true), "73 hours")],
    /^workflow "Payout": an execution has waited 3d 1h for signal "approval"/
  ]
}

it.each(Object.entries(problemCases))("exactly one problem is reported if %s", (_, [setup, line]) =>
  simulate(
    Effect.map(Effect.andThen(Effect.all(setup), lines), (found) =>
      expect(found).toEqual([expect.stringMatching(line)])
    )
  )
)

it.each(["uploads:", "render:"])("%s is late if no worker is left when a backoff ends", (words) =>
  simulate(
    Effect.map(Effect.andThen(runThenWait(kinds[words]!(dies)), lines), (found) =>
      expect(found).toContainEqual(expect.stringMatching(/^RangeError: disk full · .* are 8h 59m late · Nothing is/))
    )
  )
)

it("a schedule with an idle (parked) worker is healthy, but is overdue once the worker has exited", () =>
  simulate(
    Effect.gen(function* () {
      const worker = yield* start(
        Effect.provideService(
          backups.worker(() => succeeds),
          Sessions.Lease,
          "10 seconds"
        )
      )
      yield* runThenWait(nightly, "33 hours")
      expect([yield* inProcess(InspectProcesses.sessions), yield* lines]).toEqual([[], []])
      worker.interruptUnsafe()
      yield* Effect.sleep("24 hours")
      expect(yield* lines).toEqual([
        expect.stringMatching(/"nightly": was due 9h ago · Check that a worker is running/)
      ])
    })
  ))

it("a failure is reported until a later run succeeds", () =>
  simulate(
    Effect.gen(function* () {
      yield* runThenWait(closeBooks(dies), "6 days")
      expect(yield* problems).toMatchObject([{ level: "error" }])
      yield* runThenWait(closeBooks(succeeds))
      expect(yield* lines).toEqual([])
    })
  ))

it("a workflow's warning becomes an error after three defects in a row, until an execution succeeds", () =>
  simulate(
    Effect.gen(function* () {
      const levels = yield* Effect.forEach([dies, dies, dies, succeeds], (body) =>
        Effect.map(
          Effect.andThen(runThenWait(payOut(Activity.make({ name: "transfer", execute: body })), "1 second"), problems),
          (all) => all.map(({ level }) => level)
        )
      )
      expect(levels).toEqual([["warning"], ["warning"], ["error"], ["warning"]])
    })
  ))

it.each([
  ["worker", backups.worker(() => Effect.never, { grace: 0 })],
  ["process", backups.process(() => Effect.never)]
])("a crash in `%s` names the process that has died, not the one that cleans up", (_, work: Any) =>
  simulate(
    Effect.gen(function* () {
      yield* runThenWait(backups.add("all", { id: "a", maxAttempts: 1 }), 0)
      yield* Effect.provideService(running(work, "1 second"), Sessions.Owner, "web-3")
      yield* runThenWait(endSessions, 0)
      expect(yield* lines).toEqual([expect.stringMatching(/no heartbeat .* Job "a" in web-3$/)])
    })
  )
)

it("the lock of a subscription's workers is no problem, however long one of them waits for it", () =>
  simulate(
    Effect.gen(function* () {
      const worker = Effect.flatMap(news.subscribe("a"), ({ worker }) => worker(() => succeeds))
      yield* Effect.andThen(start(worker), start(worker))
      yield* running(Effect.forever(Effect.delay(news.publish(1), "5 seconds")))
      expect(yield* lines).toEqual([])
    })
  ))

class SoldOut extends Data.TaggedError("SoldOut") {}

it("work that is usually consumed once a night is not late until it misses a night", () =>
  simulate(
    Effect.gen(function* () {
      yield* inProcess(news.subscribe("archive"))
      const read = Effect.flatMap(news.subscribe("archive"), ({ take }) => take)
      const produce = Effect.all([uploads.offer(1), news.publish(1), backups.add("all")])
      const consume = Effect.all([uploads.take, read, backups.process(() => succeeds)])
      for (let day = 0; day < 4; day++) {
        yield* Effect.delay(runThenWait(produce), "9 hours")
        if (day > 1) expect(yield* lines).toEqual([])
        yield* nights(1, consume)
      }
      yield* runThenWait(produce, "49 hours")
      expect((yield* problems).map(({ collection }) => collection)).toEqual(["backups", "news", "uploads"])
    })
  ))

it("a process at maxBusy is a problem that names its oldest busy tenants, until it has capacity", () => {
  class Shared extends Store.named<Shared>()("shared") {}
  const layer = Layer.effectDiscard(Effect.forkScoped(backups.worker(() => Effect.sleep("3 minutes"))))
  class Orgs extends Tenants.Service<Orgs>()("Orgs", {
    directory: Shared,
    backend: MemoryBackend.byName(),
    layer,
    maxBusy: 2
  }) {}
  const add = (name: string) =>
    Effect.all([
      Orgs.create(name),
      Effect.provide(backups.add("all"), Orgs.store(name)),
      Orgs.wake(name),
      Effect.sleep("1 second")
    ])
  const program = Effect.gen(function* () {
    yield* Effect.andThen(Effect.forEach(["b", "a", "c"], add), Effect.sleep("2 minutes"))
    expect(yield* lines).toEqual([
      expect.stringMatching(/wakeUps: jobs are 2m late · .* at maxBusy$/),
      expect.stringMatching(/process "web-3": has been at maxBusy .* "b", "a"\./)
    ])
    yield* Effect.sleep("130 seconds")
    expect(yield* lines).toEqual([])
  })
  const tenants = (server: Backend["Service"]) =>
    Layer.provideMerge(Orgs.layer, Shared.layer(Layer.succeed(Backend, remote(server))))
  return simulate(
    Effect.provideService(
      Backend.use((server) => Effect.provide(program, tenants(server))),
      Sessions.Owner,
      "web-3"
    )
  )
})

it("a healthy week has no problem", { timeout: 3_600_000 }, () =>
  simulate(
    Effect.gen(function* () {
      const [days, pace, looks] = isFullScale
        ? ([7, "20 minutes", "31 minutes"] as const)
        : ([2, "3 hours", "121 minutes"] as const)
      const varies = Effect.flatMap(Random.next, (random) => Effect.sleep(20_000 * random ** 4))
      const flaky = (attempts: number) => (attempts === 1 ? dies : varies)
      const visit = Effect.all([
        mails.add({ _tag: "Welcome" }),
        Effect.ignore(Tx.transactWith(new SoldOut(), { label: "buy" })),
        Effect.ignore(Lock.write("/orders/17").withLock(new SoldOut())),
        ...Object.entries(kinds).flatMap(([words, work]) => (/mails|nightly/.test(words) ? [] : [work(varies)]))
      ])
      const isOpen = Effect.map(
        Clock.currentTimeMillis,
        (now) => new Date(now).getUTCDay() % 6 > 0 && new Date(now).getUTCHours() >= 8
      )
      yield* inProcess(Effect.all([nightly, tasks(20, "setting"), mails.add({ _tag: "Digest" }, { delay: "30 days" })]))
      yield* start(mails.worker((_, { attempts }) => flaky(attempts), { grace: 0, concurrency: 4 }))
      yield* start(backups.worker(() => Effect.sleep("40 minutes"), { grace: 0 }))
      yield* start(Lock.write("/singleton").withLock(Effect.never))
      yield* start(Tx.transactWith(Effect.flatMap(stock.has("plums"), Tx.check), { label: "await plums" }))
      const visits = Effect.repeat(Effect.when(inProcess(visit), isOpen), Schedule.spaced(pace))
      const look = Effect.map(lines, (found) => expect(found).toEqual([]))
      yield* Effect.raceAllFirst([
        visits,
        Effect.repeat(look, Schedule.spaced(looks)),
        Effect.sleep(Duration.days(days))
      ])
    })
  )
)

it("an index build shows its progress and whether a process runs it, until it ends or is dropped", () =>
  simulate(
    Effect.gen(function* () {
      const indexes = { amount: { key: Schema.Int, of: (amount: number) => [amount] } }
      const indexed = DMap.indexed("stock", { key: Schema.String, value: Schema.Int, indexes })
      yield* inProcess(stock.setMany(Array.makeBy(1_100, (i) => [`${i}`, i])))
      const cures: ReadonlyArray<Any> = [DMap.dropUnusedIndexes(stock), Layer.build(Migrations.layerCheck([indexed]))]
      for (const cure of cures) {
        yield* inProcess(indexed.size)
        expect(yield* lines).toEqual([
          expect.stringMatching(
            /^stock: the build of index "amount" has 516 of 1,100 entries · No process is building it/
          )
        ])
        yield* inProcess(cure)
        expect(yield* lines).toEqual([])
      }
    })
  ))
