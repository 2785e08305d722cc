/**
 * The swarm's model (see `Kind.ts`) of a job queue without workers: jobs are added, replaced, delayed, cancelled and
 * removed. `consumers.ts` runs jobs.
 */
import { Effect, Option } from "effect"
import { DJobs } from "@weft/domain"
import { type Argument, dayMillis, type Dice, oneOf, plain, several, value } from "./arguments.ts"
import { kind, type Model, rowsFor } from "./Kind.ts"
import { toPlain, type Value } from "./schemas.ts"

interface Job {
  value: string
  readonly group: string | undefined
  /** A job that is due is waiting, or blocked by its group. */
  state: "due" | "delayed" | "cancelled"
}

interface Queue {
  /** A job with a generated id is kept under its value. */
  readonly jobs: Record<string, Job>
  isPaused: boolean
}

interface NewJob<V = string> {
  readonly value: V
  readonly id?: string
  readonly group?: string
  readonly delay?: number
  readonly onDuplicate?: "keep" | "replace" | "debounce"
}

type Jobs = DJobs.DJobs<Value>

const { read, write } = rowsFor<Jobs, Queue>()

/** An id begins with the name of its job's group, if the job has a group. Several groups keep their queues short. */
const group = oneOf("a", "b", "c")
const drawGroup = (dice: Dice) => (dice.chance(0.2) ? "" : group.draw(dice))
const drawId = (dice: Dice, group: string) => group + dice.pick([1, 1, 1, 2])
const id = plain((dice) => drawId(dice, drawGroup(dice)))
const state = oneOf("due", "delayed", "cancelled")
const statesOf = (state: Job["state"]): Array<DJobs.State> => (state === "due" ? ["waiting", "blocked"] : [state])

const drawJob = (dice: Dice, group: string): NewJob => {
  const job = { value: value.draw(dice), ...(group !== "" && { group }) }
  if (dice.chance(0.5)) return job
  const onDuplicate = dice.pick(["keep", "replace", "debounce", "debounce"] as const)
  const delay = dice.chance(onDuplicate === "debounce" ? 0.6 : 0.1) ? dayMillis : 0
  return { ...job, id: drawId(dice, group), onDuplicate, delay }
}

const newJob: Argument<NewJob, NewJob<Value>> = {
  draw: (dice) => drawJob(dice, drawGroup(dice)),
  pass: (job, schemas) => ({ ...job, value: value.pass(job.value, schemas) })
}

/** The jobs of a batch share their group, so that they affect each other. Half of these groups are new. */
const batch: Argument<Array<NewJob>, Array<NewJob<Value>>> = {
  ...several(newJob),
  draw: (dice) => {
    const group = dice.chance(0.5) ? drawGroup(dice) : `${dice.fresh()}.`
    const first = { ...drawJob(dice, group), id: drawId(dice, group) }
    return [first, ...dice.times(1, 5, () => drawJob(dice, group))]
  }
}

const submit = (
  { data: { jobs } }: Model<Queue>,
  { delay = 0, group, value, id = value, onDuplicate = "keep" }: NewJob
) => {
  const old = jobs[id]
  const state = delay > 0 ? "delayed" : "due"
  if (old === undefined || old.state === "cancelled") {
    jobs[id] = { value, group, state }
    return "added"
  }
  if (onDuplicate === "keep") return "kept"
  old.value = value
  if (onDuplicate === "replace") return "replaced"
  old.state = state
  return "debounced"
}

const idsIn = ({ data: { jobs } }: Model<Queue>, state: Job["state"]) =>
  Object.keys(jobs).filter((id) => jobs[id]!.state === state)

const move = ({ data: { jobs } }: Model<Queue>, id: string, from: ReadonlyArray<Job["state"]>, to: Job["state"]) => {
  const job = jobs[id]
  if (job === undefined || !from.includes(job.state)) return false
  job.state = to
  return true
}

const cancel = (model: Model<Queue>, id: string) => move(model, id, ["due", "delayed"], "cancelled")
const retry = (model: Model<Queue>, id: string) => move(model, id, ["delayed", "cancelled"], "due")
const remove = ({ data: { jobs } }: Model<Queue>, id: string) => id in jobs && delete jobs[id]

/** Of the jobs of a group that are due, only one is not blocked. */
const countsOf = (jobs: ReadonlyArray<Job>) => {
  const due = jobs.filter(({ state }) => state === "due")
  const groups = due.flatMap(({ group }) => group ?? [])
  const blocked = groups.length - new Set(groups).size
  return { waiting: due.length - blocked, blocked, delayed: jobs.filter(({ state }) => state === "delayed").length }
}

const pendingCounts = ({ blocked, delayed, waiting }: ReturnType<typeof countsOf>) => ({ waiting, blocked, delayed })

/** Sorts the values, because the order of jobs depends on when each call has read the clock. */
export const listValues = (h: Jobs, state: ReadonlyArray<DJobs.State>) =>
  Effect.map(h.list({ state }, { limit: 1_000 }), (jobs) => jobs.map(({ value }) => toPlain(value)).sort())

// Outside a transaction, a search through several states takes several transactions, because its length has no bound.
const runsOnly = "inTransaction"

export const jobs = kind<Jobs, Queue>({
  declare: ({ name, use, values }) => use(DJobs.make(name, { ...values, keepCancelled: dayMillis })),
  empty: { jobs: {}, isPaused: false },
  staples: ["DJobs.addMany"],
  rows: {
    contents: read(
      [],
      (h) => listValues(h, ["waiting", "blocked", "delayed", "cancelled"]),
      ({ data }) =>
        Object.values(data.jobs)
          .map(({ value }) => value)
          .sort(),
      { runsOnly }
    ),
    "DJobs.list": read(
      [state],
      (h, state) => listValues(h, statesOf(state)),
      (m, state) =>
        idsIn(m, state)
          .map((id) => m.data.jobs[id]!.value)
          .sort(),
      { runsOnly }
    ),
    "DJobs.get": read(
      [id],
      (h, id) =>
        Effect.map(
          h.get(id),
          Option.map(({ state, value }) => [value, statesOf("due").includes(state) ? "due" : state])
        ),
      ({ data: { jobs } }, id) => jobs[id] && [jobs[id].value, jobs[id].state]
    ),
    "DJobs.counts": read(
      [],
      (h) => Effect.map(h.counts, pendingCounts),
      ({ data }) => countsOf(Object.values(data.jobs))
    ),
    "JobGroup.counts": read(
      [group],
      (h, group) => Effect.map(h.group(group).counts, pendingCounts),
      ({ data }, group) => countsOf(Object.values(data.jobs).filter((job) => job.group === group))
    ),
    "DJobs.add": write(
      [newJob],
      (h, { value, ...options }) => Effect.asVoid(h.add(value, options)),
      (m, job) => void submit(m, job)
    ),
    "DJobs.submit": write(
      [newJob],
      (h, { value, ...options }) => Effect.map(h.submit(value, options), ({ outcome }) => outcome),
      submit
    ),
    "DJobs.addMany": write(
      [batch],
      (h, jobs) => Effect.map(h.addMany(jobs), (added) => added.map(({ outcome }) => outcome)),
      (m, jobs) => jobs.map((job) => submit(m, job))
    ),
    "DJobs.change": write(
      [id, oneOf(0, dayMillis)],
      (h, id, delay) => h.change(id, { delay }),
      (m, id, delay) => move(m, id, ["due", "delayed"], delay > 0 ? "delayed" : "due")
    ),
    "DJobs.cancel": write([id], (h, id) => h.cancel(id), cancel),
    "DJobs.retry": write([id], (h, id) => h.retry(id), retry),
    "DJobs.remove": write([id], (h, id) => h.remove(id), remove),
    "BulkActions.cancelAll": write(
      [oneOf("due", "delayed")],
      (h, state) => h.cancelAll({ state: statesOf(state) }),
      (m, state) => idsIn(m, state).filter((id) => cancel(m, id)).length,
      { runsOnly }
    ),
    "BulkActions.retryAll": write(
      [oneOf("delayed", "cancelled")],
      (h, state) => h.retryAll(state),
      (m, state) => idsIn(m, state).filter((id) => retry(m, id)).length,
      { runsOnly }
    ),
    "BulkActions.removeAll": write(
      [state],
      (h, state) => h.removeAll({ state: statesOf(state) }),
      (m, state) => idsIn(m, state).filter((id) => remove(m, id)).length,
      { runsOnly }
    ),
    "QueueControls.pause": write(
      [],
      (h) => h.pause,
      ({ data }) => void (data.isPaused = true)
    ),
    "QueueControls.resume": write(
      [],
      (h) => h.resume,
      ({ data }) => void (data.isPaused = false)
    ),
    "QueueControls.controls": read(
      [],
      (h) => Effect.map(h.controls, ({ isPaused }) => isPaused),
      ({ data }) => data.isPaused
    )
  }
})
