/**
 * Makes a failure name the user's function and its file, as a failure inside `Effect.fn` does.
 *
 * `Effect.fn` captures a stack for each call, which takes longer than a transaction in memory. Here the stack is
 * captured once, where the function is defined, and only a call that fails gets a frame. Clients of a server use this
 * too, so it imports nothing of the engine.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import type { StackFrame } from "effect/References"
import { frameOf, framesOf, withFrames } from "./stackFrames.ts"

/** Returns a file and a line, if they are known. */
export type CallSite = StackFrame["stack"]

/** The frames of `callSite`, of its caller, and of the user's code. */
const capturedFrames = 3

/** Captures from where the calling function was called. Call it directly in a public function. */
export const callSite = (): CallSite => {
  const limit: number = Reflect.get(Error, "stackTraceLimit")
  // `Reflect.set` does not throw if `Error` is frozen.
  if (limit > 0) Reflect.set(Error, "stackTraceLimit", capturedFrames)
  const error = new Error()
  if (limit > 0) Reflect.set(Error, "stackTraceLimit", limit)
  return () => {
    // Only V8 begins a stack with the name of the error.
    const lines = error.stack?.replace(/^Error.*\n/, "").split("\n")
    return lines?.[capturedFrames - 1]?.trim()
  }
}

export class Definition {
  private readonly name: string
  private readonly site: CallSite

  constructor(name: string, site: CallSite) {
    this.name = name
    this.site = site
  }

  /** For `Tx.fn`, and for a server's function or query. `Effect.fn` gives such a frame the same name. */
  static ofFunction(name: string, site: CallSite): Definition {
    return new Definition(`${name} (definition)`, site)
  }

  /** For the handler of a job queue, or of another `kind` of collection. */
  static ofHandler(
    collection: string,
    { name }: { readonly name: string },
    site: CallSite,
    kind = "job queue"
  ): Definition {
    return new Definition(`${name || "handler"} of ${kind} ${JSON.stringify(collection)}`, site)
  }

  /** Adds the frame of this function to the failures of a call. */
  around<A, E, R>(call: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> {
    // If an interruption skips a handler, Effect drops the errors of the cause. So without the mask, an interrupted
    // commit would lose its `CommitUnknown`.
    return Effect.uninterruptibleMask((restore) => this.aroundUnmasked(restore(call)))
  }

  /** The same for a call that adds no error to an interruption. It takes a quarter of the time. */
  aroundUnmasked<A, E, R>(call: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> {
    return Effect.catchCause(call, this.failWithFrame)
  }

  private readonly failWithFrame = <E>({ reasons }: Cause.Cause<E>): Effect.Effect<never, E> =>
    Effect.withFiber(({ cache }) =>
      Effect.failCause(Cause.fromReasons(reasons.map((reason) => this.addFrame(reason, cache.stackFrame))))
    )

  /** Puts the frame between those from inside the call and those of its caller. A recursion gets only one. */
  private addFrame<E>(reason: Cause.Reason<E>, caller: StackFrame | undefined): Cause.Reason<E> {
    // Effect would add a changed interruption to the cause again.
    if (reason._tag === "Interrupt") return reason
    const inner = framesOf(frameOf(reason), caller)
    if (inner.some(({ stack }) => stack === this.site)) return reason
    return withFrames(reason, [...inner, { name: this.name, stack: this.site }], caller)
  }
}
