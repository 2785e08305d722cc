/**
 * Marks Weft's background work, such as heartbeats and the loops of a worker, so that it makes no spans.
 *
 * Disabling the tracer would also silence the user's code that this work runs, such as the handler of a job. So the
 * mark names the span in which the work began, and doesn't apply inside any newer span.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Tracer from "effect/Tracer"

/** `undefined` if the work began outside any span. */
const UntracedSpan = Context.Reference<Tracer.AnySpan | undefined | "unmarked">("@weft/domain/UntracedSpan", {
  defaultValue: () => "unmarked"
})

const spanIn = (context: Context.Context<never>) => Context.getOrUndefined(context, Tracer.ParentSpan)

export const untracedContext = <R>(context: Context.Context<R>): Context.Context<R> =>
  Context.add(context, UntracedSpan, spanIn(context))

export const untraced = <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.updateContext(self, untracedContext<R>)

export const isUntraced = (context: Context.Context<never>): boolean =>
  Context.get(context, UntracedSpan) === spanIn(context)
