/**
 * Shares what the stores of one server have in common, such as connections, among all stores of this process. The
 * resources are reference counted. `PostgresBackend.ts` and `RedisBackend.ts` each have one instance.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Scope from "effect/Scope"
import { sharedByCopies } from "@weft/domain/internal/copies"

interface Entry<A, E> {
  readonly scope: Scope.Closeable
  readonly opening: Fiber.Fiber<A, E>
  users: number
}

/** A number for each object that has been part of a key. */
const objectIds = /* @__PURE__ */ sharedByCopies("resourceKeys", () => ({
  ids: new WeakMap<object, number>(),
  count: 0
}))

const isData = (value: object): boolean => Array.isArray(value) || Object.getPrototypeOf(value) === Object.prototype

/**
 * A replacer for `JSON.stringify`. It puts a number in place of each function and each instance of a class, which JSON
 * could not tell apart. It looks at the original value, because `toJSON` may hide a password.
 */
function byIdentity(this: Readonly<Record<string, unknown>>, name: string): unknown {
  const value = this[name]
  if (typeof value === "function" || (typeof value === "object" && value !== null && !isData(value))) {
    if (!objectIds.ids.has(value)) objectIds.ids.set(value, objectIds.count++)
    return { object: objectIds.ids.get(value) }
  }
  return value
}

export class SharedResources<A, E> {
  private readonly entries = new Map<string, Entry<A, E>>()

  /**
   * Returns the resource of a key until the scope closes. The first user opens it, with its own services, and the last
   * one closes it. Users that come during the opening share its result. A failure is not kept.
   *
   * Arrays and plain objects in the key are compared by their contents, and other objects by their identity.
   */
  use<R>(key: ReadonlyArray<unknown>, open: Effect.Effect<A, E, R>): Effect.Effect<A, E, R | Scope.Scope> {
    const id = JSON.stringify(key, byIdentity)
    const acquire = Effect.flatMap(Effect.context<R>(), (context) =>
      Effect.sync(() => {
        const entry = this.entries.get(id) ?? this.start(id, Effect.runForkWith(context), open)
        entry.users++
        return entry
      })
    )
    return Effect.flatMap(
      Effect.acquireRelease(acquire, (entry) => this.release(id, entry)),
      (entry) => Effect.onError(Fiber.join(entry.opening), () => Effect.sync(() => this.evictIfFailed(id, entry)))
    )
  }

  private start<R>(
    id: string,
    fork: (effect: Effect.Effect<A, E, R>) => Fiber.Fiber<A, E>,
    open: Effect.Effect<A, E, R>
  ): Entry<A, E> {
    const scope = Scope.makeUnsafe()
    // A fiber of its own, because the first user may be interrupted while others wait.
    const opening = fork(Effect.onError(Scope.provide(open, scope), () => Scope.close(scope, Exit.void)))
    const entry = { scope, opening, users: 0 }
    this.entries.set(id, entry)
    return entry
  }

  private evictIfFailed(id: string, entry: Entry<A, E>): void {
    if (entry.opening.pollUnsafe()?._tag === "Failure" && this.entries.get(id) === entry) this.entries.delete(id)
  }

  private release(id: string, entry: Entry<A, E>): Effect.Effect<void> {
    if (--entry.users > 0) return Effect.void
    if (this.entries.get(id) === entry) this.entries.delete(id)
    return Effect.andThen(Fiber.interrupt(entry.opening), Scope.close(entry.scope, Exit.void))
  }
}
