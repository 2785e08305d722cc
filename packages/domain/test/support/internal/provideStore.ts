/**
 * Locks in a store need the service `Store`, or `Remote` at a client. This file provides it to them and to the coordination service, so that the
 * same tests run on them and on locks without a store.
 */
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import type * as Scope from "effect/Scope"
import * as Stream from "effect/Stream"
import type { Coordination } from "../../../src/data/coordination/CoordinationTypes.ts"
import type * as Lock from "../../../src/data/locks/LockTree.ts"
import { withUnboundMethods } from "./withUnboundMethods.ts"

/** Builds the store once, in the current scope, and provides it to every effect of the tree. */
export const provideStore = <P, E, Id>(
  treeInStore: Lock.Tree<P, Id>,
  layer: Layer.Layer<Id, E>
): Effect.Effect<Lock.Tree<P>, E, Scope.Scope> =>
  Effect.map(Layer.build(layer), (context): Lock.Tree<P> => {
    const provide = makeProvide(context)
    // The methods are called without their object, to check that users may do so.
    const tree = withUnboundMethods(treeInStore)
    const provideToTreeLock = (lock: Lock.Lock<P, Id>): Lock.Lock<P> => ({
      withLock: (self) => provide(lock.withLock(self)) as never,
      withLockIfFree: (self) => provide(lock.withLockIfFree(self)) as never,
      scoped: Effect.map(provide(lock.scoped), (held) => {
        const { downgrade, guard, upgrade } = held
        return {
          get token() {
            return held.token
          },
          guard: (self) => provide(guard(self)) as never,
          upgrade: (claims) => provide(upgrade(claims)),
          downgrade: (claims) => provide(downgrade(claims))
        }
      })
    })
    return {
      name: tree.name,
      status: provide(tree.status),
      read: (...paths) => provideToTreeLock(tree.read(...paths)),
      write: (...paths) => provideToTreeLock(tree.write(...paths)),
      request: (claims, options) => provideToTreeLock(tree.request(claims, options))
    }
  })

/** The same for coordination. */
export const provideCoordinationStore = <E, Id>(
  coordination: Coordination<Id>,
  layer: Layer.Layer<Id, E>
): Effect.Effect<Coordination, E, Scope.Scope> =>
  Effect.map(Layer.build(layer), (context): Coordination => {
    const provide = makeProvide(context)
    // The methods are called without their object, to check that users may do so.
    const inStore = withUnboundMethods(coordination)
    return {
      mutex: (name, options) => provideToLock(inStore.mutex(name, options), provide),
      readWriteLock: (name, options) => {
        const { read, write } = inStore.readWriteLock(name, options)
        return { name, read: provideToLock(read, provide), write: provideToLock(write, provide) }
      },
      semaphore: (name, options) => {
        const { available, permits, take } = inStore.semaphore(name, options)
        return {
          name,
          permits,
          take: (...args) => provideToLock(take(...args), provide),
          available: provide(available)
        }
      },
      modes: (name, modes) => {
        const lock = inStore.modes(name, modes)
        return { name, lock: (...args) => provideToLock(lock.lock(...args), provide), status: provide(lock.status) }
      },
      latch: (name, options) => {
        const latch = inStore.latch(name, options)
        return {
          name,
          countDown: (by) => provide(latch.countDown(by)),
          count: provide(latch.count),
          await: provide(latch.await),
          reset: provide(latch.reset)
        }
      },
      barrier: (name, options) => {
        const { await: arrive, parties, waiting } = inStore.barrier(name, options)
        return { name, parties, await: provide(arrive), waiting: provide(waiting) }
      },
      election: (name) => {
        const election = inStore.election(name)
        return {
          name,
          lead: (self, options) => provide(election.lead(self, options)) as never,
          leader: provide(election.leader),
          terms: Stream.provideContext(election.terms, context)
        }
      }
    }
  })

type Provide<Id> = <A, E, R>(self: Effect.Effect<A, E, R | Id>) => Effect.Effect<A, E, Exclude<R, Id>>

const makeProvide =
  <Id>(context: Context.Context<Id>): Provide<Id> =>
  (self) =>
    Effect.provideContext(self, context)

const provideToLock = <Id>(lock: Lock.AnyLock<Id>, provide: Provide<Id>): Lock.AnyLock => ({
  withLock: (self) => provide(lock.withLock(self)) as never,
  withLockIfFree: (self) => provide(lock.withLockIfFree(self)) as never,
  scoped: Effect.map(provide(lock.scoped), ({ guard, token }) => ({
    token,
    guard: (self) => provide(guard(self)) as never
  }))
})
