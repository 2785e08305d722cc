/**
 * Lets a consumer wait until its stream listens: until the stream is subscribed, and will miss no later commit. A
 * stream that begins "now" asks its store for the current position, which takes round trips. What others commit
 * meanwhile may lie before its start. Browsers load this, so it imports nothing of the engine.
 */
import * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { identity } from "effect/Function"
import * as Latch from "effect/Latch"
import * as Queue from "effect/Queue"
import type * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"

const OnListening = /* @__PURE__ */ Context.Reference<Effect.Effect<unknown>>("@weft/OnListening", {
  defaultValue: () => Effect.void
})

/** A stream runs this as soon as it knows where it begins. It is idempotent. */
export const reportListening: Effect.Effect<unknown> = /* @__PURE__ */ Effect.flatten(OnListening)

type Announce = <A, E, R>(source: Stream.Stream<A, E, R>) => Stream.Stream<A, E, R>

/**
 * Registers a stream with the surrounding `listen`, which then waits for that stream, too. Otherwise `listen` would
 * return as soon as the first of several merged streams listens.
 */
const Announce = /* @__PURE__ */ Context.Reference<Announce>("@weft/AnnounceToListen", { defaultValue: () => identity })

/** Once this stream has been started, `listen` waits until it calls `reportListening`, or has its first element. */
export const listenable = <A, E, R>(source: Stream.Stream<A, E, R>): Stream.Stream<A, E, R> =>
  Stream.unwrap(Effect.map(Announce, (announce) => announce(source)))

/** Merges streams. `listen` waits for all of them, however late their fibers start. */
export const mergeListenable = <A, E, R>(sources: ReadonlyArray<Stream.Stream<A, E, R>>): Stream.Stream<A, E, R> =>
  Stream.unwrap(
    Effect.map(Announce, (announce) => Stream.mergeAll(sources.map(announce), { concurrency: "unbounded" }))
  )

/**
 * Registers each stream as a latch in `starting`, until the stream calls `reportListening`, emits an element, or ends.
 */
const announceIn =
  (starting: Set<Latch.Latch>): Announce =>
  (source) => {
    const started = Latch.makeUnsafe()
    starting.add(started)
    const release = Effect.suspend(() => {
      starting.delete(started)
      return started.open
    })
    const reporting = Effect.map(OnListening, (outer) => {
      const report = Effect.andThen(release, outer)
      return source.pipe(
        Stream.provideService(OnListening, report),
        Stream.onFirst(() => report),
        Stream.ensuring(release)
      )
    })
    return Stream.unwrap(reporting)
  }

/**
 * Waits until all registered streams listen. A merge forks a fiber for each stream, and the yield lets those fibers run
 * that have not registered their streams yet.
 */
const untilAllListen = /* @__PURE__ */ Effect.fnUntraced(function* (starting: ReadonlySet<Latch.Latch>) {
  do {
    for (const started of starting) yield* started.await
    yield* Effect.yieldNow
  } while (starting.size > 0)
})

/** This many elements are buffered for the consumer. Then the stream pauses, and later ones stay in the store. */
const bufferElements = 16

/**
 * Starts a stream, and returns it once it listens, as `PubSub.subscribe` does. It then has everything that commits
 * afterwards, in any process. It runs until the scope ends. Each run of the result continues where the last one
 * stopped.
 *
 * Use it for `changes`, `messages`, `events` and `notify`, also of remote handles, and also after `Stream.map` or
 * `Stream.filter`. For any other stream, it waits for the first element.
 *
 * After `Stream.merge`, `Stream.mergeAll` or `merge` of partitions, it waits for all streams. It can't know of a stream
 * that starts later, such as after an effect that waits, or in a nested merge. Call `listen` for each such stream
 * first.
 *
 * - Errors: those with which the stream fails before it listens.
 * - Conflicts: none.
 * - Cost: that of the stream.
 *
 * @example
 * ```ts run
 * import { Effect, Schema, Stream } from "effect"
 * import { Changes, DTopic, Store } from "@weft/domain"
 *
 * const news = DTopic.make("news", { value: Schema.String })
 *
 * const program = Effect.gen(function* () {
 *   const messages = yield* Changes.listen(news.messages())
 *   yield* news.publish("hello") // from any process
 *   const [first] = yield* Stream.runCollect(Stream.take(messages, 1))
 *   console.log(first?.value) // => hello
 * })
 *
 * await program.pipe(Effect.scoped, Effect.provide(Store.layerMemory), Effect.runPromise)
 * ```
 */
export const listen = <A, E, R>(self: Stream.Stream<A, E, R>): Effect.Effect<Stream.Stream<A, E>, E, R | Scope.Scope> =>
  Effect.gen(function* () {
    const listening = yield* Deferred.make<void>()
    const report = Deferred.succeed(listening, undefined)
    const starting = new Set<Latch.Latch>()
    const ended = yield* Deferred.make<void, E>()
    const queue = yield* self.pipe(
      Stream.provideContext(Context.make(OnListening, report).pipe(Context.add(Announce, announceIn(starting)))),
      Stream.onFirst(() => report),
      Stream.onExit((exit) => Deferred.done(ended, Exit.asVoid(exit))),
      Stream.toQueue({ capacity: bufferElements })
    )
    yield* Effect.raceFirst(Effect.andThen(Deferred.await(listening), untilAllListen(starting)), Deferred.await(ended))
    // A consumer that stops within a chunk would drop the rest of it. So each chunk has one element.
    return Stream.fromPull(Effect.succeed(Effect.map(Queue.take(queue), (element) => [element] as const)))
  })
