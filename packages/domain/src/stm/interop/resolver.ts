/**
 * Implements `Tx.resolver`. Effect collects the requests of many callers into one batch, and runs it with the services
 * of the first caller. Each request must run in the transaction of its own caller instead. So this splits a batch into
 * one sub-batch for each transaction, at the moment when the batch runs.
 *
 * A `batchKey` would keep the callers apart, too. But it would be lost if the user added `RequestResolver.grouped`,
 * which replaces the key.
 */
import type { NonEmptyArray } from "effect/Array"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import type * as Request from "effect/Request"
import type * as RequestResolver from "effect/RequestResolver"
import type { AnyFiber } from "./fibers.ts"
import { attemptAround, type GuardedAttempt } from "./GuardedAttempt.ts"
import { assignWork, type SharedWork, sharedWorkOf } from "./sharedWork.ts"

/** What is known of a request when its caller makes it. */
interface Origin {
  /** The caller's attempt. Unlike the one in its context, that may be a savepoint of the user's SQL. */
  readonly attempt: object | undefined
  /** Set if the caller is shared work itself, such as the lookup of a cache. */
  readonly work: SharedWork | undefined
  /** `withCache` and `persisted` replace this function of a request, to keep the result. */
  readonly complete: unknown
}

/** `Fences` has the locks under which a caller runs. */
export const perTransaction = <A extends Request.Any>(
  self: RequestResolver.RequestResolver<A>,
  attemptOf: (fiber: AnyFiber) => GuardedAttempt | undefined,
  Fences: Context.Key<never, object>
): RequestResolver.RequestResolver<A> => {
  type Entry = Request.Entry<A>
  const origins = new WeakMap<Entry, Origin>()

  const preCheck = (entry: Entry): boolean => {
    const caller = Fiber.getCurrent()
    const attempt = caller?.context === entry.context ? attemptOf(caller) : undefined
    origins.set(entry, { attempt, work: attempt && sharedWorkOf(caller!, attempt), complete: entry.completeUnsafe })
    return self.preCheck?.(entry) ?? true
  }

  /** Requests outside of transactions share a batch if they run under the same locks. */
  const subBatchKeyOf = (entry: Entry): object =>
    origins.get(entry)?.attempt ??
    attemptAround(entry) ??
    Context.getOrUndefined(entry.context, Effect.Transaction) ??
    Context.get(entry.context, Fences)

  /** Returns the shared work that gets a result of these requests, if any. */
  const workOf = (entries: ReadonlyArray<Entry>, keepers: SharedWork["keepers"]): SharedWork | undefined => {
    for (const entry of entries) {
      const origin = origins.get(entry)
      // `RequestResolver.race` around this resolver skips `preCheck`.
      if (origin === undefined) return { kind: "batch", keepers }
      if (origin.work !== undefined) return origin.work
      if (origin.complete !== entry.completeUnsafe) return { kind: "cache", keepers }
    }
    return undefined
  }

  const runSubBatch = (entries: NonEmptyArray<Entry>, key: unknown, batch: Fiber.Fiber<unknown, unknown>) =>
    Effect.withFiber((fiber) => {
      assignWork(fiber, () => workOf(entries, [batch, fiber]))
      return self.runAll(entries, key)
    }).pipe(
      Effect.setContext(entries[0].context),
      Effect.onError((cause) =>
        Effect.sync(() => entries.forEach((entry) => entry.completeUnsafe(Exit.failCause(cause))))
      )
    )

  const runAll = Effect.fnUntraced(function* (entries: NonEmptyArray<Entry>, key: unknown) {
    const subBatches = new Map<object, NonEmptyArray<Entry>>()
    for (const entry of entries) {
      const subBatch = subBatches.get(subBatchKeyOf(entry))
      if (subBatch === undefined) subBatches.set(subBatchKeyOf(entry), [entry])
      else subBatch.push(entry)
    }
    const batch = yield* Effect.fiber
    yield* Fiber.awaitAll(
      yield* Effect.forEach(subBatches.values(), (subBatch) => Effect.forkChild(runSubBatch(subBatch, key, batch)))
    )
  })

  // This does what `RequestResolver.makeWith` does. Importing that module would make each process load Effect's SQL and
  // persistence.
  return Object.assign(Object.create(Object.getPrototypeOf(self)), self, { preCheck, runAll })
}
