/**
 * Tells a subscriber when its stream listens. A stream that begins "now" asks its store where that is, which takes round
 * trips. What others commit meanwhile may lie before its start. Browsers load this, so it imports nothing of the engine.
 */
import * as Context from "effect/Context"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Queue from "effect/Queue"
import type * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"

const OnListening = /* @__PURE__ */ Context.Reference<Effect.Effect<unknown>>("@weft/OnListening", {
  defaultValue: () => Effect.void
})

/** A stream runs this as soon as it knows where it begins. To run it again does no harm. */
export const reportListening: Effect.Effect<unknown> = /* @__PURE__ */ Effect.flatten(OnListening)

/** So many elements wait for the consumer. Then the stream pauses, and later ones stay in the store. */
const bufferElements = 16

/**
 * Starts a stream, and returns it once it listens, as `PubSub.subscribe` does. It then has everything that commits
 * afterwards, in any process. It runs until the scope ends. Each run of the result goes on where the last one stopped.
 *
 * Use it for `changes`, `messages`, `events` and `notify`, also of remote handles, and also after `Stream.map` or
 * `Stream.filter`. For any other stream, it waits for the first element. To merge streams, call it for each one first.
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
    const listening = yield* Deferred.make<void, E>()
    const report = Deferred.succeed(listening, undefined)
    const queue = yield* self.pipe(
      Stream.provideService(OnListening, report),
      Stream.onFirst(() => report),
      Stream.onExit((exit) => Deferred.done(listening, Exit.asVoid(exit))),
      Stream.toQueue({ capacity: bufferElements })
    )
    yield* Deferred.await(listening)
    // A consumer that stops within a chunk would drop the rest of it. So each chunk has one element.
    return Stream.fromPull(Effect.succeed(Effect.map(Queue.take(queue), (element) => [element] as const)))
  })
