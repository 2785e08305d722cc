/**
 * The atom that calls a function. `Atom.fn` would interrupt a call when the next one begins. With `concurrent`, it would
 * show the result of the oldest call (`findings/effect-atom-concurrent-result.sh`).
 */
import * as Effect from "effect/Effect"
import type * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import * as AsyncResult from "effect/reactivity/AsyncResult"
import * as Atom from "effect/reactivity/Atom"
import * as AtomRegistry from "effect/reactivity/AtomRegistry"
import type { Remote } from "../client/Remote.ts"
import type { CallOptions } from "../collections/serverFunction.ts"
import type { Client, Result, Updates, View } from "./view.ts"

/** The calls of one atom that overlap. */
class Calls<A> {
  #started = 0
  #open = 0
  #outcome: Result<A> = AsyncResult.initial()

  get result(): Result<A> {
    return this.#open === 0 ? this.#outcome : AsyncResult.waiting(this.#outcome)
  }

  /** Returns the function that ends the call. */
  start(): (exit: Exit.Exit<A, unknown>) => void {
    if (this.#open++ === 0) this.#outcome = AsyncResult.initial()
    const number = ++this.#started
    return (exit) => {
      this.#open--
      // The success of another call must not hide a failure.
      if (this.#outcome._tag === "Failure") return
      if (exit._tag === "Failure" || number === this.#started) this.#outcome = AsyncResult.fromExit(exit)
    }
  }
}

interface State<A> {
  readonly calls: Calls<A>
  /** Calls that begin without a client wait for the next one. */
  readonly hasClient: boolean
  readonly registry: AtomRegistry.AtomRegistry
}

export interface MutationOptions<P> {
  readonly optimistic?: ((payload: P) => Updates) | undefined
  readonly idempotencyKey?: ((payload: P) => string | undefined) | undefined
}

export const mutationAtom = <P, A, E>(
  view: View,
  call: (payload: P, options: CallOptions) => Effect.Effect<A, E, Remote>,
  { idempotencyKey: keyOf, optimistic }: MutationOptions<P> = {}
): Atom.Writable<Result<A>, P> => {
  const send = (payload: P, key: string | undefined, client: Client, registry: AtomRegistry.AtomRegistry) => {
    const { live, pending } = client
    const called = call(payload, { idempotencyKey: key })
    // After a double click, only one of the calls takes effect.
    const isRepeat = key !== undefined && [...pending].some((other) => other.handle === call && other.key === key)
    if (optimistic === undefined || isRepeat) return called
    const box = { updates: optimistic(payload), hasFailed: false, handle: call, key }
    pending.add(box)
    Atom.batch(() => registry.refresh(view.snapshot))
    const sent = Effect.onError(called, () => Effect.sync(() => (box.hasFailed = true)))
    return live.optimistic(sent, () => void pending.delete(box))
  }
  const state = Atom.readable((get): State<A> => {
    // After a refresh of the runtime, the next user must not see the results of the previous one.
    const before = Option.getOrUndefined(get.self<State<A>>())
    const calls = before?.hasClient === false ? before.calls : new Calls<A>()
    return { calls, hasClient: get(view.client)._tag === "Success", registry: get.registry }
  })
  return Atom.writable(
    (get) => get(state).calls.result,
    (context, payload) => {
      const { calls, registry } = context.get(state)
      const end = calls.start()
      context.refreshSelf()
      const sent = Effect.suspend(() => {
        // The key may come from the state of a form, which can change while the call waits for a client.
        const key = keyOf?.(payload)
        return Effect.flatMap(AtomRegistry.getResult(registry, view.client), (client) =>
          Effect.provideContext(send(payload, key, client, registry), client.context)
        )
      })
      Effect.runFork(sent).addObserver((exit) => {
        end(exit)
        context.refreshSelf()
      })
    }
  )
}
