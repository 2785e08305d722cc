/**
 * Two processes go through rolling deploys under load, back and forth between two releases. Each job, item and step runs
 * once. The short form has one deploy on each store, `WEFT_SCALE=full` has 10.
 *
 * The test prints the longest wait, which depends on the machine. It asserts that the causes of long waits are absent:
 * no attempt counts as failed, so nothing backs off. No lease has to expire. And new work runs while old workers are
 * still there.
 */
import { type ChildProcess, fork } from "node:child_process"
import * as path from "node:path"
import { assert, it } from "@effect/vitest"
import { Effect, Fiber } from "effect"
import { chooseSeed, Prng } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { serverOf } from "../../packages/backends/test/redis/support.ts"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { untilTrue } from "../../packages/backends/test/services/kit.ts"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { withoutRedis } from "../../packages/backends/test/services/redis.ts"
import { type Release, releaseOf, servicesAt, type Started, steps } from "./rollingWorker.ts"

const seed = chooseSeed()
const deploys = isFullScale ? 10 : 1
const { items, jobs, Task } = releaseOf("new")

interface Added {
  readonly kind: Release
  readonly n: number
  readonly millis: number
  readonly atMillis: number
}

interface Worker {
  readonly child: ChildProcess
  readonly release: Release
  readyMillis: number
  stoppedMillis: number
}

/** The names of the handler runs that a task causes. The runs of each inner list are sequential. */
const runsOf = ({ n }: Added) => [[`job ${n}`], [`item ${n}`], steps.map((step) => `${step} step ${n}`)]

class Application {
  readonly added: Array<Added> = []
  readonly started: Array<Started> = []
  readonly workers: Array<Worker> = []
  /** The kinds of tasks that the load adds. */
  kinds: ReadonlyArray<Release> = ["old"]
  private readonly address: string
  private readonly random = new Prng(seed)

  constructor(address: string) {
    this.address = address
  }

  start(release: Release) {
    const child = fork(path.join(import.meta.dirname, "rollingWorker.ts"), [this.address, release], {
      stdio: ["ignore", "ignore", process.env["WEFT_SEED"] ? "inherit" : "ignore", "ipc"]
    })
    const worker = { child, release, readyMillis: Infinity, stoppedMillis: Infinity }
    child.on("message", (message: Started | "ready") => {
      if (message === "ready") worker.readyMillis = Date.now()
      else this.started.push(message)
    })
    this.workers.push(worker)
    return untilTrue("the worker is ready", () => worker.readyMillis < Infinity)
  }

  /** Stops the oldest worker. */
  readonly stopOne = Effect.gen({ self: this }, function* () {
    const worker = this.workers.find(({ stoppedMillis }) => stoppedMillis === Infinity)!
    worker.stoppedMillis = Date.now()
    worker.child.kill("SIGTERM")
    yield* untilTrue("the worker has ended", () => worker.child.exitCode !== null)
    assert.strictEqual(worker.child.exitCode, 130)
  })

  add(kind = this.random.pick(this.kinds)) {
    const task = { kind, n: this.added.length, millis: this.random.below(600) }
    this.added.push({ ...task, atMillis: Date.now() })
    return Effect.all([jobs.add(task), items.offer(task), Task.execute(task, { discard: true })], { concurrency: 3 })
  }

  /** Waits until all that was added so far has begun. */
  readonly caughtUp = Effect.suspend(() => {
    const names = this.added.flatMap(runsOf).flat()
    return untilTrue("all work has begun", () => {
      const begun = new Set(this.started.map(({ name }) => name))
      return names.every((name) => begun.has(name))
    })
  })

  /**
   * Returns the longest time for which a run has waited while a worker that could decode it was up, in milliseconds.
   */
  get longestWait(): number {
    const starts = new Map(this.started.map(({ atMillis, name }) => [name, atMillis]))
    const waitOf = (task: Added, name: string, before: string | undefined) => {
      const [from, to] = [before === undefined ? task.atMillis : starts.get(before)! + task.millis, starts.get(name)!]
      const able = this.workers.filter(({ release }) => task.kind === "old" || release === "new")
      return Math.max(...able.map((each) => Math.min(to, each.stoppedMillis) - Math.max(from, each.readyMillis)))
    }
    const ofTask = (task: Added) =>
      runsOf(task).flatMap((names) => names.map((name, i) => waitOf(task, name, names[i - 1])))
    return Math.max(...this.added.flatMap(ofTask))
  }
}

const scenario = (address: string) =>
  Effect.gen(function* () {
    const app = new Application(address)
    yield* Effect.addFinalizer(() => Effect.sync(() => app.workers.forEach(({ child }) => child.kill("SIGKILL"))))
    yield* Effect.all([app.start("old"), app.start("old")], { concurrency: 2 })
    let isLoaded = true
    const addOne = Effect.suspend(() => app.add())
    const load = yield* Effect.forkScoped(Effect.repeat(Effect.delay(addOne, 250), { while: () => isLoaded }))
    for (let deploy = 0; deploy < deploys; deploy++) {
      const release = deploy % 2 === 0 ? "new" : "old"
      for (const _ of [1, 2]) {
        yield* app.start(release)
        app.kinds = ["old", "new"]
        // At this point a worker of each release is running, in an upgrade as in a rollback.
        yield* Effect.andThen(app.add("new"), app.caughtUp)
        yield* Effect.andThen(app.add(), app.stopOne)
      }
    }
    // After a rollback, the new work needs a worker.
    if (deploys % 2 === 0) yield* app.start("new")
    isLoaded = false
    yield* Effect.andThen(Fiber.join(load), app.caughtUp)
    yield* Effect.forEach(app.added, ({ kind, millis, n }) => Task.execute({ kind, millis, n }))
    yield* Effect.replicateEffect(app.stopOne, deploys % 2 === 0 ? 3 : 2)

    console.log(
      `${app.started.length} runs. The longest wait beside a worker that could run it was ${app.longestWait} ms.`
    )
    assert.deepStrictEqual(app.started.map(({ name }) => name).toSorted(), app.added.flatMap(runsOf).flat().toSorted())
    assert.deepStrictEqual(
      app.started.filter(({ attempt }) => attempt > 1),
      []
    )
    assert.deepStrictEqual([...Object.values(yield* jobs.counts), yield* items.size].filter(Boolean), [])
  }).pipe(Effect.scoped, Effect.provide(servicesAt(address)))

const title = `rolling deploys repeat nothing, and leave nothing waiting (${deploys} of them, WEFT_SEED=${seed})`
const timeout = isFullScale ? 3_600_000 : 900_000

describeUnless(withoutRedis(), "on Redis", () => {
  it.live(title, () => Effect.scoped(Effect.flatMap(serverOf(), ({ url }) => scenario(url))), timeout)
})

onPostgres("on PostgreSQL", ({ url }) => {
  it.live(title, () => scenario(url()), timeout)
})
