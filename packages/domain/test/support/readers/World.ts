/**
 * Two processes on one store, and the timeline of what they have written. Readers run in the first one. Only one write
 * runs at a time, or copies of one write, so the timeline knows their order without asking the store.
 */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Layer from "effect/Layer"
import * as Scheduler from "effect/Scheduler"
import * as Scope from "effect/Scope"
import * as Semaphore from "effect/Semaphore"
import { Backend } from "../../../src/backend/Backend.ts"
import { Store, Tx } from "../../../src/index.ts"
import type { StoreOptions } from "../../../src/stm/store/Store.ts"
import * as Prng from "../../../testing/Prng.ts"
import { Sim } from "../../../testing/Sim.ts"
import { maxCopies, numbers, type Subject, periodMillis, type Run, type Write } from "./Subject.ts"
import { Tap } from "./Tap.ts"
import { type Call, Timeline } from "./Timeline.ts"

export interface Options {
  /** Each build is one more connection to the same store, which is empty at first. */
  readonly backend: Layer.Layer<Backend, unknown>
  /** The connection of the readers' process, if it may only read. The other process then makes all writes. */
  readonly readersBackend?: Layer.Layer<Backend, unknown>
  readonly storeOptions?: StoreOptions
}

type Process = Context.Context<Store>

/**
 * The engine ends a writer's wait for priority after these times. Here it doesn't, so a writer that waits for a paused reader
 * hangs. `keyHoldTime` stays: each transaction queues for a contended key before the engine can know that it only
 * reads.
 */
const endlessWaits = { maxPriorityTime: 2 ** 30, priorityLease: 2 ** 30 }

/** Returns a clock that is `aheadMillis()` ahead, also in its monotonic time. Its timers are those of `clock`. */
const jumpingClock = (clock: Clock.Clock, aheadMillis: () => number): Clock.Clock => {
  const millis = () => clock.currentTimeMillisUnsafe() + aheadMillis()
  const nanos = () => BigInt(millis()) * 1_000_000n
  const monotonic = () => clock.monotonicTimeNanosUnsafe() + BigInt(aheadMillis()) * 1_000_000n
  return {
    currentTimeMillisUnsafe: millis,
    currentTimeMillis: Effect.sync(millis),
    currentTimeNanosUnsafe: nanos,
    currentTimeNanos: Effect.sync(nanos),
    monotonicTimeNanosUnsafe: monotonic,
    monotonicTimeNanos: Effect.sync(monotonic),
    sleep: (duration) => clock.sleep(duration)
  }
}

export class World {
  readonly random: Prng.Prng
  readonly timeline = new Timeline()
  /** Watches the readers' process. */
  readonly tap = new Tap()
  private readonly options: Options
  /** The services of the test. Writes run with them, and so outside the transaction of a reader that asks for them. */
  private readonly outside: Context.Context<Scope.Scope>
  private readonly oneAtATime = Semaphore.makeUnsafe(1)
  private readonly isSimulated: boolean
  private readonly clock: Clock.Clock
  private readonly startMillis: number
  /** Above 0, so that the processes never follow the clock of a real store, which does not jump. */
  private aheadMillis = 60_000
  private own!: { readonly process: Process; readonly scope: Scope.Closeable }
  private other!: Process

  private constructor(options: Options, seed: number, outside: Context.Context<Scope.Scope>) {
    this.random = Prng.make(seed)
    this.options = options
    this.outside = outside
    const clock = Context.get(outside, Clock.Clock)
    this.isSimulated = Context.get(outside, Scheduler.Scheduler) instanceof Sim
    this.clock = this.isSimulated ? clock : jumpingClock(clock, () => this.aheadMillis)
    this.startMillis = this.clock.currentTimeMillisUnsafe()
  }

  /** Starts the processes, and fills the subjects. In a `Sim`, time passes by sleeping. Elsewhere the clock jumps. */
  static readonly make = Effect.fnUntraced(function* (
    options: Options,
    subjects: ReadonlyArray<Subject>,
    seed = Prng.chooseSeed()
  ) {
    const world = new World(options, seed, yield* Effect.context<Scope.Scope>())
    world.other = yield* world.open(options.backend, (backend) => backend)
    for (const subject of subjects) {
      yield* world.commit([{ ...subject.fill(world.random), subject }], { isOwn: false })
      // The first read of an index builds it.
      for (const { effect } of subject.reads(world.random, Effect.void)) yield* world.inOther(effect)
    }
    yield* world.restart
    return world
  })

  private open(layer: Layer.Layer<Backend, unknown>, wrap: (backend: Backend["Service"]) => Backend["Service"]) {
    const options = { ...endlessWaits, ...this.options.storeOptions }
    return Effect.flatMap(Layer.build(Layer.fresh(layer)), (context) => {
      const store = Store.layer(Layer.succeed(Backend, wrap(Context.get(context, Backend))), options)
      return Layer.build(Layer.provideMerge(store, Layer.succeed(Clock.Clock, this.clock)))
    })
  }

  /** Replaces the readers' process by one that has read nothing. */
  readonly restart = Effect.gen({ self: this }, function* () {
    const { backend, readersBackend = backend } = this.options
    if (this.own !== undefined) yield* Scope.close(this.own.scope, Exit.void)
    const scope = yield* Scope.fork(Context.get(this.outside, Scope.Scope))
    const opened = this.open(readersBackend, (each) => this.tap.wrap(each))
    this.own = { scope, process: yield* Scope.provide(opened, scope) }
  })

  /** Runs an effect in the readers' process. */
  inOwn<A, E, R>(effect: Effect.Effect<A, E, R>) {
    return Effect.provideContext(effect, this.own.process)
  }

  inOther<A, E, R>(effect: Effect.Effect<A, E, R>) {
    return Effect.provideContext(effect, this.other)
  }

  /** Starts an effect in a fiber that knows nothing of the caller's transaction. */
  fork<A, E>(effect: Effect.Effect<A, E>): Effect.Effect<Fiber.Fiber<A, E>> {
    const scope = Context.get(this.outside, Scope.Scope)
    return Effect.sync(() => Fiber.runIn(Effect.runForkWith(this.outside)(effect), scope))
  }

  /** Dies with `message` if the effect hangs. */
  orHangs<A, E, R>(effect: Effect.Effect<A, E, R>, message: string, share = 1): Effect.Effect<A, E, R> {
    const duration = share * (this.isSimulated ? 10 * periodMillis : 120_000)
    return Effect.timeoutOrElse(effect, { duration, orElse: () => Effect.die(new Error(message)) })
  }

  /** Runs an effect while no write is in flight. */
  alone<A, E, R>(effect: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> {
    return this.oneAtATime.withPermit(effect)
  }

  pass(millis: number): Effect.Effect<void> {
    return this.isSimulated ? Effect.sleep(millis) : Effect.sync(() => void (this.aheadMillis += Math.ceil(millis)))
  }

  /** How much of the current period has passed, from 0 to 1. */
  get phase(): number {
    return (this.clock.currentTimeMillisUnsafe() - this.startMillis) / periodMillis - this.timeline.period
  }

  readonly nextPeriod = this.alone(
    Effect.gen({ self: this }, function* () {
      const millis = (1 - this.phase) * periodMillis
      this.timeline.nextPeriod()
      yield* this.pass(millis)
      this.timeline.acknowledged = this.timeline.newest
    })
  )

  /** Commits the writes together, in one of the processes. The caller must be `alone`. */
  readonly commit = Effect.fnUntraced(
    { self: this },
    function* (
      this: World,
      writes: ReadonlyArray<Call & Write<any>>,
      { copies = 1, isOwn = false }: { readonly copies?: number; readonly isOwn?: boolean }
    ) {
      const { timeline } = this
      const [first] = writes
      const effect: Run = writes.length > 1 ? Tx.transact(Effect.forEach(writes, (each) => each.effect)) : first!.effect
      const before = timeline.newest
      if (first!.halfway !== undefined && writes.length === 1)
        timeline.add([{ ...first!, model: first!.halfway, text: `${first!.text}, halfway` }])
      timeline.add(writes, before)
      for (let i = 1; i < copies; i++) timeline.add(writes)
      let acknowledged = timeline.newest - copies
      const one = Effect.map(effect, () => void (timeline.acknowledged = ++acknowledged))
      const all = Effect.replicateEffect(one, copies, { concurrency: "unbounded" })
      const message = `A writer waits for a reader: ${first!.subject.name}.${first!.text}`
      yield* Effect.orDie(this.orHangs(isOwn ? this.inOwn(all) : this.inOther(all), message, 0.5))
    }
  )

  /** Draws a write of one or two of the subjects, and commits it. */
  write(subjects: ReadonlyArray<Subject>, random: Prng.Prng, isOwn = random.chance(0.5)): Effect.Effect<void> {
    const draw = (subject: Subject) => ({
      ...random.pick(subject.writes(random, this.timeline.modelOf(subject))),
      subject
    })
    return this.alone(
      Effect.suspend(() => {
        const writes = random
          .shuffle(subjects)
          .slice(0, random.pick([1, 1, 2]))
          .map(draw)
        const copies = random.chance(0.2) && writes[0]!.halfway === undefined ? maxCopies : 1
        return this.commit(writes, { copies, isOwn: isOwn && this.options.readersBackend === undefined })
      })
    )
  }

  writeMany(count: number, subjects: ReadonlyArray<Subject>, random = this.random): Effect.Effect<void> {
    return Effect.forEach(numbers(count), () => this.write(subjects, random), { discard: true })
  }
}
