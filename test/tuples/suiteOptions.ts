/** How the suite of tuple spaces runs on any store. */
import { Effect, Layer } from "effect"
import * as Backends from "@weft/backends/Backends"
import type { Store } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import { longLeaseStore } from "@weft/domain/test/timeouts"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { provideStore, countRangeReads, countWakeUps } from "@weft/tuplespace/test/provideStore"
import type * as TupleSpaceSuite from "@weft/tuplespace/test/TupleSpaceSuite"
import * as WorkerRuntimes from "@weft/tuplespace/WorkerRuntimes"
import type { OnRaft } from "../../packages/backends/test/services/onRaft.ts"

const worker = new URL("./suiteWorker.ts", import.meta.url)

interface StoreLocation {
  /** Names an empty store at each call. */
  readonly address: () => string
  readonly open?: OnRaft["open"]
  /** Where workers run. Default: in fibers. */
  readonly workers?: "threads" | "processes" | undefined
  readonly steps?: number
  /** Opens the store. Default: `patientStore`. */
  readonly storeLayer?: <E>(backend: Layer.Layer<Backend, E>) => Layer.Layer<Store, E>
}

export const suiteOptions = ({
  address,
  open = Backends.layer,
  steps = 60,
  storeLayer = longLeaseStore,
  workers
}: StoreLocation): TupleSpaceSuite.Options => ({
  backend: () => open(address()),
  seriesLength: 40,
  steps,
  make: (definition) => {
    const store = address()
    return Effect.map(Layer.build(Layer.fresh(storeLayer(open(store)))), (context) => ({
      space: provideStore(StoreTupleSpace.make("jobs", definition), context),
      other: provideStore(StoreTupleSpace.make("other", definition), context),
      wakeUps: countWakeUps(context),
      rangeReads: countRangeReads(context),
      workerRuntime: workers === undefined ? undefined : WorkerRuntimes[workers](worker, { argv: [store] })
    }))
  }
})
