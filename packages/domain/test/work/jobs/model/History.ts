/** Plays one random history of one or two job queues against `Reference`: a caller, and workers that are killed and interrupted. */
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import { DJobs, DMap, Store, Tx } from "../../../../src/index.ts"
import type { StoreError } from "../../../../src/backend/StoreError.ts"
import { isDone } from "../../../../src/work/jobs/stored/JobCells.ts"
import * as Sessions from "../../../../src/data/sessions/Sessions.ts"
import { Prng } from "../../../../testing/Prng.ts"
import { Conditions } from "./Conditions.ts"
import { makeProcesses, type Process, trueMillis } from "./processes.ts"
import {
  backoffMillis,
  concurrencyOf,
  type Entry,
  groupRateMillis,
  type Planned,
  Reference,
  type Script
} from "./Reference.ts"

const scripts: ReadonlyArray<Script> = ["succeeds", "succeeds", "succeeds", "flaky", "postpones", "hangs", "fails"]
/** A job backs off for seconds after its second crash, and for minutes after its fourth. */
const maxKills = 2

const recorded = DMap.make("recorded", { key: Schema.Int, value: Schema.Int })

const timesRecorded = (n: number) =>
  Effect.map(
    recorded.get(n),
    Option.getOrElse(() => 0)
  )

const record = Tx.fn("record")(function* (n: number, run: DJobs.Run<number>) {
  yield* recorded.set(n, (yield* timesRecorded(n)) + 1)
  yield* run.complete(n)
})

const stepsDone = DMap.make("steps", { key: Schema.Int, value: Schema.Int })

/** Stores one more step of a job together with its checkpoint. Returns whether the two agreed before. */
const advance = Tx.fn("advance")(function* (n: number, run: DJobs.Run<number>) {
  const [steps, saved] = [Option.getOrElse(yield* stepsDone.get(n), () => 0), yield* run.checkpoint]
  yield* stepsDone.set(n, steps + 1)
  yield* run.saveCheckpoint(steps + 1)
  return Option.getOrElse(saved, () => 0) === steps
})

/** With conflicts, `record` can take so long that the time limit of its job ends it. */
const noteTimeout = (job: Entry, untilMillis: number) =>
  Effect.map(trueMillis, (now) => {
    job.wasTooSlow ||= job.script === "hangs" && now >= untilMillis
  })

interface Worker {
  readonly process: Process
  readonly fiber: Fiber.Fiber<unknown, unknown>
  /** Ends the runs of its handlers in the reference. */
  readonly runs: Set<() => void>
}

export class History {
  readonly log: Array<string> = []
  readonly reference: Reference
  private readonly random: Prng
  private readonly queues: ReadonlyArray<DJobs.DJobs<number, number>>
  private readonly conditions: Conditions
  private readonly processes: ReturnType<typeof makeProcesses>
  private readonly timeoutMillis: number
  private readonly workers: Array<Worker> = []
  /** Whether the workers run batches. No job hangs then, because its time limit would fail the others of its call. */
  private readonly hasBatches: boolean
  private kills = 0

  constructor(seed: number) {
    this.hasBatches = seed % 4 === 3
    const random = (this.random = new Prng(seed))
    const conditions = (this.conditions = new Conditions(seed))
    this.processes = makeProcesses(conditions)
    this.timeoutMillis = 2 * conditions.slackMillis
    // Each queue doubles the work of idle workers, and jobs meet more often in one. Flows between queues need two.
    const limits = Array.from({ length: random.pick([1, 1, 2]) }, () => ({
      maxActive: random.pick([1, 2, Infinity, Infinity, Infinity]),
      rateMillis: random.chance(conditions.hasTrueTime ? 0.1 : 0.4) ? 320 + 2 * conditions.slackMillis : 0
    }))
    this.reference = new Reference(limits, conditions)
    this.log.push(JSON.stringify(limits), JSON.stringify(conditions))
    this.queues = limits.map(({ maxActive, rateMillis }, i) =>
      DJobs.make(`q${i}`, {
        value: Schema.Int,
        result: Schema.Int,
        checkpoint: Schema.Int,
        retry: Schedule.upTo(Schedule.spaced(backoffMillis), { times: 1 }),
        maxActive: maxActive === Infinity ? undefined : maxActive,
        rateLimit: rateMillis === 0 ? undefined : { max: 2, per: rateMillis }
      })
    )
  }

  readonly play = Effect.gen({ self: this }, function* () {
    const caller = yield* this.open()
    yield* Effect.replicateEffect(this.startWorker(), this.random.between(1, 2))
    for (let steps = this.random.between(6, 16); steps > 0; steps--) {
      yield* caller.run(this.step())
      const jump = this.conditions.jump()
      if (jump !== undefined) yield* this.note(jump)
      yield* Effect.sleep(this.random.pick([0, 0, 2, 5, 20]))
    }
    yield* caller.run(Effect.andThen(this.finish(), this.checkEnds()))
  }).pipe(Effect.ensuring(Effect.suspend(() => this.processes.revive)), Effect.scoped)

  private open() {
    return Effect.tap(this.processes.openWith(this.conditions.drawSkew()), ({ state }) =>
      this.note(this.conditions.add(state))
    )
  }

  private note(text: string): Effect.Effect<number> {
    return Effect.tap(trueMillis, (now) => Effect.sync(() => this.log.push(`${now % 100_000} ${text}`)))
  }

  // The caller ---------------------------------------------------------------------------------------------------------

  private step(): Effect.Effect<unknown, StoreError, Store | Scope.Scope> {
    const random = this.random
    const own = this.reference.jobs.filter(({ sharesId }) => !sharesId)
    const draw = own.length === 0 ? 0 : random.below(100)
    if (draw < 45) return this.add(own)
    if (draw < 50) return this.change(random.pick(own))
    if (draw < 62) return this.addWithSharedId()
    if (draw < 65) return this.cancelFlow(random.pick(own))
    if (draw < 76) return this.stop(random.pick(own), random.chance(0.5) ? "cancel" : "remove")
    if (draw < 81) return this.retry(random.pick(own))
    if (draw < 85) return this.togglePause(random.below(this.queues.length))
    if (draw < 92) return this.toggleGroup(random.pick(own))
    return this.replaceWorker(this.kills < maxKills && random.chance(0.5))
  }

  private plan(rest: Pick<Planned, "children" | "needsChildren" | "sharesId">) {
    const random = this.random
    const n = this.reference.jobs.length
    const [group, delay] = [
      random.pick([undefined, "a", "a", "b", "pair", "slow", "slow"]),
      random.pick([0, 0, 0, 15, 60])
    ]
    const script = rest.sharesId
      ? "succeeds"
      : random.pick(scripts.filter((each) => !this.hasBatches || each !== "hangs"))
    const id = rest.sharesId ? "shared" : `j${n}`
    const planned = {
      ...rest,
      n,
      queue: rest.sharesId ? 0 : random.below(this.queues.length),
      id,
      script,
      group,
      isDelayed: delay > 0
    }
    const rateLimit = group === "slow" ? { max: 2, per: groupRateMillis } : undefined
    const options: DJobs.AddOptions = {
      id,
      delay,
      priority: random.below(2),
      group: group === undefined ? undefined : { key: group, concurrency: concurrencyOf(group), rateLimit },
      timeout: script === "hangs" ? this.timeoutMillis : undefined,
      children: rest.children.map((child) => this.queues[child.queue]!.ref(child.id)),
      onChildFailure: rest.needsChildren ? "wait" : "continue"
    }
    return { planned, options, delay }
  }

  private add(others: ReadonlyArray<Entry>) {
    return Effect.gen({ self: this }, function* () {
      const random = this.random
      const candidates = random.shuffle(others.filter(({ mayBeStopped }) => !mayBeStopped))
      const children = random.chance(0.3) ? candidates.slice(0, random.between(1, 3)) : []
      const { delay, options, planned } = this.plan({ children, needsChildren: random.chance(0.7), sharesId: false })
      const now = yield* this.note(`add ${planned.script} to q${planned.queue} ${JSON.stringify(options)}`)
      const job = this.reference.add(planned, now + delay)
      // A checkpoint would lift the deadline.
      const startWithin = planned.n % 3 !== 1 && random.chance(0.2) ? random.pick([5, 40, 150]) : undefined
      job.hasDeadline = startWithin !== undefined
      yield* this.queues[planned.queue]!.add(planned.n, { ...options, startWithin })
      if (startWithin !== undefined) job.startBy = (yield* this.note(`within ${startWithin}`)) + delay + startWithin
    })
  }

  private addWithSharedId() {
    return Effect.gen({ self: this }, function* () {
      const { delay, options, planned } = this.plan({ children: [], needsChildren: true, sharesId: true })
      const onDuplicate = this.random.pick(["keep", "replace", "debounce"] as const)
      const before = this.reference.jobs.filter(({ sharesId }) => sharesId)
      const now = yield* this.note(`submit ${planned.n}, ${onDuplicate} ${JSON.stringify(options)}`)
      // A job that is replaced keeps its time, unless it gets an `at`. By a clock that is hours behind, a job with
      // an `at` would rightly wait that long.
      const hasAt = planned.n % 2 === 0 && delay > 0 && this.conditions.hasTrueTime
      const time = hasAt && { at: now + delay, delay: undefined }
      const job = this.reference.add(planned, onDuplicate === "replace" && !time ? 0 : now + delay)
      const { outcome } = yield* this.queues[0]!.submit(planned.n, { ...options, ...time, onDuplicate })
      const after = yield* this.note(outcome)
      if (outcome === "kept") job.droppedAt = Number.NEGATIVE_INFINITY
      else if (outcome !== "next") for (const other of before) other.droppedAt ??= after
    })
  }

  /** Gives a job another priority. A job whose time binds no other may also get a later time. */
  private change(job: Entry) {
    return Effect.gen({ self: this }, function* () {
      const isFree = job.group === undefined && job.hasDeadline !== true && !job.isDelayed
      const change = { priority: this.random.below(2), delay: isFree ? 60 : undefined }
      const now = yield* this.note(`change ${job.id} ${JSON.stringify(change)}`)
      if ((yield* this.queues[job.queue]!.change(job.id, change)) && isFree) job.notBefore = now + 60
    })
  }

  private stop(job: Entry, how: "cancel" | "remove") {
    return Effect.gen({ self: this }, function* () {
      job.mayBeStopped = true
      const [jobs, isByValue] = [this.queues[job.queue]!, this.random.chance(0.3)]
      yield* this.note(`${how} ${job.id}${isByValue ? " by its value" : ""}`)
      const stop = isByValue ? Effect.map(jobs[`${how}All`]({ where: (n) => n === job.n }), Boolean) : jobs[how](job.id)
      if (yield* stop) job.stoppedAt ??= yield* this.note("stopped")
    })
  }

  private cancelFlow(root: Entry) {
    return Effect.gen({ self: this }, function* () {
      const flow = new Set([root])
      for (const job of flow) for (const child of job.children) flow.add(child)
      for (const job of flow) job.mayBeStopped = true
      yield* this.note(`cancel the flow of ${root.id}`)
      yield* this.queues[root.queue]!.cancelAll({ flow: root.id })
      for (const job of flow) {
        const stored = Option.getOrUndefined(yield* this.queues[job.queue]!.get(job.id))
        if (stored?.state === "cancelled" || stored?.isCancelling) job.stoppedAt ??= yield* this.note("stopped")
        else if (job === root) this.reference.require(isDone(stored ?? { state: "used" }), job, "outlasted its flow")
      }
    })
  }

  /** Retries a job that has failed permanently. It will do so again. */
  private retry(job: Entry) {
    const jobs = this.queues[job.queue]!
    const retry = Effect.gen({ self: this }, function* () {
      if (Option.getOrUndefined(yield* jobs.get(job.id))?.state !== "dead" || job.failures < 2) return
      Object.assign(job, { wasRetried: true, notBefore: 0, startBy: undefined })
      yield* this.note(`retry ${job.id}`)
      if (job.n % 2 === 0) yield* jobs.retry(job.id)
      else yield* jobs.retryAll({ state: "dead", where: (n) => n === job.n })
    })
    return job.script === "fails" ? retry : Effect.void
  }

  private togglePause(queue: number) {
    return Effect.gen({ self: this }, function* () {
      const { pausedAt } = this.reference
      const isPaused = pausedAt[queue] !== undefined
      pausedAt[queue] = undefined
      yield* this.note(`${isPaused ? "resume" : "pause"} q${queue}`)
      yield* this.queues[queue]![isPaused ? "resume" : "pause"]
      if (!isPaused) pausedAt[queue] = yield* trueMillis
    })
  }

  /** Pauses or holds the group of a job, or resumes it. */
  private toggleGroup({ group = "a", queue }: Pick<Entry, "group" | "queue">) {
    return Effect.gen({ self: this }, function* () {
      const [name, controls] = [`${queue} ${group}`, this.queues[queue]!.group(group)]
      const { closed } = this.reference
      if (closed.delete(name)) return yield* Effect.andThen(this.note(`resume ${name}`), controls.resume)
      const millis = this.random.pick([100, 300, Infinity])
      const until = (yield* this.note(`hold ${name} for ${millis}`)) + millis
      yield* millis === Infinity ? controls.pause : controls.hold(millis)
      closed.set(name, { from: yield* this.note("held"), until })
    })
  }

  // Workers ------------------------------------------------------------------------------------------------------------

  private startWorker() {
    return Effect.gen({ self: this }, function* () {
      const process = yield* this.open()
      const runs = new Set<() => void>()
      const options = { concurrency: this.random.between(1, 3), grace: this.random.pick([0, 10]) }
      const handle = (n: number, run: DJobs.Run<number>) => this.handle({ process, runs }, n, run)
      const work = this.queues.map((jobs) =>
        this.hasBatches
          ? jobs.batchWorker(
              (batch) =>
                Effect.forEach(batch, ({ run, value }) => Effect.exit(handle(value, run)), {
                  concurrency: "unbounded"
                }),
              { ...options, size: 3, wait: this.random.pick([0, 5]) }
            )
          : jobs.worker(handle, options)
      )
      const fiber = yield* Effect.forkScoped(process.run(Effect.all(work, { concurrency: 2 })))
      this.workers.push({ process, fiber, runs })
      yield* Effect.forkScoped(process.run(this.watchLease(process)))
    })
  }

  /** A process that lives keeps its lease, whatever the clocks say, and although the store is slow. */
  private watchLease({ state }: Process) {
    return Effect.flatMap(Sessions.current(Store), (session) =>
      Effect.callback<void>(() => {
        const lost = () => void (state.isKilled || this.reference.faults.push("a live process has lost its lease"))
        return Effect.sync(session.whenLost(lost))
      })
    )
  }

  private replaceWorker(isKill: boolean) {
    return Effect.gen({ self: this }, function* () {
      const { fiber, process, runs } = this.workers.splice(this.random.below(this.workers.length), 1)[0]!
      yield* this.note(isKill ? "kill a worker" : "interrupt a worker")
      if (isKill) {
        this.kills++
        process.state.isKilled = true
        for (const end of runs) end()
      } else yield* Effect.forkScoped(Fiber.interrupt(fiber))
      yield* this.startWorker()
    })
  }

  private handle({ process, runs }: Omit<Worker, "fiber">, n: number, run: DJobs.Run<number>) {
    const job = this.reference.jobs[n]!
    const end = () => void (runs.delete(end) && job.running--)
    const unlessKilled = Effect.suspend(() => (process.state.isKilled ? Effect.never : Effect.void))
    return Effect.gen({ self: this }, function* () {
      yield* unlessKilled
      const startMillis = yield* this.note(`start ${job.id} (${n})`)
      this.reference.start(job, startMillis)
      runs.add(end)
      if (n % 3 === 1 && job.script !== "hangs")
        this.reference.require(yield* advance(n, run), job, "did not go on from its checkpoint")
      const script = job.starts === 1 || job.script === "fails" ? job.script : "succeeds"
      yield* Effect.sleep(script === "hangs" ? 60_000 : this.random.pick([0, 3, 10, 30]))
      yield* unlessKilled
      if (script === "postpones") return yield* Effect.as(this.postpone(job, run), -1)
      if (script !== "succeeds")
        return yield* Effect.suspend(() => {
          job.failures++
          return Effect.fail("no")
        })
      const children = yield* Effect.forEach(job.children.length > 0 ? this.queues : [], (jobs) => jobs.childrenOf(run))
      for (const { id, result, state } of children.flat())
        this.reference.require(
          state === "completed" ? `j${Option.getOrThrow(result)}` === id : state !== "pending",
          job,
          `got no result of ${id}`
        )
      job.hasSucceeded = true
      // The others are completed by their worker, together with its next take.
      if (n % 2 === 0)
        yield* Effect.onInterrupt(record(n, run), () => noteTimeout(job, startMillis + this.timeoutMillis))
      return n
    }).pipe(Effect.onExit(() => Effect.map(this.note(`end ${job.id}`), end)))
  }

  private postpone(job: Entry, run: DJobs.Run<number>) {
    return Effect.gen(function* () {
      const now = yield* trueMillis
      yield* run.postpone(backoffMillis)
      job.notBefore = now + backoffMillis
    })
  }

  // The end ------------------------------------------------------------------------------------------------------------

  /** Lets the workers do all that they can. */
  private finish() {
    const counts = Tx.transact(Effect.forEach(this.queues, (jobs) => jobs.counts))
    return Effect.gen({ self: this }, function* () {
      for (const queue of this.queues.keys())
        if (this.reference.pausedAt[queue] !== undefined) yield* this.togglePause(queue)
      // A paused group shows that it starts nothing while the others finish. A hold ends by itself.
      const isPaused = ({ group, queue }: Entry) =>
        this.reference.closed.get(`${queue} ${group ?? "a"}`)?.until === Infinity
      if (this.reference.jobs.some(isPaused)) yield* Effect.sleep(100)
      for (const job of this.reference.jobs) if (isPaused(job)) yield* this.toggleGroup(job)
      for (let millis = 50; millis < 60_000 + 200 * this.conditions.slackMillis; millis *= 1.5) {
        yield* Effect.sleep(millis)
        if ((yield* counts).every(({ active, delayed, waiting }) => active + delayed + waiting === 0)) return
      }
      this.reference.faults.push(`the jobs never end: ${JSON.stringify(yield* counts)}`)
    })
  }

  private checkEnds() {
    const { reference } = this
    const read = ({ id, queue }: Entry) => Effect.map(this.queues[queue]!.get(id), Option.getOrUndefined)
    const queues = this.queues
    const check = Effect.fnUntraced(function* (job: Entry) {
      const stored = yield* read(job)
      const seen = (yield* Effect.forEach(queues, (jobs) =>
        jobs.childrenOf({ queue: `q${job.queue}`, id: job.id })
      )).flat()
      reference.checkEnd(job, stored?.state, job.n % 2 === 0 ? yield* timesRecorded(job.n) : undefined, seen)
      for (const child of stored === undefined ? [] : job.children)
        reference.checkChild(job, child, seen.find(({ id }) => id === child.id)!.state, (yield* read(child))?.state)
    })
    const newest = reference.jobs.findLast(({ droppedAt, sharesId }) => sharesId && droppedAt === undefined)
    const jobs = reference.jobs.filter((job) => !job.sharesId || job === newest)
    return Effect.andThen(Effect.forEach(jobs, check, { concurrency: "unbounded" }), this.checkGroupCounts())
  }

  /** Only parents are left unfinished. The counts of each group must agree with the list of these. */
  private checkGroupCounts() {
    const [queues, { reference }] = [this.queues, this]
    const groups = Map.groupBy(this.reference.jobs, ({ group, queue }) => `${queue} ${group}`).values()
    const check = Effect.fnUntraced(function* (job: Entry) {
      const jobs = queues[job.queue]!
      const blocked = (yield* jobs.list("blocked")).filter(({ group }) => group?.key === job.group).length
      const counts = JSON.stringify(yield* jobs.group(job.group!).counts)
      const isRight = counts === JSON.stringify({ waiting: 0, delayed: 0, blocked, active: 0 })
      reference.require(isRight, job, `is in a group with the counts ${counts}`)
    })
    const firsts = Array.from(groups, ([job]) => job!).filter(({ group }) => group !== undefined)
    return Effect.forEach(firsts, check)
  }
}
