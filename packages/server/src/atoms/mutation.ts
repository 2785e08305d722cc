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

export const mutationAtom = <P, A, E>(
  view: View,
  call: (payload: P) => Effect.Effect<A, E, Remote>,
  optimistic: ((payload: P) => Updates) | undefined
): Atom.Writable<Result<A>, P> => {
  const send = (payload: P, { live, pending }: Client, registry: AtomRegistry.AtomRegistry) => {
    if (optimistic === undefined) return call(payload)
    const box = { updates: optimistic(payload), hasFailed: false }
    pending.add(box)
    Atom.batch(() => registry.refresh(view.snapshot))
    const sent = Effect.onError(call(payload), () => Effect.sync(() => (box.hasFailed = true)))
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
      const sent = Effect.flatMap(AtomRegistry.getResult(registry, view.client), (client) =>
        Effect.provideContext(send(payload, client, registry), client.context)
      )
      Effect.runFork(sent).addObserver((exit) => {
        end(exit)
        context.refreshSelf()
      })
    }
  )
}
