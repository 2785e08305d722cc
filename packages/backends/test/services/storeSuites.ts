/** Runs the suites of `domain` for collections, sessions, locks and coordination on a store such as Redis. */
import { assert, it } from "@effect/vitest"
import { Context, Effect, Fiber, Layer, Schema } from "effect"
import * as Coordination from "@weft/domain/Coordination"
import type { Backend } from "@weft/domain/Backend"
import * as DRef from "@weft/domain/DRef"
import { Store } from "@weft/domain/Store"
import type { StoreError } from "@weft/domain/StoreError"
import * as Lock from "@weft/domain/Lock"
import * as CollectionSuite from "@weft/domain/test/CollectionSuite"
import { kindNames, lostUpdateLaw } from "@weft/domain/test/collections/lostUpdateLaw"
import { lostAttemptsLaw } from "@weft/domain/test/lostAttemptsLaw"
import * as Tx from "@weft/domain/Tx"
import * as CoordinationSuite from "@weft/domain/test/CoordinationSuite"
import * as HistorySuite from "@weft/domain/test/HistorySuite"
import * as LockSuite from "@weft/domain/test/LockSuite"
import * as SessionSuite from "@weft/domain/test/SessionSuite"
import { provideCoordinationStore, provideStore } from "@weft/domain/test/internal/provideStore"
import { longLeaseStore } from "@weft/domain/test/timeouts"
import * as Backends from "../../src/Backends.ts"
import { StoreCalls } from "@weft/domain/test/internal/StoreCalls"
import { isFullScale } from "@weft/domain/testing/scale"

const flag = DRef.make("flag", { value: Schema.Int, initial: 0 })

/** Registers the suites. `address` names an empty store at each call. */
export const storeSuites = (
  address: () => string,
  layerOf: (address: string) => Layer.Layer<Backend, StoreError> = Backends.layer
): void => {
  const calls = new StoreCalls()
  const momentStep = isFullScale ? 1 : 8
  const open = (store: string) => Layer.fresh(longLeaseStore(calls.counted(layerOf(store))))
  const layer = () => open(address())
  /** Two layers with the same name open one store twice, as two processes would. */
  const processes = Effect.suspend(() => {
    const store = address()
    return Effect.all([Layer.build(open(store)), Layer.build(open(store))])
  })

  it.live("a transaction that waits is woken once by a change of another process, and reads it", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const [waiting, writing] = yield* processes
        const { engine } = Context.get(waiting, Store)
        // Now the first process has the value in memory.
        yield* Effect.provide(flag.set(1), waiting)
        let runs = 0
        const body = Tx.transact(
          Effect.flatMap(flag.get, (value) => {
            runs++
            return value === 2 ? Effect.void : Tx.retry
          })
        )
        const waiter = yield* Effect.forkChild(Effect.provide(body, waiting))
        while (engine.stats.waits === 0) yield* Effect.sleep(1)
        const before = runs
        yield* Effect.provide(flag.set(2), writing)
        yield* Fiber.join(waiter)
        assert.strictEqual(runs, before + 1)
      })
    )
  )

  it.live.each(kindNames)("no update is lost with %s", (kind) =>
    Effect.flatMap(processes, (both) =>
      lostUpdateLaw(
        kind,
        both.map((store) => Effect.provideContext(store))
      )
    )
  )

  lostAttemptsLaw(() => layerOf(address()))

  CollectionSuite.suite("collections", { layer: () => layerOf(address()), steps: isFullScale ? 400 : 30 })
  HistorySuite.suite("a changed history", { layer: () => layerOf(address()) })
  SessionSuite.suite("sessions", { processes })

  let trees = 0
  LockSuite.suite("locks", {
    settle: calls.settle,
    momentStep,
    tree: (options) => provideStore(Lock.make(`tree ${++trees}`, options), layer())
  })
  LockSuite.deadSessionSuite("a holder that was taken for dead", { processes })

  CoordinationSuite.suite("coordination", {
    settle: calls.settle,
    momentStep,
    coordination: () => provideCoordinationStore(Coordination.make(), layer())
  })
  CoordinationSuite.deadSessionSuite("coordination that was lost", { processes })
}
