/**
 * One random history: workers drain a backlog, and a fault hits one whenever it has held work for a while. All work must
 * run, and only a kill may repeat it or cost it an attempt.
 */
import { Effect, Exit, Option } from "effect"
import { Prng } from "@weft/domain/testing/Prng"
import { until } from "@weft/domain/test/until"
import type { Step } from "../../outages/table.ts"
import { deadLetters } from "../rows.ts"
import type { Column } from "../Site.ts"
import { Backlog, range, type Start } from "./Backlog.ts"
import { lostReply, retryDelayed } from "./rows.ts"

export type Fault =
  | "kill"
  | "stop"
  | "lost reply"
  | "slow handler"
  | "blocked"
  | "cut"
  | "cancel"
  | "own cancel"
  | "pause"

export const faultsOf = ({ kind, side }: Column): ReadonlyArray<Fault> => [
  ...(["kill", "stop", "lost reply", "slow handler", "blocked"] as const),
  ...(side === "remote" ? (["cut"] as const) : []),
  ...(kind === "jobs" ? (["cancel", "own cancel", "pause"] as const) : [])
]

/** Each history has the faults in a random order. Returns those that have hit held work, and the broken promises. */
export const playHistory = (column: Column, seed: number) =>
  new Backlog(column, {}, seed).play(function* (backlog) {
    const { site } = backlog
    const prng = new Prng(seed)
    // Workers that compete for tuples don't prefetch.
    const [workers, concurrency] = [prng.pick([1, 1, column.kind === "tuples" ? 1 : 2]), prng.pick([1, 1, 3])]
    const faults = faultsOf(column)
      .map((fault) => ({ fault, rank: prng.unit() }))
      .toSorted((a, b) => a.rank - b.rank)
    const reached: Array<Fault> = []
    const broken: Array<string> = []
    const cancelled = new Set<number>()
    /** The starts of the worker that was killed. */
    let ofKilled: ReadonlyArray<Start> = []
    let isCalm = true

    // Such work ends a prefetch. The backlog grows until all faults have happened.
    const unfit = column.kind === "jobs" ? { startWithin: "1 day" } : { timeToLive: "1 day" }
    const grow = () => backlog.put(100, () => (prng.chance(0.002) ? unfit : undefined))
    const background: Array<Step> = []
    const later = (step: Step) =>
      Effect.sync(() => {
        isCalm = false
        const run = Effect.ensuring(
          Effect.delay(step, 6 * prng.unit()),
          Effect.sync(() => (isCalm = true))
        )
        background.push(run)
      })

    const startWorker = () => {
      const own: Array<Start> = []
      let [running, prompt] = [0, 0]
      const replace = Effect.sync(startWorker)
      const hit = (fault: Fault, n: number, work: any): Step => {
        const cancel = (jobs: any, victim = n + 1 + prng.below(12)) =>
          Effect.map(jobs.cancel(`${victim}`), (was) => {
            if (!was) return
            cancelled.add(victim)
            if (fault === "own cancel" && concurrency === 1) banned.add(victim)
          })
        switch (fault) {
          case "kill":
            ofKilled = own
            return later(
              Effect.andThen(
                Effect.sync(() => worker.host.pause()),
                replace
              )
            )
          case "stop":
            return later(Effect.andThen(worker.stop, replace))
          case "lost reply":
            return later(backlog.afterNextCommit(lostReply))
          case "cut":
            return later(Effect.sync(() => site.network.cut(worker.host)))
          case "slow handler":
            return Effect.sleep(prng.between(10, 40))
          case "blocked":
            return backlog.block(prng.between(10, 40))
          case "pause":
            return later(site.run(Effect.andThen(site.work.pause, Effect.delay(site.work.resume, prng.below(30)))))
          case "cancel":
            return later(site.run(cancel(site.work)))
          case "own cancel":
            return cancel(work)
        }
      }
      const banned = new Set<number>()
      const worker: ReturnType<Backlog["work"]> = backlog.work(
        (n, work) => {
          const start = backlog.starts.at(-1)!
          own.push(start)
          if (banned.has(n)) broken.push(`${n} has started after its own process had cancelled it`)
          if (++running > concurrency) broken.push(`${running} handlers have run at once`)
          prompt = start.isPrompt ? prompt + 1 : 0
          // Without prefetching, no more than a round of all handlers would start without a round trip.
          const isDue = isCalm && faults.length > 0 && prompt > concurrency && backlog.held >= 12
          if (isDue) reached.push(faults.pop()!.fault)
          if (isDue) prompt = -prng.below(10)
          const body = isDue ? hit(reached.at(-1)!, n, work) : Effect.sleep(0.3 * prng.unit())
          return Effect.ensuring(
            body,
            Effect.sync(() => running--)
          )
        },
        { concurrency }
      )
    }

    yield* grow()
    for (let i = 0; i < workers; i++) startWorker()
    while ((faults.length > 0 || !isCalm) && backlog.total < 20_000 && site.seconds < 200) {
      for (const step of background.splice(0)) yield* Effect.forkChild(step as Effect.Effect<unknown, unknown>)
      if (backlog.waiting < 100) yield* grow()
      yield* Effect.sleep(1)
    }

    // The lease of the killed worker ends. What it was running backs off.
    const hasRun = (start: Start) => start.exit !== undefined && Exit.isSuccess(start.exit)
    const missing = () => {
      const ran = new Set(backlog.starts.filter(hasRun).map(({ n }) => n))
      return range(0, backlog.total).filter((n) => !ran.has(n) && !cancelled.has(n))
    }
    yield* Effect.sleep("25 seconds")
    yield* site.run(retryDelayed(backlog))
    yield* until(() => missing().length === 0 || site.seconds > 260, { pause: Effect.sleep("5 seconds") })
    yield* backlog.settle()

    if (missing().length > 0) broken.push(`${missing().slice(0, 10)} have never run`)
    const killed = new Set(ofKilled)
    for (const [n, starts] of Map.groupBy(backlog.starts, (start) => start.n)) {
      const [first, second] = starts as [Start, Start?]
      const isRepeatable = killed.has(first) && second?.number === 2 && starts.length === 2
      if (second !== undefined && !isRepeatable) broken.push(`${n} has run as ${starts.map(({ number }) => number)}`)
      if (first.number > 2) broken.push(`${n} has first run as ${first.number}`)
    }
    const killMillis = ofKilled.at(-1)?.millis ?? Infinity
    const beforeKill = backlog.starts.filter(({ millis }) => millis <= killMillis)
    if (beforeKill.some(({ number }) => number > 1)) broken.push("work has lost an attempt without a kill")
    if (workers * concurrency === 1) {
      const firsts = backlog.starts.filter(({ number }) => number === 1)
      // What the killed worker had reserved returns later, and as a first attempt.
      const swap = firsts.find(({ millis, n }, i) => i > 0 && n < firsts[i - 1]!.n && millis < killMillis + 5_000)
      if (swap !== undefined) broken.push(`${swap.n} has started out of order`)
    }
    if ((yield* deadLetters(site)).length > 0) broken.push("work is dead")
    if (column.kind === "jobs") {
      const { active } = yield* backlog.atOnce(site.work.counts)
      if (active > 0) broken.push(`${active} jobs stay active`)
      for (const n of cancelled) {
        const job: Option.Option<{ state: string }> = yield* backlog.atOnce(site.work.get(`${n}`))
        if (Option.getOrUndefined(job)?.state !== "cancelled") broken.push(`${n} has outlived its cancel`)
      }
    }
    return { reached, broken }
  })
