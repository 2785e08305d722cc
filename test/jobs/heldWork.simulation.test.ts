/**
 * Jobs, items of queues and leased tuples follow one rule: a handler's failure or a crash of its process uses up an
 * attempt, and a graceful stop does not.
 */
import { Deferred, Effect, Exit, Fiber, Option, Schedule, Schema, Scope } from "effect"
import { describe, expect, it } from "vitest"
import { DJobs, DQueue, type Store } from "@weft/domain"
import * as Collections from "@weft/server/Collections"
import { LocalTupleSpace, StoreTupleSpace, TupleSpace } from "@weft/tuplespace"
import { Link, simulate, World } from "../../packages/domain/test/admin/move/World.ts"
import { twoServers } from "../../packages/server/test/support/twoServers.ts"
import { run } from "../../packages/server/test/support/served.ts"

/** A handler receives its attempt number, which starts at 1. */
type Handler = (attempt: number) => Effect.Effect<void, string>
type Work = Effect.Effect<unknown, unknown, any>

interface Subject {
  readonly add: Work
  /** Takes one piece of work, and holds it while the handler runs. */
  readonly hold: (handler: Handler) => Work
}

const tuple = Schema.Tuple([Schema.Int])
const held = {
  jobs: DJobs.make("jobs", { value: Schema.Int, retry: Schedule.recurs(5) }),
  queue: DQueue.make("queue", { value: Schema.Int, redeliverAfter: 0 }),
  space: StoreTupleSpace.make("space", { tuple })
}

const tuplesOf = (space: TupleSpace.TupleSpace<readonly [number], {}, any>): Subject => ({
  add: space.out([1]),
  hold: (handler) =>
    Effect.scoped(
      Effect.flatMap(space.takeLeased([TupleSpace.any]), ({ deliveries, done }) =>
        Effect.andThen(handler(deliveries), done)
      )
    )
})

const subjectsOf = ({ jobs, queue, space }: typeof held) =>
  ({
    job: { add: jobs.add(1), hold: (handler) => jobs.worker((_, { attempts }) => handler(attempts), { grace: 0 }) },
    item: { add: queue.offer(1), hold: (handler) => queue.process((_, { deliveries }) => handler(deliveries)) },
    tuple: tuplesOf(space)
  }) satisfies Record<string, Subject>

/** Starts a worker, and waits until it holds the work. */
const startWorker = Effect.fnUntraced(function* (hold: Subject["hold"]) {
  const started = Deferred.makeUnsafe<number>()
  const handler: Handler = (attempt) => Effect.andThen(Deferred.succeed(started, attempt), Effect.never)
  const fiber = yield* Effect.forkScoped(hold(handler) as Effect.Effect<unknown, unknown>)
  return { attempt: yield* Deferred.await(started), stop: Fiber.interrupt(fiber) }
})

/** More stops than a job, an item or a tuple has attempts. */
const stops = 7

const assertStopsUseNoAttempt = Effect.fnUntraced(function* ({ add, hold }: Subject) {
  yield* add as Effect.Effect<unknown, unknown>
  for (let i = 0; i < stops; i++) {
    const { attempt, stop } = yield* startWorker(hold)
    expect(attempt).toBe(1)
    yield* stop
  }
  const second = Deferred.makeUnsafe<number>()
  const failOnce: Handler = (attempt) =>
    attempt === 1 ? Effect.fail("failed") : Effect.asVoid(Deferred.succeed(second, attempt))
  yield* Effect.forkScoped(Effect.forever(Effect.ignore(hold(failOnce))) as Effect.Effect<never>)
  expect(yield* Deferred.await(second)).toBe(2)
})

type Run = <A, E>(self: Effect.Effect<A, E, Store>) => Effect.Effect<A, E>

const within = (run: Run, { add, hold }: Subject): Subject => ({ add: run(add), hold: (handler) => run(hold(handler)) })

describe.each(["job", "item", "tuple"] as const)("a held %s", (kind) => {
  const subject: Subject = subjectsOf(held)[kind]

  it("uses up an attempt if its handler fails, but not if its worker stops", () =>
    simulate(Effect.flatMap(new World().start("worker"), (run) => assertStopsUseNoAttempt(within(run, subject)))))

  it("over RPC, uses up an attempt if its handler fails, but not if its worker stops", () =>
    run(
      Effect.gen(function* () {
        const { use } = yield* (yield* twoServers(held)).client()
        // Remote handles have the methods of local ones.
        const remote = Collections.remote(held) as unknown as typeof held
        yield* assertStopsUseNoAttempt(within(use as Run, subjectsOf(remote)[kind]))
      })
    ))

  it.each([
    ["its store closes first", 1],
    ["its store moves", 1],
    ["its process dies", 2]
  ] as const)("after %s, the next attempt is number %i", async (event, expected) => {
    await simulate(
      Effect.gen(function* () {
        const [world, link, scope] = [new World(), new Link(), yield* Scope.fork(yield* Effect.scope)]
        const first = within(yield* Scope.provide(world.start("first", { link }), scope), subject)
        yield* first.add as Effect.Effect<unknown, unknown>
        const { stop } = yield* startWorker(first.hold)
        if (event === "its store closes first") yield* Scope.close(scope, Exit.void)
        else if (event === "its process dies") yield* link.gate.close
        else yield* Effect.andThen(world.move("a", "b"), Effect.delay(stop, 3_000))
        const next = startWorker(within(yield* world.start("next"), subject).hold)
        const attempt = Option.map(yield* Effect.timeoutOption(next, "1 minute"), (worker) => worker.attempt)
        yield* link.gate.open
        expect(attempt).toEqual(Option.some(expected))
      })
    )
  })
})

it("a tuple of a local space uses up an attempt if its handler fails, but not if its worker stops", () =>
  simulate(assertStopsUseNoAttempt(tuplesOf(LocalTupleSpace.make("space", { tuple })))))
