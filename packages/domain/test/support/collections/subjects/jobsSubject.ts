/**
 * Tests `DJobs`, a job queue in a store. Random operations run on it and on a model of plain objects, and must give the
 * same results. If several jobs became ready in the same millisecond, the model accepts any of them as the next one.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import * as DJobs from "../../../../src/work/jobs/DJobs.ts"
import type { Store } from "../../../../src/stm/store/Store.ts"
import type * as Prng from "../../../../testing/Prng.ts"
import type { Step, Subject } from "./Subject.ts"
import { ofKind } from "../../schemas/schemaKinds.ts"

interface Entry {
  readonly id: string
  readonly value: number
  readonly priority: number
  state: DJobs.State
  readyMillis: number
  failures: number
  failure: string | undefined
  result: number | undefined
  readonly uniqueUntil: number
}
interface Model {
  jobs: ReadonlyArray<Entry>
}
type Jobs = DJobs.DJobs<number, number, Store>

const ids = ["a", "b", "c", "d", "e", "f"]
/** Backoffs after failures, in milliseconds. Then the job is dead. */
const pauses = [5, 10]
const states = ["waiting", "delayed", "blocked", "active", "completed", "dead", "cancelled"] as const

const findJob = (m: Model, id: string): Entry | undefined => m.jobs.find((job) => job.id === id)

const replaceJob = (m: Model, job: Entry): void => {
  m.jobs = [...m.jobs.filter(({ id }) => id !== job.id), job]
}

/** The fields of a job that can be compared. Its times depend on the process. */
const comparableJob = (job: DJobs.Job<number, number>) => ({
  id: job.id,
  state: job.state,
  value: Option.getOrThrow(job.value),
  priority: job.priority,
  attempts: job.attempts,
  failure: job.failure,
  progress: job.progress,
  result: Option.getOrUndefined(job.result)
})
/** The same fields of a job in the model. */
const expectedJob = ({ failure, failures, id, priority, result, state, value }: Entry) => ({
  id,
  state,
  value,
  priority,
  attempts: failures + (state === "completed" ? 1 : 0),
  failure,
  progress: undefined,
  result
})

const byId = (a: { readonly id: string }, b: { readonly id: string }): number => (a.id < b.id ? -1 : 1)

const addStep = (jobs: Jobs, random: Prng.Prng): Step<Model> => {
  const id = random.pick(ids)
  const value = random.below(1_000)
  const priority = random.below(3)
  const delay = random.chance(0.3) ? random.between(-1, 30) : undefined
  const uniqueFor = random.chance(0.2) ? random.pick([10, 50, Infinity]) : undefined
  return {
    text: `add(${value}, ${id}, priority ${priority}, delay ${delay}, uniqueFor ${uniqueFor})`,
    effect: jobs.add(value, { id, priority, delay, uniqueFor }),
    model: (m, now) => {
      const before = findJob(m, id)
      const isDone = before !== undefined && ["completed", "dead", "cancelled"].includes(before.state)
      if (before !== undefined && !(isDone && before.uniqueUntil <= now)) return id
      const isDelayed = delay !== undefined && delay > 0
      const readyMillis = now + (isDelayed ? delay : 0)
      const uniqueUntil = uniqueFor === undefined ? 0 : now + uniqueFor
      const state = isDelayed ? "delayed" : "waiting"
      replaceJob(m, {
        id,
        value,
        priority,
        state,
        readyMillis,
        failures: 0,
        failure: undefined,
        result: undefined,
        uniqueUntil
      })
      return id
    }
  }
}

const singleJobStep = (jobs: Jobs, random: Prng.Prng): Step<Model> => {
  const id = random.pick(ids)
  const state = random.pick(states)
  switch (random.below(5)) {
    case 0:
      return {
        text: `get(${id})`,
        effect: Effect.map(jobs.get(id), (found) => Option.getOrUndefined(Option.map(found, comparableJob))),
        model: (m) => {
          const job = findJob(m, id)
          return job === undefined ? undefined : expectedJob(job)
        }
      }
    case 1:
      return {
        text: `list(${state}) in pages of 2`,
        effect: Effect.gen(function* () {
          const all: Array<DJobs.Job<number, number>> = []
          for (;;) {
            const page = yield* jobs.list(state, { after: all[all.length - 1], limit: 2 })
            all.push(...page)
            if (page.length < 2) return all.map(comparableJob).sort(byId)
          }
        }),
        model: (m) =>
          m.jobs
            .filter((job) => job.state === state)
            .map(expectedJob)
            .sort(byId)
      }
    case 2:
      return {
        text: `remove(${id})`,
        effect: jobs.remove(id),
        model: (m) => {
          const job = findJob(m, id)
          m.jobs = m.jobs.filter((other) => other !== job)
          return job !== undefined
        }
      }
    case 3:
      return {
        text: `cancel(${id})`,
        effect: jobs.cancel(id),
        model: (m) => {
          const job = findJob(m, id)
          if (job === undefined || !["waiting", "delayed"].includes(job.state)) return false
          replaceJob(m, { ...job, state: "cancelled" })
          return true
        }
      }
    default:
      return {
        text: `retry(${id})`,
        effect: jobs.retry(id),
        model: (m, now) => {
          const job = findJob(m, id)
          if (job === undefined || !["delayed", "completed", "dead", "cancelled"].includes(job.state)) return false
          replaceJob(m, {
            ...job,
            state: "waiting",
            readyMillis: now,
            failures: 0,
            failure: undefined,
            result: undefined
          })
          return true
        }
      }
  }
}

/** Runs one job. It succeeds, fails, or is completed by its handler. */
const runStep = (jobs: Jobs, random: Prng.Prng): Step<Model> => {
  const outcome = random.pick(["succeeds", "fails", "completes"] as const)
  let startedId: string | undefined
  const handler = (value: number, run: DJobs.Run<number, Store>) =>
    Effect.gen(function* () {
      startedId = run.id
      if (outcome === "fails") return yield* Effect.fail("no")
      if (outcome === "completes") yield* run.complete(value + 1)
      return value + 1
    })
  return {
    text: `process, which ${outcome}`,
    effect: Effect.map(Effect.result(jobs.process(handler)), ({ _tag }) => [startedId, _tag]),
    model: (m, now) => {
      for (const job of m.jobs)
        if (job.state === "delayed" && job.readyMillis <= now) replaceJob(m, { ...job, state: "waiting" })
      const startOrder = ({ priority, readyMillis }: Entry) => priority * 1e15 + readyMillis
      const waiting = m.jobs.filter(({ state }) => state === "waiting")
      const next = Math.min(...waiting.map(startOrder))
      const job = waiting.find((other) => other.id === startedId && startOrder(other) === next)
      if (job === undefined) return waiting.filter((other) => startOrder(other) === next).map(({ id }) => id)
      if (outcome !== "fails") {
        replaceJob(m, { ...job, state: "completed", result: job.value + 1 })
        return [job.id, "Success"]
      }
      const pause = pauses[job.failures]
      const failed = { ...job, failures: job.failures + 1, failure: "no" }
      replaceJob(
        m,
        pause === undefined ? { ...failed, state: "dead" } : { ...failed, state: "delayed", readyMillis: now + pause }
      )
      return [job.id, "Failure"]
    }
  }
}

export const jobsSubject: Subject<Jobs, Model> = {
  name: "DJobs",
  make: () =>
    DJobs.make("jobs", {
      value: ofKind(Schema.Number),
      result: Schema.Number,
      retry: Schedule.exponential(pauses[0]!).pipe(Schedule.upTo({ times: pauses.length }))
    }),
  model: () => ({ jobs: [] }),
  step: (jobs, _, random) => (random.chance(0.5) ? addStep(jobs, random) : singleJobStep(jobs, random)),
  stepOutsideTransaction: (jobs, model, random, now) =>
    model.jobs.some(({ readyMillis, state }) => state === "waiting" || (state === "delayed" && readyMillis <= now))
      ? runStep(jobs, random)
      : addStep(jobs, random),
  readEverything: (jobs) => ({
    text: "counts",
    effect: jobs.counts,
    model: (m, now) => {
      const counted = m.jobs.map(({ readyMillis, state }) =>
        state === "delayed" && readyMillis <= now ? "waiting" : state
      )
      return Object.fromEntries(states.map((s) => [s, counted.filter((state) => state === s).length]))
    }
  })
}
