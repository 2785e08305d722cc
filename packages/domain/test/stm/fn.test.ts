/** `Tx.fn` accepts the same arguments as `Effect.fn`, and the stack trace of a failure names the user's functions. */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Logger from "effect/Logger"
import * as Queue from "effect/Queue"
import * as References from "effect/References"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import * as Tracer from "effect/Tracer"
import * as Activity from "effect/workflow/Activity"
import * as Workflow from "effect/workflow/Workflow"
import { describe, expect, expectTypeOf, it } from "vitest"
import type { StoreError } from "../../src/backend/StoreError.ts"
import { DJobs, DMap, Store, Tx } from "../../src/index.ts"
import * as WeftWorkflow from "../../src/work/workflows/WeftWorkflow.ts"

const seats = DMap.indexed("seats", {
  key: Schema.Int,
  value: Schema.Struct({ seat: Schema.Int }),
  indexes: { seat: { fields: ["seat"], unique: true } }
})
const missing = seats.update(9, (row) => row)
const reseat = Tx.fn("reseat")(<A, E>(step: Effect.Effect<A, E, Store>) => step)

const run = <A, E>(program: Effect.Effect<A, E, Store | Scope.Scope>) =>
  program.pipe(Effect.scoped, Effect.provide(Layer.merge(Store.layerMemory, Logger.layer([]))), Effect.runPromise)

/** The definitions and handlers that a stack locates in this file. */
const namesIn = (stack: string) =>
  Array.from(stack.matchAll(/at (\w+) (?:\(definition\)|of job queue "\w+") \(.*fn\.test\.ts/g), ([, name]) => name)

const stackOf = <A, E, R>(self: Effect.Effect<A, E, R>) => Effect.map(Effect.flip(Effect.sandbox(self)), Cause.pretty)

/** Runs `self` until it logs a cause. */
const loggedStack = Effect.fnUntraced(function* <A, E, R>(self: Effect.Effect<A, E, R>) {
  const stacks = yield* Queue.unbounded<string>()
  const logger = Logger.make(({ cause }) => cause.reasons.length > 0 && Queue.offerUnsafe(stacks, Cause.pretty(cause)))
  yield* Effect.forkScoped(Effect.provide(self, Logger.layer([logger])))
  return yield* Queue.take(stacks)
})

describe("the forms of Tx.fn", () => {
  it("infers the result of a body that returns an Effect, and rolls it back", async () => {
    expectTypeOf(reseat(seats.has(1))).toEqualTypeOf<Effect.Effect<boolean, StoreError, Store>>()
    const failed = Effect.flip(reseat(Effect.andThen(seats.set(1, { seat: 1 }), missing)))
    expect(await run(Effect.andThen(failed, reseat(seats.has(1))))).toBe(false)
    expect(reseat).toHaveLength(1)
  })

  it("forwards `this` to the body, or binds it to the option `self`", async () => {
    function body(this: { readonly seat: number }, more: number) {
      return Effect.succeed(this.seat + more)
    }
    const row = { seat: 1, next: Tx.fn("next")(body) }
    const bound = Tx.fn("next")(
      { self: row },
      body,
      Effect.map((n) => n * 2),
      Effect.asSome,
      Effect.flatMap((n) => Effect.fromOption(n)),
      (call, more) => Effect.map(call, (n) => n.toFixed(more))
    )
    expectTypeOf<Effect.Success<ReturnType<typeof bound>>>().toEqualTypeOf<string>()
    expect(await run(Effect.all([row.next(1), bound(2)]))).toEqual([2, "6.00"])
    expect(
      Tx.fn("plain")(
        () => Effect.void,
        () => 1
      )()
    ).toBe(1)
  })

  it("throws without a name, and fails if the body returns no Effect", async () => {
    const untyped: any = Tx.fn
    expect(() => untyped(function* () {})).toThrow("Tx.fn needs a name")
    await expect(run(untyped("f")(() => {})())).rejects.toThrow('Tx.fn("f") did not return an Effect')
    await expect(run(untyped("f")(async () => {})())).rejects.toThrow("Effect.tryPromise")
  })

  it("Tx.transact rejects options, but accepts similar call arguments as a pipe step of Effect.fn", async () => {
    for (const options of [{ retry: Schedule.recurs(1) }, { store: Store }]) {
      expect(() => Reflect.apply(Tx.transact, undefined, [Effect.void, options])).toThrow("Use Tx.transactWith")
      expect(await run(Tx.transactWith(seats.has(1), options))).toBe(false)
    }
    const save = Effect.fn((settings: unknown) => Effect.succeed(settings), Tx.transact)
    class Mailer {
      readonly retry = Schedule.recurs(1)
    }
    const withRetry = [{ retry: () => {} }, { to: "ada", retry: Schedule.recurs(1) }, new Mailer()]
    for (const data of [null, ...withRetry, { retry: 3, timeout: 5, store: "Berlin" }])
      expect(await run(save(data))).toBe(data)
  })
})

describe("the stack of a failure", () => {
  it.each<[string, Effect.Effect<unknown, unknown, Store>]>([
    ["KeyNotFound", missing],
    ["InvalidInput", seats.set(1, { seat: 1.5 })],
    ["NotUnique", Effect.andThen(seats.set(1, { seat: 1 }), seats.set(2, { seat: 1 }))],
    ["a defect", Effect.die("bug")]
  ])("names the function for %s", async (_, mistake) => {
    expect(namesIn(await run(stackOf(reseat(mistake))))).toEqual(["reseat"])
  })

  it("names the function after a timeout, and in a later attempt", async () => {
    const slow = Tx.fn("slow", { timeout: 1 })(() => Effect.never)
    expect(namesIn(await run(stackOf(slow())))).toEqual(["slow"])
    const late = Tx.fn("late")(() => Effect.andThen(Effect.flatMap(seats.has(1), Tx.check), missing))
    const [stack] = await run(
      Effect.all([stackOf(late()), Effect.delay(seats.set(1, { seat: 1 }), 1)], { concurrency: 2 })
    )
    expect(namesIn(stack)).toEqual(["late"])
  })

  it("has nested functions in their order, each once", async () => {
    const [inner, outer] = ["inner", "outer"].map((name) => Effect.fn(name)((step: typeof missing) => step))
    const book = Tx.fn("book")(() => reseat(reseat(inner!(missing))), Effect.interruptible)
    expect(namesIn(await run(stackOf(outer!(book()))))).toEqual(["inner", "reseat", "book", "outer"])
    expect(namesIn(await run(stackOf(Tx.fn("strict")(() => missing, Effect.orDie)())))).toEqual(["strict"])
  })

  it("is not captured for a call that succeeds, even with a tracer", () =>
    run(
      Effect.gen(function* () {
        expect(yield* reseat(References.CurrentStackFrame)).toBeUndefined()
        expect(namesIn(yield* stackOf(reseat(missing)))).toEqual(["reseat"])
      }).pipe(Effect.withTracer(Tracer.make({ span: (options) => new Tracer.NativeSpan(options) })))
    ))

  const assign = () => Effect.andThen(reseat(missing), Effect.never)
  const jobs = DJobs.make("jobs", { value: Schema.Int, retry: Schedule.recurs(0), onDead: assign })

  it.each<[string, Effect.Effect<unknown, unknown, Store>]>([
    ["worker", jobs.worker(assign)],
    ["batchWorker", jobs.batchWorker(assign, { size: 1 })],
    ["process", jobs.process(assign)]
  ])("names the handler of %s", async (_, work) => {
    expect(namesIn(await run(Effect.andThen(jobs.add(1), loggedStack(work))))).toEqual(["reseat", "assign"])
  })

  it("is logged for an effect of onCommit", async () => {
    const notify = Effect.fn("notify")(() => Effect.die("bug"))
    expect(namesIn(await run(loggedStack(Tx.transact(Tx.onCommit(notify())))))).toEqual(["notify"])
  })

  it("names onDead", async () => {
    const stacks: Array<string> = []
    const logger = Logger.layer([Logger.make(({ cause }) => stacks.push(Cause.pretty(cause)))])
    await run(Effect.provide(Effect.andThen(jobs.add(1), Effect.exit(jobs.process(() => Effect.fail(1)))), logger))
    expect(stacks.map(namesIn)).toContainEqual(["reseat", "assign"])
  })

  const error = DMap.KeyNotFound
  const Booking = Workflow.make("Booking", { payload: {}, error, idempotencyKey: () => "1" })
  const caller = Effect.fn("caller")((workflow: typeof Booking) => workflow.execute({}))
  const book = (workflow: typeof Booking, execute: Effect.Effect<unknown, any, Store>) =>
    Effect.provide(
      caller(workflow),
      Layer.provideMerge(
        workflow.toLayer(
          Effect.fn("booking")(() => Activity.make({ name: "reserve", error, execute: Effect.asVoid(execute) }))
        ),
        WeftWorkflow.layer()
      )
    )

  it.each([[missing], [Effect.die("bug")]])("reaches the caller of a workflow from a step (%#)", async (mistake) => {
    const stack = await run(stackOf(book(Booking.annotate(Workflow.CaptureDefects, true), reseat(mistake))))
    expect(namesIn(stack)).toEqual(["reseat", "booking", "caller"])
    expect(stack).toContain("at reserve\n")
  })

  it("is logged for a workflow that waits to be resumed", async () => {
    const halting = book(Booking.annotate(Workflow.SuspendOnFailure, true), reseat(missing))
    expect(namesIn(await run(loggedStack(halting)))).toEqual(["reseat", "booking"])
  })
})
