/** A thread or process that runs the workers of the tuple space suite: `suiteWorker.ts file:PATH`. */
import { Effect, Layer } from "effect"
import * as Backends from "@weft/backends/Backends"
import { Store } from "@weft/domain/Store"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { provideStore } from "@weft/tuplespace/test/provideStore"
import { WorkerSpace, predicates, tuple } from "@weft/tuplespace/test/tuples/suiteSpace"
import { suiteWorkers } from "@weft/tuplespace/test/tuples/workers"
import * as WorkerHost from "@weft/tuplespace/WorkerHost"

const board = Layer.effect(
  WorkerSpace,
  Effect.map(Effect.context<Store>(), (context) =>
    provideStore(StoreTupleSpace.make("jobs", { tuple, predicates }), context)
  )
)
await WorkerHost.serve(suiteWorkers, Layer.provide(board, Store.layer(Backends.layer(process.argv[2]!))))
