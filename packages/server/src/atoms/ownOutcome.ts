/**
 * Makes a React hook with `mode: "promise"` return the outcome of its own call. `mutation.ts` uses it.
 *
 * Such a hook writes to the atom, subscribes immediately, and takes the first value that is not `waiting`. But an atom
 * has one value for all listeners, so calls that overlap would share an outcome. Effect lets no atom see a
 * subscription, so this file wraps `subscribe` of the registry.
 */
import type { Fiber } from "effect/Fiber"
import { memoize } from "effect/Function"
import * as AsyncResult from "effect/reactivity/AsyncResult"
import type { Atom } from "effect/reactivity/Atom"
import type { AtomRegistry } from "effect/reactivity/AtomRegistry"

type Call = Fiber<unknown, unknown>

/**
 * Wraps the registry's `subscribe`, once. Returns a map from each atom that was just written to the call which that
 * write has started. The next subscriber of the atom removes the entry.
 */
const newCallsIn = memoize((registry: AtomRegistry) => {
  const calls = new Map<Atom<unknown>, Call>()
  const subscribe = registry.subscribe.bind(registry)
  const wrapped: typeof subscribe<any> = (atom, listener, options) => {
    let call = calls.get(atom)
    if (call === undefined || options?.immediate) return subscribe(atom, listener, options)
    calls.delete(atom)
    const notifyOutcome = () => {
      const exit = call?.pollUnsafe()
      if (exit === undefined) return
      call = undefined
      listener(AsyncResult.fromExit(exit))
    }
    // The atom may not change any more: the call has ended already, or its runtime was refreshed.
    call.addObserver(() => queueMicrotask(notifyOutcome))
    const stopOutcome = subscribe(atom, notifyOutcome)
    const stopValues = subscribe(atom, listener)
    return () => {
      call = undefined
      stopOutcome()
      stopValues()
    }
  }
  Object.assign(registry, { subscribe: wrapped })
  return calls
})

/**
 * Call this at the end of a write. A listener that subscribes before the next microtask also gets the outcome of
 * `call`.
 */
export const offerOutcome = (registry: AtomRegistry, atom: Atom<unknown>, call: Call): void => {
  const calls = newCallsIn(registry).set(atom, call)
  queueMicrotask(() => calls.delete(atom))
}
