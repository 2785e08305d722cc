/**
 * A library's async callback runs as one transaction (the cases of `callbackCases.ts`).
 * `test/engine/callbacks.laws.test.ts` runs the same cases on real stores. Promises don't run in simulated time, so
 * this is live.
 */
import { describe, it } from "@effect/vitest"
import { Context, Effect } from "effect"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { Store } from "../../../src/index.ts"
import { openProcess, remote } from "../../support/FarStore.ts"
import { storeKinds } from "../twoStores.ts"
import { cases, processOf } from "./callbackCases.ts"

describe.each(storeKinds)("%s", (storeKind) => {
  it.live.each(Object.keys(cases))("%s", (name) =>
    Effect.gen(function* () {
      const server = MemoryBackend.make()
      const open = Effect.map(openProcess(storeKind === "in memory" ? server : remote(server)), ({ store }) =>
        processOf(Context.make(Store, store))
      )
      const [here, other] = [yield* open, yield* open]
      yield* Effect.promise(() => cases[name]!("numbers", here, other))
    })
  )
})
