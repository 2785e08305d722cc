/** Runs the tuple space suite with class Schemas and with asynchronous codecs. */
import { Effect, Layer, Schema } from "effect"
import { Store } from "@weft/domain/Store"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { withoutSyncMethods } from "@weft/domain/test/CollectionSuite"
import { schemaKinds } from "@weft/domain/test/schemas/schemaKinds"
import * as StoreTupleSpace from "../src/StoreTupleSpace.ts"
import { provideStore } from "./support/provideStore.ts"
import { tupleWith } from "./support/tuples/suiteSpace.ts"
import * as TupleSpaceSuite from "./support/TupleSpaceSuite.ts"

for (const [name, kind] of Object.entries(schemaKinds)) {
  const tuple = tupleWith(kind(Schema.Int))
  TupleSpaceSuite.suite(`a tuple space with ${name}`, {
    seriesLength: 50,
    steps: 150,
    make: (definition) =>
      Effect.map(Layer.build(Store.layer(withoutSyncMethods(MemoryBackend.layer()))), (context) => ({
        space: provideStore(StoreTupleSpace.make("jobs", { ...definition, tuple }), context),
        other: provideStore(StoreTupleSpace.make("other", { ...definition, tuple }), context)
      }))
  })
}
