/** Counts the calls of stores that are in flight, so that a test can wait until nothing happens any more. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Backend } from "../../../src/backend/Backend.ts"

/**
 * After this many polls in a row without a call, the stores count as quiet. This is a count and not a time, because a
 * busy machine may stop between two polls.
 */
const quietPolls = 5

/** `settle` also ends when this many polls have seen new calls, because a test may use the store all the time. */
const maxBusyPolls = 50

export class StoreCalls {
  /** The calls in flight of each open store. A call that never ends no longer counts when its store is closed. */
  private readonly stores = new Set<{ inFlight: number }>()
  private begun = 0

  /** Counts the calls of a store. */
  counted<E>(layer: Layer.Layer<Backend, E>): Layer.Layer<Backend, E> {
    const make = Effect.gen({ self: this }, function* () {
      const backend = yield* Backend
      const store = { inFlight: 0 }
      this.stores.add(store)
      yield* Effect.addFinalizer(() => Effect.sync(() => this.stores.delete(store)))
      const count = <A, Error>(call: Effect.Effect<A, Error>) =>
        Effect.suspend(() => {
          store.inFlight++
          this.begun++
          return Effect.ensuring(
            call,
            Effect.sync(() => void store.inFlight--)
          )
        })
      return Backend.of({
        ...backend,
        read: (request) => count(backend.read(request)),
        commit: (requests) => count(backend.commit(requests))
      })
    })
    return Layer.effect(Backend, make).pipe(Layer.provide(layer))
  }

  /** Waits until the stores are quiet, however long a call takes. */
  readonly settle: Effect.Effect<void> = Effect.gen({ self: this }, function* () {
    for (let quiet = 0, busy = 0; quiet < quietPolls && busy < maxBusyPolls;) {
      const begun = this.begun
      yield* Effect.sleep(2)
      if (this.begun !== begun) busy++
      const isIdle = Array.from(this.stores).every(({ inFlight }) => inFlight === 0)
      quiet = isIdle && this.begun === begun ? quiet + 1 : 0
    }
  })
}
