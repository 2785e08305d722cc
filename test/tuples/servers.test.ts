/**
 * Tuple spaces on a Redis server, a Ceph cluster and Raft clusters, by their suite. `WEFT_SCALE=full`: with workers in
 * processes, and on a served store.
 */
import { describe } from "vitest"
import { Effect, Layer } from "effect"
import * as Backends from "@weft/backends/Backends"
import { Store } from "@weft/domain/Store"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { provideStore, countRangeReads, countWakeUps } from "@weft/tuplespace/testing/provideStore"
import * as TupleSpaceSuite from "@weft/tuplespace/testing/TupleSpaceSuite"
import * as WorkerPlaces from "@weft/tuplespace/WorkerPlaces"
import { onCeph } from "../../packages/backends/test/services/onCeph.ts"
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { onRaft, type OnRaft } from "../../packages/backends/test/services/onRaft.ts"
import { openRemote } from "../../packages/server/test/support/connection.ts"
import { StoreCalls } from "../../packages/backends/test/services/StoreCalls.ts"

const worker = new URL("./suiteWorker.ts", import.meta.url)

const isFull = process.env["WEFT_SCALE"] === "full"

const calls = new StoreCalls()

const suite = (address: () => string, open: OnRaft["open"] = Backends.layer, hasProcesses = isFull): void =>
  TupleSpaceSuite.suite("a tuple space", {
    settle: calls.settle,
    seriesLength: 40,
    steps: 60,
    make: (definition) => {
      const store = address()
      return Effect.map(Layer.build(Layer.fresh(Store.layer(calls.counted(open(store))))), (context) => ({
        space: provideStore(StoreTupleSpace.make("jobs", definition), context),
        other: provideStore(StoreTupleSpace.make("other", definition), context),
        wakeUps: countWakeUps(context),
        rangeReads: countRangeReads(context),
        workerRuntime: hasProcesses ? WorkerPlaces.processes(worker, { argv: [store] }) : undefined
      }))
    }
  })

onRedis("on Redis", ({ address }) => suite(address))
onCeph("on Ceph", ({ address }) => suite(address))
onRaft("on Raft", ({ address, open }) => suite(address, open, false))

let stores = 0
describe.runIf(isFull)("on a served store", () => suite(() => `tuples ${++stores}`, openRemote, false))
