/** Gives each call of a group the trace of its caller, and the spans that it would have alone. */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Scope from "effect/Scope"
import * as Tracer from "effect/Tracer"
import { isTraced, makeRedactedSpan } from "@weft/domain/internal/client"
import type { BatchPayload } from "../../../collections/batches/batches.ts"
import type { AnyEffect } from "../PipelinedCall.ts"

export class CallSpans {
  private readonly name: string
  private readonly options: ReadonlyArray<Tracer.SpanOptionsNoTrace>
  private readonly callers: BatchPayload["spans"]
  private readonly open = new Map<number, { readonly scope: Scope.Closeable; span: Tracer.AnySpan | undefined }>()

  /** `options` has those of each span of a call, from the outside in. */
  constructor(name: string, options: ReadonlyArray<Tracer.SpanOptionsNoTrace>, callers: BatchPayload["spans"]) {
    this.name = name
    this.options = options
    this.callers = callers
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
        for (const options of isTraced(yield* Effect.fiber) ? this.options : []) {
          const parent = call.span === undefined ? { root: true } : { parent: call.span }
          call.span = yield* Scope.provide(makeRedactedSpan(this.name, { ...options, ...parent }), call.scope)
        }
      }
      return yield* call.span === undefined ? body : Effect.withParentSpan(body, call.span)
    })
  }

  /** A call without an exit has not run in this group. */
  end(exitOf: (index: number) => Exit.Exit<unknown, unknown> | undefined): Effect.Effect<void> {
    return Effect.forEach(this.open, ([index, { scope }]) => Scope.close(scope, exitOf(index) ?? Exit.interrupt()), {
      discard: true
    })
  }
}
