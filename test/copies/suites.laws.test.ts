/**
 * Runs the law suites with a store that another copy of Weft has opened. By default, a third of each suite runs on one
 * kind of store. `WEFT_SCALE=full` runs all tests, in memory and on a file.
 */
import { Effect, Layer } from "effect"
import * as FileBackend from "@weft/backends/FileBackend"
import * as Coordination from "@weft/domain/Coordination"
import * as Lock from "@weft/domain/Lock"
import type * as CollectionSuite from "@weft/domain/test/CollectionSuite"
import * as CoordinationSuite from "@weft/domain/test/CoordinationSuite"
import { provideCoordinationStore, provideStore } from "@weft/domain/test/internal/provideStore"
import { StoreCalls } from "@weft/domain/test/internal/StoreCalls"
import * as LockSuite from "@weft/domain/test/LockSuite"
import * as SessionSuite from "@weft/domain/test/SessionSuite"
import * as TupleSpaceSuite from "@weft/tuplespace/test/TupleSpaceSuite"
import { isFullScale } from "@weft/domain/testing/scale"
import { sampleTests } from "../../packages/backends/test/services/sampleTests.ts"
import { newFiles } from "../tuples/files.ts"
import { suiteOptions } from "../tuples/suiteOptions.ts"
import { loadCopy, loadWeft, second } from "./loadCopy.ts"

const copy = await loadWeft(second)
const newFile = newFiles()
sampleTests(3)

// This suite calls `Store.layer` itself. So it is the suite that is copied, with its collections.
const collectionSuite = (name: string, suitesBorrow: RegExp) =>
  loadCopy<typeof CollectionSuite>({ name, suitesBorrow }, "@weft/domain/test/CollectionSuite")
const withOtherStore = await collectionSuite("otherStore", /\/(Store|Archive|Backup|Catalog|Migrations)\.ts$/)
const withOtherTx = await collectionSuite("otherTx", /\/(Store|Tx|View)\.ts$/)

withOtherStore.suite("the store of another copy, in memory", { layer: () => copy.MemoryBackend.layer(), steps: 60 })
withOtherTx.suite("the store and transactions of another copy, on a file", {
  layer: () => copy.FileBackend.layer({ path: newFile() }),
  steps: 60
})

const calls = new StoreCalls()
const backends = {
  "in memory": copy.MemoryBackend.layer,
  ...(isFullScale && { "on a file": () => FileBackend.layer({ path: newFile() }) })
}

for (const [where, backend] of Object.entries(backends)) {
  const store = () => copy.Store.layer(calls.counted(backend()))
  LockSuite.suite(`locks in the store of another copy, ${where}`, {
    settle: calls.settle,
    tree: (options) => provideStore(Lock.make("tree", options), store())
  })
  CoordinationSuite.suite(`coordination in the store of another copy, ${where}`, {
    settle: calls.settle,
    coordination: () => provideCoordinationStore(Coordination.make(), store())
  })
}

SessionSuite.suite("sessions in the store of another copy", {
  processes: Effect.suspend(() => {
    const open = Layer.build(Layer.fresh(copy.Store.layer(FileBackend.layer({ path: newFile() }))))
    return Effect.all([open, open])
  })
})

const addresses = { "on a file": () => `file:${newFile()}`, ...(isFullScale && { "in memory": () => "memory" }) }

for (const [where, address] of Object.entries(addresses)) {
  TupleSpaceSuite.suite(
    `tuples in the store of another copy, ${where}`,
    suiteOptions({ address, storeLayer: (backend) => copy.Store.layer(backend) })
  )
}
