/**
 * Compares a job queue with `Table`, its plain JavaScript model, after each of many random steps: values that share
 * ids, with groups, flows and waiters. It plays 25 histories by default, and 5,000 with `WEFT_SCALE=full`.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import { TestClock } from "effect/testing"
import { expect, it } from "vitest"
import { DJobs, Store } from "../../../../src/index.ts"
import { states } from "../../../../src/work/jobs/types/JobSchemas.ts"
import { chooseSeed, Prng } from "../../../../testing/Prng.ts"
import { type JobResult, type Given, type Job, Table } from "./Table.ts"
import { isFullScale } from "../../../../testing/scale.ts"

const count = Number(process.env["WEFT_HISTORIES"] ?? (isFullScale ? 5_000 : 25))
const stepsPerHistory = 80

interface Running {
  readonly job: Job
  readonly run: DJobs.Run<number>
  readonly fiber: Fiber.Fiber<unknown, unknown>
  readonly end: (isSuccess: boolean) => Effect.Effect<unknown>
}

class Steps {
  readonly log: Array<string> = []
  private readonly random: Prng
  private readonly table: Table
  private readonly jobs: DJobs.DJobs<string, number>
  private readonly ids = ["a", "b", "c"]
  private readonly running: Array<Running> = []
  private waiters: Array<{ readonly fiber: Fiber.Fiber<JobResult, unknown>; expected?: JobResult }> = []
  private values = 0

  constructor(seed: number) {
    this.random = new Prng(seed)
    const keepCompleted = this.random.pick([0, 1e9])
    this.table = new Table(keepCompleted > 0)
    const retry = Schedule.spaced("1 day")
    this.jobs = DJobs.make("jobs", { value: Schema.String, result: Schema.Int, retry, keepCompleted })
  }

  readonly play = Effect.gen({ self: this }, function* () {
    for (let i = 0; i < stepsPerHistory; i++) {
      const [draw, id] = [this.random.below(100), this.random.pick(this.ids)]
      if (draw < 25) yield* this.add(id)
      else if (draw < 31) yield* this.move(id)
      else if (draw < 40) yield* this.addParent(id)
      else if (draw < 58) yield* this.start()
      else if (draw < 75) yield* this.advanceHandler()
      else if (draw < 78) yield* this.interrupt()
      else if (draw < 90) yield* this.change(id, draw < 85 ? "retry" : draw < 88 ? "cancel" : "remove")
      else if (draw < 93) yield* this.cancelByValue()
      else yield* this.await(id)
      yield* this.compare()
    }
  })

  private plan(id: string, isDelayed: boolean) {
    const random = this.random
    const [group, maxAttempts] = [random.pick([undefined, "g", "g", "h"]), random.between(1, 2)]
    const [isUnique, keepsResult] = [random.chance(0.04), random.chance(0.3)]
    const given: Given = { id, value: this.values++, group, isDelayed, isUnique, keepsResult, maxAttempts }
    const [uniqueFor, keepResult] = [isUnique ? 1e9 : undefined, keepsResult ? 1e9 : undefined]
    // Some values are too large to be stored inline.
    const value = String(given.value).padEnd(random.pick([0, 5_000]))
    return { given, value, options: { id, group, maxAttempts, uniqueFor, keepResult, delay: isDelayed ? 1e9 : 0 } }
  }

  private add(id: string) {
    return Effect.gen({ self: this }, function* () {
      const isNew = this.ids.length < 4 && this.random.chance(0.2)
      const onDuplicate = isNew ? "keep" : this.random.pick(["keep", "replace", "debounce"] as const)
      const { given, options, value } = this.plan(id, this.random.chance(0.15))
      const hasAt = this.random.chance(0.4)
      const time = hasAt && { at: options.delay, delay: undefined }
      const ofNew = isNew && { id: undefined, uniqueFor: undefined }
      const added = yield* this.jobs.submit(value, { ...options, ...time, ...ofNew, onDuplicate })
      const stored = { ...given, id: added.id, isUnique: given.isUnique && !isNew }
      if (isNew) this.ids.push(added.id)
      this.log.push(`${onDuplicate} ${JSON.stringify({ ...stored, hasAt })}`)
      expect(added.outcome).toBe(this.table.add(stored, onDuplicate, hasAt))
    })
  }

  private move(id: string) {
    const isDelayed = this.random.chance(0.4)
    const change = { delay: isDelayed ? 1e9 : 0, priority: this.random.pick([undefined, 0, 1]) }
    this.log.push(`change ${id} ${JSON.stringify(change)}`)
    const expected = this.table.move(id, isDelayed)
    return Effect.map(this.jobs.change(id, change), (isDone) => expect(isDone).toBe(expected))
  }

  private addParent(id: string) {
    const table = this.table
    const before = table.first(id)
    const candidates = this.ids.filter((other) => other !== id && table.newest(other) !== undefined)
    const isFree = before === undefined || (["completed", "cancelled"].includes(before.phase) && !before.isUnique)
    if (!isFree || candidates.length === 0) return Effect.void
    const children = this.random.shuffle(candidates).slice(0, this.random.between(1, 2))
    const { given, options, value } = this.plan(id, this.random.chance(0.15))
    const onChildFailure = this.random.pick(["wait", "continue"] as const)
    this.log.push(`parent of ${children}, ${onChildFailure} ${JSON.stringify(given)}`)
    table.addNew(given, children, onChildFailure === "continue")
    return this.jobs.add(value, { ...options, children: children.map(this.jobs.ref), onChildFailure })
  }

  private start() {
    return Effect.gen({ self: this }, function* () {
      const waiting = this.table.jobs.filter((job) => this.table.stateOf(job) === "waiting")
      if (waiting.length === 0) return
      const started = Deferred.makeUnsafe<readonly [number, DJobs.Run<number>]>()
      const mayEnd = Deferred.makeUnsafe<number, string>()
      const fiber = yield* Effect.forkScoped(
        this.jobs.process((text, run) =>
          Effect.andThen(Deferred.succeed(started, [Number(text), run]), Deferred.await(mayEnd))
        )
      )
      const [value, run] = yield* Deferred.await(started)
      this.log.push(`start ${value}`)
      const job = waiting.find((each) => each.value === value && each.id === run.id)!
      expect(job).toBeDefined()
      job.phase = "active"
      const end = (isSuccess: boolean) =>
        Effect.andThen(isSuccess ? Deferred.succeed(mayEnd, value) : Deferred.fail(mayEnd, "no"), Fiber.await(fiber))
      this.running.push({ job, run, fiber, end })
    })
  }

  /** Lets a handler postpone its job, or end. */
  private advanceHandler() {
    if (this.running.length === 0) return Effect.void
    const running = this.random.pick(this.running)
    const { end, job, run } = running
    const how = this.random.pick(["succeeds", "succeeds", "fails", job.mark === undefined ? "postpones" : "succeeds"])
    this.log.push(`${job.value} ${how}`)
    if (how === "postpones") return Effect.map(run.postpone("1 day"), () => void (job.mark = "putOff"))
    this.running.splice(this.running.indexOf(running), 1)
    this.table.endRun(job, how === "succeeds")
    return end(how === "succeeds")
  }

  /** Interrupts the newest handler, and a few of those that start after it. */
  private interrupt() {
    return Effect.gen({ self: this }, function* () {
      for (let left = this.random.between(1, 5); left > 0; left--) {
        const running = this.running.pop()
        if (running === undefined) return
        this.log.push(`${running.job.value} is interrupted`)
        this.table.interruptRun(running.job)
        yield* Fiber.interrupt(running.fiber)
        yield* this.start()
      }
    })
  }

  private change(id: string, how: "retry" | "cancel" | "remove") {
    this.log.push(`${how} ${id}`)
    const table = this.table
    const expected = how === "retry" ? table.retry(id) : table.stop(id, how === "cancel" ? "cancelled" : "removed")
    return Effect.map(this.jobs[how](id), (isDone) => expect(isDone).toBe(expected))
  }

  private cancelByValue() {
    if (this.table.jobs.length === 0) return Effect.void
    const job = this.random.pick(this.table.jobs)
    this.log.push(`cancelAll ${job.value}`)
    const expected = Number(this.table.cancelAlone(job))
    const cancelled = this.jobs.cancelAll({ where: (text) => Number(text) === job.value })
    return Effect.map(cancelled, (count) => expect(count).toBe(expected))
  }

  private await(id: string) {
    this.log.push(`await ${id}`)
    const result = Effect.catchTag(this.jobs.awaitResult(id), "NoJobResult", ({ state }) => Effect.succeed(state))
    return Effect.map(Effect.forkScoped(result, { startImmediately: true }), (fiber) => {
      const waiter = this.waiters[this.waiters.push({ fiber }) - 1]!
      this.table.awaitResult(id, (expected) => (waiter.expected = expected))
    })
  }

  private compare() {
    return Effect.gen({ self: this }, function* () {
      const [jobs, table] = [this.jobs, this.table]
      // The store is in memory, so a waiter that can end needs only a few iterations.
      if (this.waiters.length > 0) yield* Effect.replicateEffect(Effect.yieldNow, 10)
      for (const { expected, fiber } of this.waiters)
        expect(fiber.pollUnsafe() && (yield* Fiber.join(fiber))).toBe(expected)
      this.waiters = this.waiters.filter(({ expected }) => expected === undefined)
      const inState = (state: DJobs.State) => table.jobs.filter((job) => table.stateOf(job) === state).length
      const found: Array<unknown> = [yield* jobs.counts]
      const expected: Array<unknown> = [Object.fromEntries(states.map((state) => [state, inState(state)]))]
      for (const id of this.ids) {
        const stored = Option.getOrUndefined(yield* jobs.get(id))
        const seen = (yield* jobs.childrenOf(jobs.ref(id))).map(({ result, state }) =>
          Option.getOrElse(result, () => state)
        )
        found.push([id, stored && `${Number(Option.getOrThrow(stored.value))} ${stored.state}`, seen])
        const job = table.newest(id)
        expected.push([id, job?.isGone === false ? `${job.value} ${table.stateOf(job)}` : undefined, table.seenBy(id)])
      }
      expect(found).toEqual(expected)
    })
  }
}

it(
  `jobs that share ids, groups and parents match the model, in ${count} histories`,
  { timeout: 3_600_000 },
  async () => {
    for (let seed = chooseSeed(), left = count; left > 0; seed++, left--) {
      const steps = new Steps(seed)
      const layers = Layer.mergeAll(Store.layerMemory, TestClock.layer(), Logger.layer([]))
      await Effect.runPromise(Effect.provide(Effect.scoped(steps.play), layers)).catch((cause: Error) => {
        const replay = `WEFT_SEED=${seed} WEFT_HISTORIES=1 npx vitest run jobs/model/table`
        throw new Error(`${steps.log.join("\n")}\nreplay: ${replay}`, { cause })
      })
    }
  }
)
