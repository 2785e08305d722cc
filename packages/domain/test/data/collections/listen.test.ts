/** Runs `listenLaws` on a store whose reads are delayed, so that commits always overtake them. */
import * as Effect from "effect/Effect"
import { it } from "vitest"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { listenLaws } from "../../support/collections/listenLaws.ts"
import * as FarStore from "../../support/FarStore.ts"
import * as Sim from "../../../testing/Sim.ts"

it.each(listenLaws)("$name", ({ run }) =>
  Sim.make().run(
    Effect.gen(function* () {
      const far = FarStore.remote(MemoryBackend.make())
      const process = yield* FarStore.openProcess({ ...far, read: (request) => Effect.delay(far.read(request), 50) })
      yield* process.run(run)
    }).pipe(Effect.scoped)
  )
)
