/**
 * A differential test: random jobs and workflows run in a store that stays open, and in a tenant that closes when it is
 * idle. In the tenant, each handler must run as often, and at most a minute later.
 *
 * A tenant starts its work a moment later. So the programs avoid races that this delay could decide: requests come at
 * whole minutes, schedules tick in between, and a handler's duration depends only on its queue.
 */
import { type Context, Cron, Effect, Layer, Record, Schedule, Schema, type Scope } from "effect"
import { ClusterSchema } from "effect/cluster"
import { Activity, DurableClock, DurableDeferred, Workflow } from "effect/workflow"
import { afterAll, expect, it } from "vitest"
import { Backend } from "../../src/backend/Backend.ts"
import { DJobs, DSet, Sessions, Store, Tx } from "../../src/index.ts"
import * as WeftWorkflow from "../../src/work/workflows/WeftWorkflow.ts"
import { chooseSeed, Prng } from "../../testing/Prng.ts"
import { isFullScale } from "../../testing/scale.ts"
import { Situations } from "../support/Situations.ts"
import { type Fleet, seconds, simulate } from "./Fleet.ts"

const situations = new Situations(["slow", "processed", "limited", "scheduled", "dead", "sleep", "signal", "data"])
afterAll(() => situations.assertAllReached())

type Handler = Parameters<typeof situations.note>[0] | "failing"
type Note = (handler: Handler, detail?: string) => Effect.Effect<void>

const Wait = Schema.Literals(["sleep", "signal", "data"])
const workflowNamed = (name: string) =>
  Workflow.make(name, { payload: { id: Schema.Int, waits: Schema.Array(Wait) }, idempotencyKey: ({ id }) => `${id}` })
const workflows = [workflowNamed("Order"), workflowNamed("Refund")]
const engine = WeftWorkflow.layer()
const approval = DurableDeferred.make("approval")
const paid = DSet.make("paid", { value: Schema.Int })

const applicationOf = (prng: Prng, note: Note) => {
  const value = Schema.Int
  const retry = Schedule.max([Schedule.spaced("100 seconds"), Schedule.recurs(1)])
  const queues = {
    slow: DJobs.make("slow", { value, maxActive: prng.pick([undefined, 1]) }),
    processed: DJobs.make("processed", { value }),
    limited: DJobs.make("limited", { value, rateLimit: { max: prng.between(1, 2), per: "310 seconds" } }),
    scheduled: DJobs.make("scheduled", { value }),
    failing: DJobs.make("failing", { value, retry, onDead: () => note("dead") })
  }
  const paying = (handler: Handler, millis: number) => (id: number) =>
    Effect.all([note(handler), Effect.sleep(millis), paid.add(id)])
  const workers = [
    queues.slow.worker(paying("slow", prng.pick([990, 25_000, 145_000])), { concurrency: prng.between(1, 2) }),
    Effect.forever(queues.processed.process(paying("processed", 25_000))),
    queues.limited.worker(() => note("limited")),
    queues.scheduled.worker(() => note("scheduled")),
    queues.failing.worker(() => Effect.andThen(note("failing"), Effect.fail("no")))
  ]
  const duration = prng.pick([3_000, 40_000, 400_000])
  const stepMillis = prng.pick([12_000, 100_000])
  const body = Effect.fnUntraced(function* ({ id, waits }: { id: number; waits: ReadonlyArray<typeof Wait.Type> }) {
    const execute = Effect.orDie(Tx.transact(Effect.flatMap(paid.has(id), Tx.check)))
    for (const [i, wait] of waits.entries()) {
      const name = `${wait} ${i}`
      if (wait === "sleep") yield* DurableClock.sleep({ name, duration })
      else if (wait === "signal") yield* DurableDeferred.await(approval)
      else yield* Activity.make({ name, execute }).annotate(ClusterSchema.WithTransaction, true)
      const rest = DurableClock.sleep({ name: `in ${name}`, duration: stepMillis })
      yield* Activity.make({ name: `after ${name}`, execute: Effect.andThen(note(wait, `${i} of ${id}`), rest) })
    }
  })
  const running = Layer.effectDiscard(Effect.forkScoped(Effect.all(workers, { concurrency: "unbounded" })))
  const layer = Layer.mergeAll(running, ...workflows.map((workflow) => workflow.toLayer(body)))
  return { queues, layer: Layer.provideMerge(layer, engine) }
}

interface Request {
  readonly minute: number
  readonly call: Effect.Effect<unknown, unknown, any>
  /**
   * Whether it writes data that a step waits for. That wakes the step only if the writer's process has the workflow.
   */
  readonly needsWorkflow?: boolean
}

/** Draws some requests that belong together. */
const requestsOf = (prng: Prng, { queues }: ReturnType<typeof applicationOf>, id: number): ReadonlyArray<Request> => {
  const { failing, limited, processed, scheduled, slow } = queues
  const minute = prng.below(15)
  const first = (call: Request["call"]) => ({ minute, call })
  const later = (call: Request["call"]) => ({ minute: minute + prng.between(1, 8), call })
  const queue = prng.pick([slow, processed, limited, failing])
  const backlog = Array.from({ length: 3 }, () => ({ value: id }))
  const execution = () => {
    const workflow = prng.pick(workflows)
    const payload = { id, waits: Array.from({ length: prng.between(2, 3) }, () => prng.pick(Wait.literals)) }
    const approve = Effect.flatMap(DurableDeferred.tokenFromPayload(approval, { workflow, payload }), (token) =>
      DurableDeferred.succeed(approval, { token, value: undefined })
    )
    const pay = prng.pick([{ ...later(paid.add(id)), needsWorkflow: true }, later(slow.add(id))])
    return [first(workflow.execute(payload, { discard: true })), later(approve), pay]
  }
  const limits = prng.pick([{}, { rateLimit: null }, { rateLimit: { max: 1, per: 130_000 } }])
  const ticks = "30 */3 * * * *"
  return prng.pick([
    execution,
    execution,
    execution,
    () => [first(queue.add(id, { delay: prng.pick([0, 3_000, 200_000]) }))],
    () => [first(queue.addMany(backlog))],
    () => [first(limited.addMany(backlog)), later(limited.setLimits(limits))],
    () => [first(Effect.andThen(queue.pause, queue.add(id))), later(queue.resume)],
    () => [first(Effect.andThen(queue.hold("200 seconds"), queue.add(id)))],
    () => [first(scheduled.repeat(`${id}`, Cron.parseUnsafe(ticks, "UTC"), id)), later(scheduled.remove(`${id}`))]
  ])()
}

type Deployment = (
  fleet: Fleet,
  layer: Layer.Layer<never, unknown, Store>,
  prng: Prng
) => Effect.Effect<
  { readonly send: (request: Request) => Effect.Effect<unknown, unknown>; readonly openings?: Array<string> },
  unknown,
  Scope.Scope
>

const oneStore: Deployment = Effect.fnUntraced(function* (fleet, layer) {
  const context = yield* Layer.build(Layer.provideMerge(layer, Store.layer(Layer.succeed(Backend, fleet.server("a")))))
  return { send: ({ call }: Request) => Effect.provideContext(call, context as Context.Context<any>) }
})

const tenant: Deployment = Effect.fnUntraced(function* (fleet, layer, prng) {
  const worker = yield* fleet.start({ layer: () => layer, maxWoken: 1, idleTimeToLive: prng.pick([0, 0, 10_000]) })
  const web = yield* fleet.start({ layer: () => engine, maxWoken: 0, idleTimeToLive: prng.pick([0, 100_000]) })
  yield* web.create("a")
  const send = ({ call, needsWorkflow }: Request) => {
    const stay = prng.pick([Effect.void, Effect.sleep(prng.below(40))])
    return (needsWorkflow ? worker : prng.pick([worker, web])).use("a", Effect.andThen(call, stay))
  }
  return { send, openings: worker.seen.openings }
})

/** Returns the seconds at which each handler has run. */
const play = async (seed: number, deployment: Deployment) => {
  const [prng, runs] = [new Prng(seed), {} as Record<string, Array<number>>]
  const program = Effect.fnUntraced(function* (fleet: Fleet) {
    const start = 60 * Math.ceil((yield* seconds) / 60 + 1)
    const note: Note = (handler, detail = "") =>
      Effect.map(seconds, (now) => {
        if (handler !== "failing") situations.note(handler)
        ;(runs[`${handler} ${detail}`] ??= []).push(Math.round(now - start))
      })
    const application = applicationOf(prng, note)
    const requests = Array.from({ length: 7 }, (_, id) => requestsOf(prng, application, id)).flat()
    const { openings = [], send } = yield* deployment(fleet, application.layer, prng)
    let minute = -1
    for (const request of requests.toSorted((a, b) => a.minute - b.minute)) {
      minute = Math.max(minute + 1, request.minute)
      yield* Effect.sleep(1000 * (start + 60 * minute - (yield* seconds)))
      yield* send(request)
    }
    yield* Effect.sleep("2 hours")
    openings.length = 0
    yield* Effect.sleep("10 minutes")
    expect(openings, "the openings after all work").toEqual([])
  })
  await simulate((fleet) => Effect.provideService(program(fleet), Sessions.Lease, "6 hours"), seed)
  return runs
}

const firstSeed = chooseSeed()
const seeds = Array.from({ length: isFullScale ? 100 : 4 }, (_, i) => firstSeed + i)

it.each(seeds)(
  "each handler runs as often as in one store, and at most a minute later (WEFT_SEED=%i)",
  async (seed) => {
    const [expected, actual] = [await play(seed, oneStore), await play(seed, tenant)]
    const unlessLate = (time: number, right = Number.NaN) => (time <= right + 60 ? right : time)
    expect(Record.map(actual, (times, key) => times.map((time, i) => unlessLate(time, expected[key]?.[i])))).toEqual(
      expected
    )
  }
)
