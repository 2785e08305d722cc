/** Gives each call of a batch the trace of its caller, and the spans that it would have alone. */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Fiber from "effect/Fiber"
import * as Scope from "effect/Scope"
import * as Tracer from "effect/Tracer"
import { isTraced, makeRedactedSpan } from "@weft/domain/internal/client"
import { batchTag, type BatchPayload, sizeOf } from "../../../collections/batches/batches.ts"
import type { AnyEffect } from "../PipelinedCall.ts"

/** The options of the span that `effect/rpc` gives a call. */
export const serverSpanOf = (label: string): Tracer.SpanOptionsNoTrace => ({
  kind: "server",
  attributes: { "rpc.system.name": "effect_rpc", "rpc.method": label }
})

/** Gives a batch a span with the number of its calls. These have spans of their own. */
export const withBatchSpan = ({ calls = [], tag = batchTag }: Partial<BatchPayload>, batch: AnyEffect): AnyEffect => {
  const { attributes, kind } = serverSpanOf(tag)
  const options = { kind, root: true, attributes: { ...attributes, "weft.batch.size": sizeOf({ calls }) } }
  return Effect.withSpan(batch, batchTag, { ...options, captureStackTrace: false })
}

/** Returns the name of a call's spans, and the options of each from the outside in. */
type SpansOf = (index: number) => { readonly name: string; readonly options: ReadonlyArray<Tracer.SpanOptionsNoTrace> }

export class CallSpans {
  private readonly spansOf: SpansOf
  private readonly callers: BatchPayload["spans"]
  private readonly open = new Map<number, { readonly scope: Scope.Closeable; span: Tracer.AnySpan | undefined }>()

  private constructor(callers: BatchPayload["spans"], spansOf: SpansOf) {
    this.spansOf = spansOf
    this.callers = callers
  }

  /** Returns `undefined` if neither the server nor a caller traces. */
  static of(fiber: Fiber.Fiber<unknown, unknown>, callers: BatchPayload["spans"], spansOf: SpansOf) {
    return callers !== undefined || isTraced(fiber) ? new CallSpans(callers, spansOf) : undefined
  }

  /** Runs a body in the spans of its call. They begin with its first run. */
  around(index: number, body: AnyEffect): AnyEffect {
    return Effect.gen({ self: this }, function* () {
      let call = this.open.get(index)
      if (call === undefined) {
        const caller = this.callers?.[index]
        this.open.set(
          index,
          (call = { scope: Scope.makeUnsafe(), span: caller ? Tracer.externalSpan(caller) : undefined })
        )
        const { name, options } = this.spansOf(index)
        for (const each of isTraced(yield* Effect.fiber) ? options : []) {
          const parent = call.span === undefined ? { root: true } : { parent: call.span }
          call.span = yield* Scope.provide(makeRedactedSpan(name, { ...each, ...parent }), call.scope)
        }
      }
      return yield* call.span === undefined ? body : Effect.withParentSpan(body, call.span)
    })
  }

  /** Like `around`, for a body that runs only once. The spans end with it. */
  once(index: number, body: AnyEffect): AnyEffect {
    return Effect.onExitPrimitive(this.around(index, body), (exit) => {
      const call = this.open.get(index)
      return call && Scope.close(call.scope, exit)
    })
  }

  /** A call without an exit has not run in this group. */
  end(exitOf: (index: number) => Exit.Exit<unknown, unknown> | undefined): Effect.Effect<void> {
    return Effect.forEach(this.open, ([index, { scope }]) => Scope.close(scope, exitOf(index) ?? Exit.interrupt()), {
      discard: true
    })
  }
}
