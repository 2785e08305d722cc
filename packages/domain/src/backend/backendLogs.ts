/** Lets a store that retries its calls by itself share one `OutageLog` with all its engines. */
import * as Effect from "effect/Effect"
import * as FiberSet from "effect/FiberSet"
import { descriptionsOf } from "./copies.ts"
import { OutageLog } from "./OutageLog.ts"

/** The log of each backend that has one. A backend that wraps another one with `...` keeps it. */
export const backendLogs = /* @__PURE__ */ descriptionsOf<OutageLog>("backend's log")

/**
 * Makes the log of a backend. Call it once the store is open: before that, the caller gets the error. Several stores
 * may share their connections, which report to all `listeners`. The log is one of these until the scope closes. `probe`
 * is a cheap call that shows whether the store responds again.
 */
export const makeBackendLog = Effect.fnUntraced(function* (
  probe: Effect.Effect<unknown, unknown>,
  listeners?: Set<OutageLog>
) {
  const log = new OutageLog({ label: "the store", probe, fork: yield* FiberSet.makeRuntime() })
  yield* Effect.addFinalizer(() => Effect.sync(() => listeners?.delete(log)))
  listeners?.add(log)
  return log
})
