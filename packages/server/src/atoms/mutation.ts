/**
 * Makes the atom by which a browser client calls a function of the server. Each write to the atom is one call, whose
 * optimistic updates show in the live queries until the real change arrives (`view.ts`).
 *
 * Effect's `Atom.fn` is not suitable. It would interrupt a call when the next one begins. With `concurrent`, it would
 * show the result of the oldest call (Effect 4.2).
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Option from "effect/Option"
import * as AsyncResult from "effect/reactivity/AsyncResult"
import * as Atom from "effect/reactivity/Atom"
import * as AtomRegistry from "effect/reactivity/AtomRegistry"
import { checkOptions } from "@weft/domain/internal/client"
import { copyOf } from "../client/calls/copyOf.ts"
import { OnSend } from "../client/live/LiveQueries.ts"
import type { Remote } from "../client/Remote.ts"
import type { CallOptions } from "../collections/functions/serverFunction.ts"
import { offerOutcome } from "./ownOutcome.ts"
import type { Call, Client, PendingCall, Result, Updates, View } from "./view.ts"
import { warnOnLeave } from "./warnOnLeave.ts"

/**
 * Combines the overlapping calls of one atom into one result: the first failure, or else the result of the newest call.
 */
class Calls<A> {
  private started = 0
  private open = 0
  private outcome: Result<A> = AsyncResult.initial()

  get result(): Result<A> {
    return this.open === 0 ? this.outcome : AsyncResult.waiting(this.outcome)
  }

  /** Returns the function that ends the call. */
  start(): (exit: Exit.Exit<A, unknown>) => void {
    if (this.open++ === 0) this.outcome = AsyncResult.initial()
    const number = ++this.started
    return (exit) => {
      this.open--
      // The success of another call must not hide a failure.
      if (this.outcome._tag === "Failure") return
      if (exit._tag === "Failure" || number === this.started) this.outcome = AsyncResult.fromExit(exit)
    }
  }
}

interface State<A> {
  readonly calls: Calls<A>
  /**
   * Whether the runtime was being built when this state was made. Its calls then wait for the client, and the next
   * `State` inherits these calls.
   */
  readonly awaitsClient: boolean
  readonly registry: AtomRegistry.AtomRegistry
}

export interface MutationOptions<P> {
  readonly optimistic?: ((payload: P) => Updates) | undefined
  readonly idempotencyKey?: ((payload: P) => string | undefined) | undefined
  readonly warnOnLeave?: boolean | undefined
}

/** Sends a call, and shows it until the queries include it. */
const send = <A, E>(
  client: Client,
  callEffect: Effect.Effect<A, E, Remote>,
  call: Pick<Call, "handle" | "key" | "owner">,
  payload: unknown,
  predict: () => Updates | undefined
) => {
  const { context, counts, live, pending } = client
  // After a double click, two calls have one idempotency key. Only one takes effect, so only one shows its updates.
  const isRepeat =
    call.key !== undefined && [...pending].some(({ handle, key }) => handle === call.handle && key === call.key)
  const updates = (isRepeat ? undefined : predict()) ?? {}
  const pendingCall = { ...call, updates, hasFailed: false, shown: { payload, isSent: false } }
  const onSend = () => {
    if (pendingCall.shown.isSent) return
    pendingCall.shown = { payload, isSent: true }
    // Not now, because a listener could make a call in the middle of this one's send.
    queueMicrotask(() => client.show?.())
  }
  pending.add(pendingCall)
  counts.open++
  const mutation = live.mutate(
    Effect.provideService(callEffect, OnSend, onSend),
    () => void pending.delete(pendingCall)
  )
  const fiber = Effect.runForkWith(context)(mutation)
  fiber.addObserver((exit) => {
    pendingCall.hasFailed = Exit.isFailure(exit)
    if (pendingCall.hasFailed) counts.failed++
    counts.open--
    client.show?.()
  })
  // `show` notifies the listeners of the atoms, and one of them may make the next call immediately. So it must come
  // after `live.mutate` has queued this call, or the two calls would be sent in the wrong order.
  client.show?.()
  return Fiber.join(fiber)
}

export const mutationAtom = <P, A, E>(
  view: View,
  call: (payload: P, options: CallOptions) => Effect.Effect<A, E, Remote>,
  options: MutationOptions<P> = {}
) => {
  checkOptions("A mutation", options, { optimistic: true, idempotencyKey: true, warnOnLeave: true })
  const { idempotencyKey: keyOf, optimistic } = options
  const state = Atom.readable((get): State<A> => {
    // After a refresh of the runtime, the next user must not see the results of the previous one.
    const before = Option.getOrUndefined(get.self<State<A>>())
    const calls = before?.awaitsClient ? before.calls : new Calls<A>()
    return { calls, awaitsClient: get(view.client)._tag === "Initial", registry: get.registry }
  })
  /**
   * The fiber of the latest call. A write to an atom can't return a value, so the write stores the fiber here.
   * `promise` and `promiseExit` read it right after their own write.
   */
  let lastCall: Fiber.Fiber<A, unknown>
  const status: Atom.Writable<Result<A>, P> = Atom.writable(
    (get) => get(state).calls.result,
    (context, given: P) => {
      const payload = copyOf(given)
      const { calls, registry } = context.get(state)
      const end = calls.start()
      const sent = Effect.suspend(() => {
        // The key may come from the state of a form, which can change while the call waits for a client.
        const key = keyOf?.(payload)
        const callEffect = call(payload, { idempotencyKey: key })
        return Effect.flatMap(AtomRegistry.getResult(registry, view.client), (client) =>
          send(client, callEffect, { handle: call, key, owner: status }, payload, () => optimistic?.(payload))
        )
      })
      const mayBeLost = options.warnOnLeave === false
      const fiber = Effect.runFork(mayBeLost ? sent : warnOnLeave(context.get(view.tab).tab.count(sent)))
      context.refreshSelf()
      fiber.addObserver((exit) => {
        end(exit)
        context.refreshSelf()
      })
      lastCall = fiber
      offerOutcome(registry, atom, fiber)
    }
  )
  const notCalled: Result<A> = AsyncResult.initial()
  const atom = Atom.withServerValue(status, () => notCalled)
  const promiseAtom = <B>(run: (call: Effect.Effect<A, unknown>) => Promise<B>) =>
    Atom.readable(({ registry }) => (payload: P) => {
      registry.set(atom, payload)
      return run(Fiber.join(lastCall))
    })
  const nonePending: ReadonlyArray<PendingCall<P>> = []
  return Object.assign(atom, {
    pending: Atom.withServerValue(view.pendingOf(status), () => nonePending),
    promise: promiseAtom(Effect.runPromise),
    promiseExit: promiseAtom(Effect.runPromiseExit)
  })
}
