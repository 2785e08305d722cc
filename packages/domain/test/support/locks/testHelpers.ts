/**
 * Helpers for tests of locks. A test forks clients that request a lock and hold it until the test ends them, and checks
 * which of them have it.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import type * as Scope from "effect/Scope"
import { assert, it } from "vitest"
import type * as Lock from "../../../src/data/locks/LockTree.ts"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import { MomentStep, waitIterations } from "../internal/Interruptions.ts"

/** Options of the suite of tree locks. */
export interface Options {
  /** Returns a new tree at each call. */
  readonly tree: (options?: { readonly maxWaiters: number }) => Effect.Effect<Lock.Tree, unknown, Scope.Scope>
  /** Waits until every request that can be granted has been granted. For stores that answer later. */
  readonly settle?: Effect.Effect<void> | undefined
  /** Distance between two moments at which a caller is interrupted. Default 1: at every one. */
  readonly momentStep?: number | undefined
}

/** Like `Options`, for any kind of lock. */
export interface HelperOptions<Subject> {
  /** Returns something new to test at each call. */
  readonly make: () => Effect.Effect<Subject, unknown, Scope.Scope>
  /** Waits until every request that can be granted has been granted. For stores that answer later. */
  readonly settle?: Effect.Effect<void> | undefined
  /** Distance between two moments at which a caller is interrupted. Default 1: at every one. */
  readonly momentStep?: number | undefined
}

type Failure = Lock.LockError | StoreError

/** A fiber that requests a lock and holds it until `end`. */
export interface Client {
  readonly fiber: Fiber.Fiber<void, Failure>
  /** Whether it has the lock. */
  readonly hasLock: () => boolean
  readonly end: Effect.Effect<void>
}

/** Time limit for what must happen, in milliseconds. */
const maxWaitMillis = 20_000

/** Iterations of the event loop in which a store in this process grants a lock. */
const minIterations = 100

/** Makes the helpers for one suite. */
export const makeHelpers = <Subject>(options: HelperOptions<Subject>) => {
  const pause = (millis: number) => Effect.promise(() => new Promise<void>((resolve) => setTimeout(resolve, millis)))
  // If the process was paused, the time limit has passed although the work had no chance to run.
  const settle = Effect.andThen(options.settle ?? Effect.void, waitIterations(minIterations))

  const requestLock = (lock: Lock.AnyLock) =>
    Effect.gen(function* () {
      const gate = yield* Deferred.make<void>()
      let hasLock = false
      const fiber = yield* Effect.forkChild(
        lock.withLock(
          Effect.suspend(() => {
            hasLock = true
            return Deferred.await(gate)
          })
        )
      )
      yield* settle
      const end = Effect.andThen(
        Deferred.succeed(gate, undefined),
        Effect.andThen(Effect.ignore(Fiber.join(fiber)), settle)
      )
      return { fiber, hasLock: () => hasLock, end } satisfies Client
    })

  /** Waits until a client has its lock. */
  const awaitLock = (client: Client) =>
    Effect.gen(function* () {
      for (let waited = 0; !client.hasLock() && waited < maxWaitMillis; waited += 5) yield* pause(5)
      assert.isTrue(client.hasLock(), "the client did not get its lock within 20 s")
    })

  /** Waits until nobody holds or requests a lock of the tree. Returns what is left after 20 seconds. */
  const waitUntilFree = (tree: Lock.Tree) =>
    Effect.gen(function* () {
      for (let waited = 0; waited < maxWaitMillis && (yield* tree.status).length > 0; waited += 5) yield* pause(5)
      return yield* tree.status
    })

  const test = (title: string, body: (subject: Subject) => Effect.Effect<void, unknown, Scope.Scope>) =>
    it(title, { timeout: 180_000 }, () =>
      Effect.flatMap(options.make(), body).pipe(
        Effect.scoped,
        Effect.provideService(MomentStep, options.momentStep ?? 1),
        Effect.runPromise
      )
    )

  /** One client holds a lock while a second one requests another. Checks whether the second has to wait. */
  const checkBlocking = (first: Lock.AnyLock, second: Lock.AnyLock, mustWait: boolean) =>
    Effect.gen(function* () {
      const a = yield* requestLock(first)
      yield* awaitLock(a)
      const b = yield* requestLock(second)
      if (mustWait) assert.isFalse(b.hasLock())
      else yield* awaitLock(b)
      yield* a.end
      yield* awaitLock(b)
      yield* b.end
    })

  const checkClaims = (tree: Lock.Tree, first: Lock.Claims, second: Lock.Claims, mustWait: boolean) =>
    checkBlocking(tree.request(first), tree.request(second), mustWait)

  return { awaitLock, waitUntilFree, requestLock, checkBlocking, settle, test, checkClaims }
}

export type Helpers<Subject> = ReturnType<typeof makeHelpers<Subject>>
