/**
 * A soak test: a simulated year without an operator must block no work, and leak neither cells nor memory. In each
 * period, processes create collections (here called names) of every kind, drop some old ones, and share a lock, a
 * queue, a job queue and a workflow. They also store new keys, and delete them. Some are killed at a random call. The
 * rest of the period is skipped.
 */
import { Effect, Layer, Logger, Option, Schema } from "effect"
import { Activity, Workflow } from "effect/workflow"
import { expect, it } from "vitest"
import { DJobs, DQueue, Lock, Migrations, type Store } from "@weft/domain"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { Description } from "@weft/domain/internal"
import { collectGarbage } from "@weft/domain/test/collectGarbage"
import { checksCoverage, replayVariables, slack } from "@weft/domain/test/luck"
import { chooseSeed, Prng } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { deletedPrefix, deletions } from "./deletions.ts"
import { checkMonitoring } from "./monitoring.ts"
import { isOfReleases, Releases } from "./releases.ts"
import { droppedCells, uses } from "./uses.ts"
import { dayMillis, type Process, World } from "./World.ts"

const seed = chooseSeed()
const periods = isFullScale ? 730 : 24
const periodMillis = (365 * dayMillis) / periods
const periodsPerRelease = isFullScale ? 14 : 2
const namesPerPeriod = 6
const deletionsPerPeriod = 2
const kinds = Object.keys(uses)

/**
 * After this many periods, all work must be done. After `periodsToExpire`, all data of a collection has expired.
 * Elections last longest.
 */
const periodsToFinish = 6 * slack
const periodsToExpire = 4 + Math.ceil((60 * dayMillis) / periodMillis)

/** The cells of sessions, of the shared collections, and of the last workflows. The history of reports has a fixed size. */
const maxOtherCells = 120 * slack
const maxReportCells = 200 * slack

/** What the heap may grow by for each name. That includes the store itself, and this test's record. */
const maxBytesPerName = 4_000

const queue = DQueue.make("mails", { value: Schema.Int })
const jobs = DJobs.make("invoices", { value: Schema.Int, keepCompleted: "1 day" })
const nightly = Lock.write("/nightly")
const Order = Workflow.make("Order", { payload: { period: Schema.Int }, idempotencyKey: ({ period }) => `${period}` })

interface Name {
  readonly kind: string
  readonly period: number
  /** The part of the handle that background work would keep. */
  readonly base: WeakRef<object> | undefined
  fate: "expires" | "to drop" | "dropped"
}

class Year {
  readonly world: World
  readonly names = new Map<string, Name>()
  /** The period of each piece of work that was accepted, and is not done. */
  readonly open = new Map<string, number>()
  /** The texts that were stored and deleted, each with its period. */
  readonly deleted = new Map<string, number>()
  readonly lasting: Array<Process> = []
  readonly prng: Prng
  period = 0
  kills = 0

  constructor(seed: number) {
    this.world = new World(seed)
    this.prng = new Prng(seed)
  }

  /** Runs work in some process, which may be killed. The first long-lived process lives all year. */
  somewhere<A>(work: (maybeDie: Effect.Effect<void>) => Effect.Effect<A, unknown, Store>) {
    return Effect.gen({ self: this }, function* () {
      const { lasting, prng, world } = this
      const index = lasting.length === 0 ? undefined : prng.below(lasting.length)
      const process = index === undefined ? yield* world.start() : lasting[index]!
      if (index !== 0 && prng.chance(0.1)) process.killAfter(prng.below(16))
      const result = yield* process.run(work(index !== 0 && this.period % 4 === 1 ? process.die : Effect.void))
      if (index === undefined || process.isDead()) yield* process.close
      if (process.isDead()) this.kills++
      if (index !== undefined && process.isDead()) lasting[index] = yield* world.start()
      return result
    })
  }

  readonly useNewName = Effect.gen({ self: this }, function* () {
    const kind = kinds[this.names.size % kinds.length]!
    const name = `${kind}#${this.names.size}#`
    const { emptyCells, run } = uses[kind]!
    let base: Name["base"]
    const track = <A extends object>(handle: A): A => {
      base = new WeakRef(Description.of(handle)?.base ?? handle)
      return handle
    }
    const isDone = yield* this.somewhere(() => Effect.as(run(name, track), true))
    // A job that a killed process has added stays alive.
    const staysAlive = emptyCells === undefined || (kind === "jobs" && isDone === undefined)
    const fate = staysAlive || (emptyCells !== 0 && this.prng.chance(0.4)) ? "to drop" : "expires"
    this.names.set(name, { kind, period: this.period, base, fate })
  })

  /** Stores a new key and deletes it, in a process that may be killed right afterwards. */
  readonly deleteNewKey = Effect.gen({ self: this }, function* () {
    const text = `secret${this.deleted.size}.`
    const { run } = deletions[this.deleted.size % deletions.length]!
    const isKilled = this.prng.chance(0.5)
    yield* this.world.once(({ die }) => Effect.andThen(run(text), isKilled ? die : Effect.void))
    this.deleted.set(text, this.period)
  })

  readonly dropOldNames = Effect.gen({ self: this }, function* () {
    for (const [name, each] of this.names) {
      while (each.fate === "to drop") if (yield* this.somewhere(() => Migrations.drop(name))) each.fate = "dropped"
    }
  })

  readonly lookForProblems = Effect.suspend(() => {
    const all = [...this.names]
    const dropped = new Set(all.flatMap(([name, { fate }]) => (fate === "dropped" ? [name] : [])))
    const living = all.filter(([name, { period }]) => !dropped.has(name) && this.period - period < periodsToExpire)
    return checkMonitoring(this.world, dropped, living.length)
  })

  readonly doSharedWork = Effect.gen({ self: this }, function* () {
    const { open, period } = this
    const ran = yield* this.somewhere((maybeDie) => nightly.withLockIfFree(maybeDie))
    expect(ran, `the nightly job of period ${period}`).not.toEqual(Option.none())
    const accept = (what: string) => Effect.map(() => open.set(`${what} ${period}`, period))
    const finish = (what: string, maybeDie: Effect.Effect<void>) => (n: number) =>
      Effect.map(Effect.delay(maybeDie, 50), () => void open.delete(`${what} ${n}`))
    const briefly = Effect.timeoutOption("1 second")
    yield* this.somewhere(() => Effect.all([accept("mail")(queue.offer(period)), accept("job")(jobs.add(period))]))
    yield* this.somewhere((maybeDie) => briefly(Effect.forever(queue.process(finish("mail", maybeDie)))))
    yield* this.somewhere((maybeDie) => briefly(jobs.worker(finish("job", maybeDie), { grace: 0 })))
    yield* this.somewhere((maybeDie) => {
      const orders = Order.toLayer((order) =>
        Activity.make({ name: "finish", execute: finish("order", maybeDie)(order.period) })
      )
      return accept("order")(Order.execute({ period }, { discard: true })).pipe(
        Effect.andThen(Effect.sleep("1 second")),
        Effect.provide(Layer.provideMerge(orders, WeftWorkflow.layer({ keep: "2 days", grace: 0 })))
      )
    })
  })

  /** Returns the sizes of the store and of the heap. */
  check() {
    const { lasting, names, period, world } = this
    collectGarbage()
    const heapBytes = process.memoryUsage().heapUsed
    for (const [text, since] of this.deleted)
      if (period - since >= periodsToExpire) expect(world.tracesOf(text), `traces of ${text}`).toEqual([])
    const cells = world.cells().filter((cell) => !cell.includes(deletedPrefix))
    const ownerOf = (cell: string) => /\w+#\d+#/.exec(cell)?.[0] ?? (cell.includes('"report"') ? "reports" : "other")
    const byName = Map.groupBy(
      cells.filter((cell) => !isOfReleases(cell)),
      ownerOf
    )
    const inHeap: Array<string> = []
    for (const [name, { base, fate, kind, period: since }] of names) {
      // A cleanup task releases its handle long before it is due, unless the kind has indexes.
      const periodsInHeap = ["indexed", "tuples"].includes(kind) ? periodsToExpire : 2
      if (period - since >= periodsInHeap && base?.deref() !== undefined) inHeap.push(name)
      if (period - since < periodsToExpire) continue
      // A session keeps one cell for each job queue in which it has worked.
      const left = (byName.get(name) ?? []).filter(
        (cell) => !(lasting.length > 0 && kind === "jobs" && cell.includes('"session"'))
      )
      const max = fate === "dropped" ? droppedCells : uses[kind]!.emptyCells!
      expect(left.length, `${name} (${fate}) leaves ${left.join("\n")}`).toBeLessThanOrEqual(max)
    }
    expect(inHeap, "old handles in the heap").toEqual([])
    expect(byName.get("other")!.length, byName.get("other")!.join("\n")).toBeLessThan(maxOtherCells)
    expect(byName.get("reports")?.length ?? 0).toBeLessThan(maxReportCells)
    // Topics live longest, for a week.
    const livingNames = namesPerPeriod * Math.ceil((7 * dayMillis) / periodMillis)
    for (const { engine } of lasting) expect(engine.dueWork.size).toBeLessThanOrEqual(livingNames + 3)
    return {
      period,
      names: names.size,
      kills: this.kills,
      cells: cells.length,
      heapBytes
    }
  }

  play(lastingProcesses: number) {
    return Effect.gen({ self: this }, function* () {
      const sizes = []
      const releases = new Releases(this.world)
      this.lasting.push(...(yield* Effect.replicateEffect(this.world.start(), lastingProcesses)))
      for (this.period = 1; this.period <= periods; this.period++) {
        yield* this.doSharedWork
        if (this.period % periodsPerRelease === 0) yield* releases.deploy
        yield* this.dropOldNames
        yield* Effect.replicateEffect(this.useNewName, namesPerPeriod)
        yield* Effect.replicateEffect(this.deleteNewKey, deletionsPerPeriod)
        yield* Effect.sleep("15 seconds")
        expect(
          [...this.open].filter(([, since]) => this.period - since > periodsToFinish),
          "blocked work"
        ).toEqual([])
        if (this.period % Math.floor(periods / (isFullScale ? 10 : 2)) === 0)
          sizes.push({ ...this.check(), monitoringCalls: yield* this.lookForProblems })
        yield* this.world.skip(periodMillis)
        yield* Effect.sleep("1 second")
      }
      return sizes
    }).pipe(Effect.ensuring(Effect.suspend(() => Effect.forEach(this.lasting, ({ close }) => close))))
  }
}

it.for([
  ["long-lived processes", 3],
  ["only short processes on new machines", 0]
] as const)(
  `a year with %s blocks no work, and leaves only what is alive (${replayVariables(seed)})`,
  { timeout: 1_800_000 },
  async ([, count]) => {
    const year = new Year(seed)
    const sizes = await year.world.sim.run(Effect.provide(year.play(count), Logger.layer([])))
    console.table(sizes)
    if (checksCoverage) expect(year.kills).toBeGreaterThan(periods / 4)
    if (!isFullScale) return
    // The buffers of a lasting process rise and fall by megabytes, so this compares sizes that are far apart.
    const [early, last] = [sizes[1]!, sizes.at(-1)!]
    expect((last.heapBytes - early.heapBytes) / (last.names - early.names)).toBeLessThan(maxBytesPerName)
  }
)
