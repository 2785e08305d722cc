/** Work of every kind in every state, for the law that each count agrees with its list, and each problem with its link. */
import { Array, Deferred, Effect, Layer, Schema } from "effect"
import { Activity, DurableClock, Workflow } from "effect/workflow"
import { DJobs, DPriorityQueue, DQueue, DTopic, Tx } from "@weft/domain"
import * as Catalog from "@weft/domain/Catalog"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import * as Workflows from "@weft/domain/internal/Workflows"
import { StoreError, Unavailable } from "@weft/domain/StoreError"
import { giveUp } from "@weft/domain/test/collections/deadMessageLaws"
import { until } from "@weft/domain/test/until"
import { StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"
import type { Any } from "./problemsWorld.ts"

export interface WorkState {
  readonly name: string
  readonly view: "data" | "jobs" | "workflows"
  /** The collection, or the job queue of a workflow. */
  readonly collection: string
  /** What it holds, it holds until its scope ends. */
  readonly plant: Any
  /** The lengths of the lists that are not empty. */
  readonly counts: Readonly<Record<string, number>>
  /** The lists to which its problems lead after some minutes without a worker. */
  readonly leadsTo: ReadonlyArray<string>
}

type Case = readonly [plant: (name: string) => Any, counts: WorkState["counts"], ...leadsTo: ReadonlyArray<string>]

const statesOf = (view: WorkState["view"], kind: string, cases: Record<string, Case>): ReadonlyArray<WorkState> =>
  Object.entries(cases).map(([state, [plant, counts, ...leadsTo]]) => {
    const name = `${kind}, ${state}`
    const collection = view === "workflows" ? `${name}/runs/${name}` : name
    return { name, view, collection, plant: plant(name), counts, leadsTo }
  })

const value = Schema.Int
const [three, sixty] = [Array.range(1, 3), Array.range(1, 60)]
const no = () => Effect.fail("no")
const times = (count: number, step: Any) => Effect.replicateEffect(Effect.ignore(step), count)
const using =
  <C>(make: (name: string) => C, steps: (handle: C) => ReadonlyArray<Any>) =>
  (name: string): Any =>
    Effect.all(steps(make(name)))

/** Starts a handler that never ends, and waits until it runs. */
const hang = (process: (handler: () => Effect.Effect<never>) => Any): Any =>
  Effect.flatMap(Deferred.make<void>(), (begun) =>
    Effect.andThen(
      Effect.forkScoped(process(() => Effect.andThen(Deferred.succeed(begun, undefined), Effect.never))),
      Deferred.await(begun)
    )
  )

/** The third failure is followed by a backoff. */
const thenWait = (millis: number) => ({ redeliverAfter: (deliveries: number) => (deliveries < 3 ? 0 : millis) })
const day = 86_400_000
const noGrace = { grace: 0 }

interface Terms {
  readonly maxDeliveries?: number
  readonly redeliverAfter?: (deliveries: number) => number
}

const queueStates = (kind: string, make: (name: string, terms: Terms) => DQueue.DQueue<number>) => {
  const queue = (steps: (queue: DQueue.DQueue<number>) => ReadonlyArray<Any>, terms: Terms = {}) =>
    using((name) => make(name, terms), steps)
  return statesOf("data", kind, {
    waiting: [queue((q) => [q.offerAll(three)]), { waiting: 3 }, "waiting"],
    delayed: [queue((q) => [q.offerAll(three, { delay: day })]), { delayed: 3 }],
    due: [
      queue((q) => [q.offerAll(three, { delay: 1 }), q.offer(4, { delay: day })]),
      { waiting: 3, delayed: 1 },
      "waiting"
    ],
    expired: [
      queue((q) => [
        q.offer(1, { delay: day }),
        q.offerAll(three, { delay: 2 * day, timeToLive: 1 }),
        q.offerAll(three, { timeToLive: 1 })
      ]),
      { delayed: 1 }
    ],
    "more than a page": [
      queue((q) => [q.offerAll(sixty), q.offerAll(sixty, { delay: day })]),
      { waiting: 60, delayed: 60 },
      "waiting"
    ],
    "in a backoff": [queue((q) => [q.offer(1), times(3, q.process(no))], thenWait(day)), { delayed: 1 }, "delayed"],
    "after a backoff": [
      queue((q) => [q.offer(1), times(3, q.process(no))], thenWait(1)),
      { waiting: 1 },
      "waiting",
      "waiting"
    ],
    leased: [queue((q) => [q.offer(1), hang((handler) => q.process(handler, noGrace))]), { leased: 1 }],
    dead: [queue((q) => [q.offerAll(three), times(3, q.process(no))], { maxDeliveries: 1 }), { dead: 3 }, "dead"]
  })
}

const spaceOf = (terms: Terms) => (name: string) =>
  StoreTupleSpace.make(name, { tuple: Schema.Tuple([value]), ...terms })
const space = (steps: (space: ReturnType<ReturnType<typeof spaceOf>>) => ReadonlyArray<Any>, terms: Terms = {}) =>
  using(spaceOf(terms), steps)

const spaceStates = statesOf("data", "space", {
  available: [space((s) => three.map((n) => s.out([n]))), { available: 3 }],
  expired: [space((s) => [s.out([1]), s.out([2], { timeToLive: 1 })]), { available: 1 }],
  "in a backoff": [
    space((s) => [s.out([1]), times(3, s.process([any], no))], thenWait(day)),
    { delayed: 1 },
    "delayed"
  ],
  leased: [space((s) => [s.out([1]), hang((handler) => s.process([any], handler, noGrace))]), { leased: 1 }],
  dead: [space((s) => [s.out([1]), times(1, s.process([any], no))], { maxDeliveries: 1 }), { dead: 1 }, "dead"],
  awaited: [space((s) => [s.out([1]), s.take([1]), Effect.forkScoped(s.take([2]))]), { takers: 1 }]
})

const topic = (steps: (topic: DTopic.DTopic<number>) => ReadonlyArray<Any>, timeToLive?: number) =>
  using((name) => DTopic.make(name, { value, timeToLive }), steps)
const bury = (t: DTopic.DTopic<number>, name: string, count: number) =>
  Tx.transact(Effect.replicateEffect(giveUp(t, name), count))

const topicStates = statesOf("data", "topic", {
  published: [topic((t) => [t.publishAll(sixty)]), { messages: 60 }],
  expired: [topic((t) => [t.publishAll(three)], 1), {}],
  dead: [
    topic((t) => [
      t.subscribe("a"),
      t.subscribe("b"),
      t.publishAll(three),
      bury(t, "a", 3),
      bury(t, "b", 3),
      t.trim({ last: 0 })
    ]),
    { dead: 6 },
    "dead",
    "dead"
  ]
})

const jobsOf = (name: string) => DJobs.make(name, { value, keepCompleted: "1 day", keepCancelled: "1 day" })
const jobs = (steps: (jobs: ReturnType<typeof jobsOf>) => ReadonlyArray<Any>) => using(jobsOf, steps)

const jobStates = statesOf("jobs", "jobs", {
  waiting: [jobs((j) => [j.add(1)]), { waiting: 1 }, "waiting"],
  delayed: [jobs((j) => [j.add(1, { delay: day })]), { planned: 1 }],
  due: [jobs((j) => [j.add(1, { delay: 1_000 })]), { planned: 1 }, "planned"],
  "after a backoff": [jobs((j) => [j.add(1), times(1, j.process(no))]), { failing: 1 }, "failing"],
  active: [jobs((j) => [j.add(1), hang((handler) => j.process(handler))]), { active: 1 }],
  grouped: [jobs((j) => three.map((n) => j.add(n, { group: "a" }))), { waiting: 1, blocked: 2 }, "waiting"],
  "behind an active one": [
    jobs((j) => [j.add(1, { group: "a" }), j.add(2, { group: "a" }), hang((handler) => j.process(handler))]),
    { active: 1, blocked: 1 },
    "blocked"
  ],
  "in a paused group": [jobs((j) => [j.group("a").pause, j.add(1, { group: "a" })]), { blocked: 1 }, "blocked"],
  paused: [jobs((j) => [j.pause, j.add(1)]), { waiting: 1 }, "waiting"],
  "paused and empty": [jobs((j) => [j.add(1, { delay: day }), j.pause]), { planned: 1 }],
  dead: [jobs((j) => [j.add(1, { maxAttempts: 1 }), times(1, j.process(no))]), { dead: 1 }, "dead"],
  ended: [
    jobs((j) => [j.add(1), j.process(() => Effect.void), j.add(2, { id: "a" }), j.cancel("a")]),
    { completed: 1, cancelled: 1 }
  ]
})

/** Starts one execution for each body, each until it is in `state`. The workers stop then, unless they are running one. */
export const executions =
  (
    state: "ready" | "running" | "suspended" | "stalled" | "failed",
    ...bodies: ReadonlyArray<Effect.Effect<void, string, any>>
  ) =>
  (name: string): Any => {
    const workflow = Workflow.make(name, {
      payload: { n: value },
      idempotencyKey: ({ n }) => String(n),
      error: Schema.String
    }).annotate(Workflow.SuspendOnFailure, true)
    const engine = WeftWorkflow.layer({ name, grace: 0 })
    const layer: Layer.Layer<any, unknown, any> =
      state === "ready"
        ? engine
        : Layer.provideMerge(
            workflow.toLayer(({ n }) => bodies[n]!),
            engine
          )
    const summary = Effect.flatMap(Catalog.names, (names) =>
      Workflows.summaryOf(Workflows.among(names).find(({ tag }) => tag === name)!)
    )
    const plant = Effect.flatMap(Layer.build(layer), (context) =>
      Effect.forEach(bodies, (_, n) => workflow.execute({ n }, { discard: true })).pipe(
        Effect.andThen(until(summary, ({ counts }) => counts[state] === bodies.length, { pause: Effect.sleep(20) })),
        Effect.provideContext(context)
      )
    )
    return state === "running" ? plant : Effect.scoped(plant)
  }

export const step = (execute: Effect.Effect<void, string>) =>
  Activity.make({ name: "charge", error: Schema.String, execute })
const outage = Effect.die(new StoreError({ reason: new Unavailable({ message: "The ledger does not answer" }) }))

const workflowStates = statesOf("workflows", "workflow", {
  ready: [executions("ready", Effect.void), { ready: 1 }, "waiting"],
  running: [executions("running", step(Effect.never)), { running: 1 }],
  suspended: [executions("suspended", DurableClock.sleep({ name: "nap", duration: day })), { suspended: 1 }],
  stalled: [executions("stalled", step(outage)), { stalled: 1 }, "failing", "stalled"],
  failed: [executions("failed", step(no())), { failed: 1 }, "failed"]
})

export const workStates: ReadonlyArray<WorkState> = [
  ...queueStates("queue", (name, terms) => DQueue.make(name, { value, ...terms })),
  ...queueStates("bounded queue", (name, terms) => DQueue.make(name, { value, capacity: 200, ...terms })),
  ...queueStates("priority queue", (name, terms) => DPriorityQueue.make(name, { value, ...terms })),
  ...spaceStates,
  ...topicStates,
  ...jobStates,
  ...workflowStates
]
