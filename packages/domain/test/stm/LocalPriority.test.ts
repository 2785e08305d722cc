/** `LocalPriority` holds back the commits that would overwrite the reads of a transaction with priority. */
import { assert, it } from "@effect/vitest"
import { Effect, Exit } from "effect"
import { Footprint } from "../../src/core/commits/Footprint.ts"
import { Store } from "../../src/stm/store/Store.ts"

it.effect(
  "a commit continues if the priority that held it back has ended before its wait, although another lasts",
  () =>
    Effect.gen(function* () {
      const { localPriority } = (yield* Store).engine
      const [blocking, other] = [0, 1].map(() => ({ reads: new Footprint(), sharedKey: undefined }))
      for (const priority of [blocking!, other!]) yield* localPriority.acquire(priority, new Footprint())
      const wait = localPriority.changed
      localPriority.release(blocking!)
      const commit = yield* Effect.forkChild(wait, { startImmediately: true })
      assert.deepStrictEqual(commit.pollUnsafe(), Exit.void)
    }).pipe(Effect.provide(Store.layerMemory))
)
