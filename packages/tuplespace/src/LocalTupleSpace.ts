/**
 * A tuple space within one process, without a store. Processes add tuples to a space, and take or read those that match
 * a template. It is fast, since nothing is encoded or stored. Callers share the tuples by reference, so never change
 * one. It can't join a transaction, so it refuses changes inside one.
 *
 * Unlike a space in a store, it keeps the undeclared properties of an object, and templates must match them. `collect`
 * and `copyCollect` need another local space.
 */
import * as Clock from "effect/Clock"
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import { constVoid, identity } from "effect/Function"
import * as Option from "effect/Option"
import * as Schedule from "effect/Schedule"
import * as Schema from "effect/Schema"
import type * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import { inMillis } from "@weft/domain/unstable"
import {
  afterDelivery,
  type DeliveryEnd,
  deliveryEndOf,
  isInEffectTx,
  extendBudget,
  isPauseNear,
  type Redelivery,
  redeliveryOf,
  standingOf,
  refuseInTransaction,
  refuseWorkerInTransaction,
  warnOfDeadLetter,
  withoutYield,
  writeInEffectTx
} from "@weft/domain/internal"
import { invalidInput, isOutage, limitExceeded, overloaded } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import { typeId } from "@weft/domain/core/typeId"
import { type Entry, SpaceTable } from "./core/SpaceTable.ts"
import * as Template from "./core/Template.ts"
import type { Compiled, Match, Predicates } from "./core/Template.ts"
import { ofWorker } from "./core/templateKeys.ts"
import { aritiesOf, arityMismatch } from "./internal/arities.ts"
import { describer } from "./internal/describer.ts"
import { type Listener, makeListener, noticesOf, notifyOne } from "./internal/listeners.ts"
import { LocalDeadLetters } from "./internal/LocalDeadLetters.ts"
import { limitsOf, type SpaceLimits, spaceOptionNames } from "./internal/limits.ts"
import { LocalBackoffs } from "./internal/LocalBackoffs.ts"
import type { Definition, Interest, Leased, Notice, TupleSpace } from "./TupleSpace.ts"
import {
  type AnyPolicy,
  asHandler,
  type Decidable,
  callSite,
  deliveryAnnotations,
  leaseEndedError,
  checkDeclaration,
  closedWithoutDone,
  Definition as HandlerDefinition,
  exitWithinGrace,
  failIfInterruptedByItself,
  type GraceOptions,
  reportListening,
  requireKnownOptions,
  warnWithoutDone,
  runItemWorker,
  withGraceOf,
  type WorkerOptions,
  writeOptionNames
} from "@weft/domain/internal/client"

/** Creates a space in this process. Each call creates a new space, even with the same name. A server can't offer it. */
export const make = <TS extends Schema.Constraint, Ps extends Predicates = {}>(
  name: string,
  definition: Definition<TS, Ps> & (TS["Type"] extends ReadonlyArray<unknown> ? unknown : "A space holds tuples")
): TupleSpace<Extract<TS["Type"], ReadonlyArray<unknown>>, Ps> => {
  checkDeclaration("LocalTupleSpace.make", definition as Definition<TS, Ps>, spaceOptionNames)
  return new Space(name, definition)
}

/** After this many new tuples with a time to live, expired tuples are removed. */
const tuplesPerCleanup = 1024

/** A local space has no session, so it never loses a lease. */
const neverLost = { session: { isLost: () => false, whenLost: () => constVoid } }

/** A local space has no outages. But it refuses a take while `maxWaiters` takes wait, and a worker outlasts that. */
const outages = Effect.succeed({
  retry: <A, E, R>(self: Effect.Effect<A, E, R>) =>
    Effect.retry(self, { while: isOutage, schedule: Schedule.spaced("1 second") })
})

/** Refuses a change inside a transaction. No rollback would undo it, and each retry would repeat it. */
const refuseChange = (fiber: Fiber.Fiber<unknown, unknown>): Effect.Effect<never, StoreError> | undefined =>
  refuseInTransaction(
    fiber,
    "A change of a LocalTupleSpace",
    "Use a StoreTupleSpace, or make the change in Tx.onCommit."
  ) ?? (isInEffectTx(fiber.context) ? Effect.fail(writeInEffectTx()) : undefined)

const outsideTransaction = <A>(change: () => Effect.Effect<A, StoreError>): Effect.Effect<A, StoreError> =>
  Effect.withFiber((fiber) => refuseChange(fiber) ?? change())

class Space<T extends ReadonlyArray<unknown>, Ps extends Predicates> implements TupleSpace<T, Ps> {
  static readonly is = typeId(this, "LocalTupleSpace")
  readonly name: string
  /** The takes and reads that wait now, with their templates. Stamps show the order in which they came. */
  readonly interests: Effect.Effect<ReadonlyArray<Interest>>
  readonly deadLetters: LocalDeadLetters<T>["list"]
  readonly retryDeadLetters: LocalDeadLetters<T>["retry"]
  readonly removeDeadLetters: LocalDeadLetters<T>["remove"]
  private readonly table = new SpaceTable<T>()
  private readonly isTuple: (value: unknown) => boolean
  private readonly describe: (value: unknown) => string
  private readonly predicates: Predicates
  private readonly arities: ReadonlySet<number> | undefined
  private readonly limits: SpaceLimits
  private readonly listeners = new Set<Listener<T>>()
  private readonly redelivery: Redelivery
  private readonly backoffs = new LocalBackoffs<T>(Effect.suspend(() => this.now()))
  private readonly dead: LocalDeadLetters<T>
  private leased = 0
  /** How many tuples with a time to live were ever added. */
  private expiringTuples = 0
  /** Callbacks of the takers that got a tuple, to run one after the other. */
  private pendingCallbacks: Array<() => void> = []
  /** Whether a loop is running these callbacks now. */
  private isRunningCallbacks = false

  constructor(name: string, definition: Definition<Schema.Constraint, Ps>) {
    this.name = name
    this.isTuple = Schema.is(definition.tuple)
    this.describe = describer(definition.tuple)
    this.predicates = definition.predicates ?? {}
    this.arities = aritiesOf(definition.tuple)
    this.limits = limitsOf(definition)
    this.redelivery = redeliveryOf(`space ${JSON.stringify(name)}`, definition)
    this.interests = Effect.sync(() =>
      this.table.interests().map(({ stamp, takes, templateText }) => ({ takes, stamp, template: templateText }))
    )
    this.dead = new LocalDeadLetters(name, (entries) => {
      for (const entry of entries) this.table.requeue(entry)
      this.resumeWaiters()
    })
    this.deadLetters = this.dead.list
    this.retryDeadLetters = (...which) => outsideTransaction(() => this.dead.retry(...which))
    this.removeDeadLetters = (...which) => outsideTransaction(() => this.dead.remove(...which))
  }

  readonly out = (
    tuple: T,
    options?: { readonly timeToLive?: Duration.Input | undefined }
  ): Effect.Effect<void, StoreError> =>
    options === undefined
      ? this.addTuple(tuple)
      : Effect.andThen(
          requireKnownOptions("A write", options, writeOptionNames),
          this.addTuple(tuple, options.timeToLive)
        )

  private readonly addTuple = (tuple: T, timeToLive?: Duration.Input): Effect.Effect<void, StoreError> =>
    outsideTransaction(() => {
      if (!this.isTuple(tuple)) return Effect.fail(this.invalidTuple(tuple))
      if (timeToLive === undefined) {
        if (this.backoffs.size === 0 && this.hasRoom(1)) return this.put(tuple, Infinity)
        return Effect.flatMap(this.now(), (now) => this.putIfRoom(tuple, Infinity, now))
      }
      return Effect.flatMap(inMillis("A time to live", timeToLive), (lifeMillis) =>
        Effect.flatMap(Clock.currentTimeMillis, (now) => {
          if (lifeMillis <= 0) return Effect.void
          if (this.backoffs.size > 0) this.requeueDue(now)
          if (++this.expiringTuples % tuplesPerCleanup === 0) this.table.expire(now)
          return this.putIfRoom(tuple, now + lifeMillis, now)
        })
      )
    })

  readonly take = <const P>(template: P): Effect.Effect<Match<T, P>, StoreError> =>
    this.match(template, true, tupleOf<T, P>)

  readonly read = <const P>(template: P): Effect.Effect<Match<T, P>, StoreError> =>
    this.match(template, false, tupleOf<T, P>)

  readonly takeIfPresent = <const P>(template: P): Effect.Effect<Option.Option<Match<T, P>>, StoreError> =>
    this.matchAll(template, true, 1, firstTuple<T, P>)

  readonly readIfPresent = <const P>(template: P): Effect.Effect<Option.Option<Match<T, P>>, StoreError> =>
    this.matchAll(template, false, 1, firstTuple<T, P>)

  readonly takeAll = <const P>(template: P): Effect.Effect<ReadonlyArray<Match<T, P>>, StoreError> =>
    this.matchAll(template, true, undefined, (found) => found.map(tupleOf<T, P>))

  readonly readAll = <const P>(template: P): Effect.Effect<ReadonlyArray<Match<T, P>>, StoreError> =>
    this.matchAll(template, false, undefined, (found) => found.map(tupleOf<T, P>))

  readonly count = <const P>(template: P): Effect.Effect<number, StoreError> =>
    this.matchAll(template, false, undefined, (found) => found.length)

  readonly collect = <const P>(template: P, into: TupleSpace<T, any, any>): Effect.Effect<number, StoreError> =>
    this.move(template, into, true)

  readonly copyCollect = <const P>(template: P, into: TupleSpace<T, any, any>): Effect.Effect<number, StoreError> =>
    this.move(template, into, false)

  readonly worker = <const P>(
    template: P,
    handler: (tuple: Match<T, P>, leased: Leased<Match<T, P>>) => Effect.Effect<unknown, unknown, any>,
    options?: WorkerOptions & AnyPolicy
  ): Effect.Effect<never, StoreError, any> => {
    const { name } = this
    const lease = this.lease(template, true)
    const worker = runItemWorker<Effect.Success<typeof lease>>(
      {
        name,
        label: `Space ${JSON.stringify(name)}`,
        outages,
        take: (restore) => restore(lease),
        end: ({ end }, exit) => end(exit, true)
      },
      (held) => asHandler(handler(held.leased.tuple, held.leased), deliveryAnnotations(name, held)),
      {
        options,
        definition: HandlerDefinition.ofHandler(name, handler, callSite(), "space"),
        describe: (held) => held,
        itemOf: ({ deliveries, leased }) => ({
          value: leased.tuple,
          standing: standingOf(this.redelivery, deliveries, 0)
        })
      }
    )
    return Effect.andThen(refuseWorkerInTransaction, worker)
  }

  readonly process = <const P, B, E, R>(
    template: P,
    handler: (tuple: Match<T, P>, leased: Leased<Match<T, P>>) => Effect.Effect<B, E, R>,
    options?: GraceOptions
  ): Effect.Effect<B, E | StoreError, Exclude<R, Scope.Scope>> =>
    withGraceOf(options, (graceMillis) =>
      Effect.uninterruptibleMask((restore) =>
        Effect.flatMap(restore(this.lease(template)), (held) =>
          Effect.gen({ self: this }, function* () {
            const { end, label, leased } = held
            const run = Effect.suspend(() =>
              asHandler(handler(leased.tuple, leased), deliveryAnnotations(this.name, held))
            )
            const exit = yield* exitWithinGrace(
              run,
              graceMillis,
              restore,
              () => `Space ${JSON.stringify(this.name)}: ${label}`
            )
            yield* end(yield* failIfInterruptedByItself(neverLost, exit, restore), graceMillis !== undefined)
            return yield* exit
          })
        )
      )
    )

  readonly takeLeased = <const P>(template: P) =>
    Effect.map(
      Effect.acquireRelease(
        this.lease(template),
        ({ end }, exit) => end(Exit.isSuccess(exit) ? closedWithoutDone : exit, false),
        { interruptible: true }
      ),
      ({ leased }) => leased
    )

  /** Takes a tuple under a lease. The caller must call `end`, which does nothing after `done`. */
  private lease<P>(template: P, isOfWorker = false) {
    const toLease = (entry: Entry<T>) => {
      this.leased++
      const outcome: Decidable = {}
      const end = (exit: Exit.Exit<unknown, unknown>, isInWorker: boolean): Effect.Effect<void> => {
        if (outcome.state === "done") return Effect.void
        outcome.state = "done"
        if (Exit.isFailure(exit)) {
          const ended = this.endLease(entry, deliveryEndOf(this.redelivery, exit.cause, isInWorker, outcome.decision))
          if (exit !== closedWithoutDone) return ended
          return Effect.andThen(ended, warnWithoutDone(this, `Space ${JSON.stringify(this.name)}`))
        }
        this.leased--
        return Effect.void
      }
      const done = outsideTransaction(() =>
        outcome.state === "done"
          ? Effect.fail(leaseEndedError(`Space ${JSON.stringify(this.name)}: the tuple`))
          : end(Exit.void, false)
      )
      const deliveries = entry.history.deliveries + 1
      const leased = { tuple: tupleOf<T, P>(entry), deliveries, done }
      return Object.assign(outcome, { ...neverLost, label: `tuple ${entry.stamp}`, deliveries, end, leased })
    }
    return this.match(template, true, toLease, isOfWorker)
  }

  readonly retryDelayed = (): Effect.Effect<number, StoreError> =>
    outsideTransaction(() =>
      Effect.map(this.now(), (now) => {
        const count = this.backoffs.size
        this.requeueDue(now, Infinity)
        return count
      })
    )

  readonly notify = <const P>(template: P): Stream.Stream<Notice<Match<T, P>>, StoreError> =>
    Stream.unwrap(
      Effect.gen({ self: this }, function* () {
        const compiled = this.compileOrError(template)
        if (StoreError.is(compiled)) return yield* Effect.fail(compiled)
        const listener = yield* makeListener<T>(compiled, this.limits.listenerBuffer)
        yield* Effect.acquireRelease(
          Effect.sync(() => this.listeners.add(listener)),
          () => Effect.sync(() => this.listeners.delete(listener))
        )
        yield* reportListening
        // Notices carry tuples that matched the template.
        return noticesOf(listener) as Stream.Stream<Notice<Match<T, P>>>
      })
    )

  /** Puts back a tuple that its taker never saw. This does not count as a delivery. */
  private undoTake(entry: Entry<T>): void {
    this.table.requeue(entry)
    this.resumeWaiters()
  }

  private hasRoom(count: number): boolean {
    return this.table.size + this.leased + this.backoffs.size + this.dead.size + count <= this.limits.maxTuples
  }

  /** If the space is full, removes expired tuples first. */
  private putIfRoom(tuple: T, expiresAtMillis: number, now: number): Effect.Effect<void, StoreError> {
    if (!this.hasRoom(1) && (this.table.expire(now) === 0 || !this.hasRoom(1))) {
      return Effect.fail(this.refusalAt("maxTuples"))
    }
    return this.put(tuple, expiresAtMillis)
  }

  private put(tuple: T, expiresAtMillis: number): Effect.Effect<void> {
    this.add(tuple, expiresAtMillis)
    this.resumeWaiters()
    return Effect.void
  }

  /** Adds a tuple. Call `resumeWaiters` afterwards. */
  private add(tuple: T, expiresAtMillis: number): void {
    this.table.out(tuple, expiresAtMillis)
    // Copy the set: a listener may add another one, which must only get later tuples.
    if (this.listeners.size > 0) for (const listener of Array.from(this.listeners)) notifyOne(listener, tuple)
  }

  /** Ends a lease without success: the tuple returns, backs off, or becomes a dead letter. */
  private endLease(entry: Entry<T>, end: DeliveryEnd): Effect.Effect<void> {
    const ended = Effect.withFiber((fiber) => {
      this.leased--
      const now = fiber.getRef(Clock.Clock).currentTimeMillisUnsafe()
      const { backoffMillis, isStrict, maxDeliveries } = this.redelivery
      const deliveries = entry.history.deliveries + 1
      const terms = { maxDeliveries: isStrict ? maxDeliveries : Infinity, backoffMillis: backoffMillis(deliveries) }
      const { history, next } = afterDelivery({ ...entry.history, deliveries }, end, terms)
      if (next === "dead") this.dead.add({ ...entry, history, expiresAtMillis: Infinity })
      else this.backoffs.add({ ...entry, history }, Math.min(now + next, entry.expiresAtMillis), fiber.context)
      this.requeueDue(now)
      const subject = `Space ${JSON.stringify(this.name)}: tuple ${entry.stamp}`
      return next === "dead" ? warnOfDeadLetter(subject, history) : Effect.void
    })
    // `redeliverAfter` may throw, which must not lose the tuple.
    return Effect.tapDefect(ended, () => Effect.sync(() => this.undoTake(entry)))
  }

  /** Requeues the tuples whose backoff is over by `dueMillis`. */
  private requeueDue(now: number, dueMillis = now): void {
    // An expired tuple does not go back, because a waiting taker would get it.
    for (const entry of this.backoffs.takeDue(dueMillis)) if (entry.expiresAtMillis > now) this.table.requeue(entry)
    this.setTimer()
    this.resumeWaiters()
  }

  private setTimer(): void {
    this.backoffs.setTimer(this.backoffs.size > 0 && this.table.waitingCount > 0)
  }

  /** Whether a tuple can expire, or is in backoff. Otherwise no operation reads the clock. */
  private get dependsOnTime(): boolean {
    return this.expiringTuples > 0 || this.backoffs.size > 0
  }

  /**
   * Returns the time, and requeues the tuples that are due. The caller runs this as a step of its own, so a fiber that
   * is about to yield does that here, before it takes a tuple.
   */
  private now(): Effect.Effect<number> {
    if (!this.dependsOnTime) return Effect.succeed(0)
    return Effect.map(Clock.currentTimeMillis, (now) => {
      if (this.backoffs.size > 0) this.requeueDue(now)
      return now
    })
  }

  /**
   * Implements `take` and `read`. The fiber must not yield between the removal of a tuple and its return, because an
   * interruption there would lose the tuple.
   */
  private match<A>(
    template: unknown,
    isTake: boolean,
    toResult: (entry: Entry<T>) => A,
    isOfWorker = false
  ): Effect.Effect<A, StoreError> {
    const search = (now: number) => this.matchNow(template, isTake, now, toResult, isOfWorker)
    return Effect.withFiber((fiber) => {
      const refused = isTake ? refuseChange(fiber) : undefined
      if (refused !== undefined) return refused
      // The fast path. `isPauseNear` says that the scheduler may make this fiber yield within its next few steps.
      if (!this.dependsOnTime && !isPauseNear(fiber)) return search(0)
      return Effect.flatMap(this.now(), (now) => withoutYield(Effect.suspend(() => search(now))))
    })
  }

  /** Looks for a match and joins the queue in one step, so that no tuple is missed in between. */
  private matchNow<A>(
    template: unknown,
    isTake: boolean,
    now: number,
    toResult: (entry: Entry<T>) => A,
    isOfWorker: boolean
  ): Effect.Effect<A, StoreError> {
    const found = this.takeOldest(template, isTake, now, isOfWorker)
    if (StoreError.is(found)) return Effect.fail(found)
    if (found !== undefined) return Effect.succeed(toResult(found))
    const compiled = this.compileOrError(template)
    if (StoreError.is(compiled)) return Effect.fail(compiled)
    if (this.table.waitingCount >= this.limits.maxWaiters) return Effect.fail(this.refusalAt("maxWaiters"))
    return Effect.map(this.waitInQueue(compiled, template as ReadonlyArray<unknown>, isTake), toResult)
  }

  /** Returns the oldest match, and removes it if `isTake`. */
  private takeOldest(
    template: unknown,
    isTake: boolean,
    now: number,
    isOfWorker: boolean
  ): Entry<T> | StoreError | undefined {
    const compiled = this.compileOrError(template)
    if (StoreError.is(compiled)) return compiled
    const found = this.catchTemplateErrors(() => this.table.find(isOfWorker ? ofWorker(compiled) : compiled, now))
    if (isTake && found !== undefined && !StoreError.is(found)) this.table.remove(found)
    return found
  }

  /** Waits in the queue. If the wait is interrupted after a delivery, the tuple goes back to its old position. */
  private waitInQueue(
    template: Compiled,
    givenTemplate: ReadonlyArray<unknown>,
    isTake: boolean
  ): Effect.Effect<Entry<T>, StoreError> {
    let result: Effect.Effect<Entry<T>, StoreError> | undefined
    let delivered: Entry<T> | undefined
    let resume: (() => void) | undefined
    const settle = (outcome: Effect.Effect<Entry<T>, StoreError>): void => {
      result = outcome
      this.pendingCallbacks.push(() => resume?.())
    }
    const waiter = this.table.wait({
      template,
      takes: isTake,
      templateText: givenTemplate.map(Template.fieldToText),
      deliver: (entry) => settle(Effect.succeed((delivered = entry))),
      fail: (error) => settle(Effect.fail(this.predicateFailed(error)))
    })
    this.setTimer()
    const wait = Effect.callback<Entry<T>, StoreError>((done) => {
      if (result !== undefined) done(result)
      else resume = () => done(result!)
    })
    return Effect.onExitPrimitive(wait, (exit): undefined => {
      extendBudget(Fiber.getCurrent()!)
      this.table.cancel(waiter)
      this.setTimer()
      if (Exit.isFailure(exit) && isTake && delivered !== undefined) this.undoTake(delivered)
    })
  }

  private matchAll<A>(
    template: unknown,
    isTake: boolean,
    limit: number | undefined,
    toResult: (found: ReadonlyArray<Entry<T>>) => A
  ): Effect.Effect<A, StoreError> {
    const search = (now: number): Effect.Effect<A, StoreError> => {
      const compiled = this.compileOrError(template)
      if (StoreError.is(compiled)) return Effect.fail(compiled)
      const found = this.catchTemplateErrors(() => this.table.findAll(compiled, now, limit))
      if (StoreError.is(found)) return Effect.fail(found)
      if (isTake) for (const entry of found) this.table.remove(entry)
      return Effect.succeed(toResult(found))
    }
    return Effect.flatMap(isTake ? outsideTransaction(() => this.now()) : this.now(), (now) =>
      withoutYield(Effect.suspend(() => search(now)))
    )
  }

  private move(template: unknown, into: TupleSpace<T, any, any>, isTake: boolean): Effect.Effect<number, StoreError> {
    if (!Space.is(into)) {
      const message = `Tuples of the local space "${this.name}" can't go to "${into.name}", which is not local. Nothing was moved or copied. Take or read them, then use out`
      return Effect.fail(invalidInput(message))
    }
    return Effect.flatMap(
      outsideTransaction(() => this.matchAll(template, false, undefined, identity)),
      (found) => {
        const invalid = found.find(({ tuple }) => !into.isTuple(tuple))
        if (invalid !== undefined) return Effect.fail(into.invalidTuple(invalid.tuple))
        if (!into.hasRoom(isTake && into === this ? 0 : found.length)) return Effect.fail(into.refusalAt("maxTuples"))
        for (const entry of found) {
          if (isTake) this.table.remove(entry)
          if (entry.expiresAtMillis !== Infinity) into.expiringTuples++
          into.add(entry.tuple, entry.expiresAtMillis)
        }
        into.resumeWaiters()
        return Effect.succeed(found.length)
      }
    )
  }

  private compileOrError(template: unknown): Compiled | StoreError {
    if (!Array.isArray(template)) return this.badTemplate("a template must be an array")
    const mismatch = arityMismatch(this.arities, template.length)
    if (mismatch !== undefined) return this.badTemplate(mismatch)
    return this.catchTemplateErrors(() => Template.compile(template, this.predicates))
  }

  private catchTemplateErrors<A>(search: () => A): A | StoreError {
    try {
      return search()
    } catch (error) {
      if (Template.PredicateFailed.is(error)) return this.predicateFailed(error)
      if (Template.InvalidField.is(error)) return this.badTemplate(error.message)
      throw error
    }
  }

  /**
   * Resumes the fibers that have received a tuple. They continue immediately and may use the space, so call this only
   * at the end of a change. If they cause further callbacks, the same loop runs these. So fibers that alternately add
   * and take don't nest ever deeper on one stack.
   */
  private resumeWaiters(): void {
    if (this.isRunningCallbacks || this.pendingCallbacks.length === 0) return
    this.isRunningCallbacks = true
    for (let i = 0; i < this.pendingCallbacks.length; i++) this.pendingCallbacks[i]!()
    this.pendingCallbacks = []
    this.isRunningCallbacks = false
  }

  private predicateFailed(error: Template.PredicateFailed): StoreError {
    return this.badTemplate(`${error.message}. No tuple was taken`)
  }

  private badTemplate(detail: string): StoreError {
    return invalidInput(`Invalid template for "${this.name}": ${detail}`)
  }

  private invalidTuple(tuple: unknown): StoreError {
    const message = `This value is not a tuple of space "${this.name}", and was not added: ${this.describe(tuple)}`
    return invalidInput(message)
  }

  private refusalAt(limit: "maxWaiters" | "maxTuples"): StoreError {
    const max = this.limits[limit]
    const what =
      limit === "maxWaiters" ? "waiting takes and reads" : "tuples, including those that are leased, in backoff or dead"
    const message = `Space "${this.name}" is at its limit of ${max} ${what} (${limit}). This one was refused. Retry later, or raise ${limit}`
    return limit === "maxWaiters"
      ? overloaded(message, { limit, max })
      : limitExceeded(message, { limit, max, actual: max + 1 })
  }
}

/** Returns the tuple of an entry. The caller has checked that it matches `P`. */
const tupleOf = <T, P>(entry: Entry<T>): Match<T, P> => entry.tuple as Match<T, P>

const firstTuple = <T, P>([first]: ReadonlyArray<Entry<T>>): Option.Option<Match<T, P>> =>
  first === undefined ? Option.none() : Option.some(tupleOf<T, P>(first))
