/** Protects work that only the page's memory has. */
import * as Effect from "effect/Effect"

const page: Partial<EventTarget> = globalThis as object

/** While `work` runs, the browser asks the user before it closes, reloads or leaves the page. */
export const warnOnLeave = <A, E>(work: Effect.Effect<A, E>): Effect.Effect<A, E> => {
  const warn = (event: Event): void => event.preventDefault()
  return Effect.acquireUseRelease(
    Effect.sync(() => page.addEventListener?.("beforeunload", warn)),
    () => work,
    () => Effect.sync(() => page.removeEventListener?.("beforeunload", warn))
  )
}
