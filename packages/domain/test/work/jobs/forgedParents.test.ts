/**
 * A user who may write a queue can forge the parents of its jobs. Tests that this reveals nothing about other queues.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { JobCells } from "../../../src/work/jobs/stored/JobCells.ts"
import { DJobs, Store } from "../../../src/index.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"

const mine = DJobs.make("mine", { value: Schema.Int })
const others = DJobs.make("others", { value: Schema.Int })

it("forged parents don't reveal which jobs of another queue wait", () =>
  Effect.gen(function* () {
    yield* others.add(0, { id: "child" })
    yield* others.add(0, { id: "waits", children: [others.ref("child")] })
    const cells = new JobCells(mine.name)
    for (const id of ["waits", "missing"]) {
      yield* mine.add(0, { id })
      const parents = Array.from({ length: 64 }, () => ({ queue: others.name, id, index: 0 }))
      yield* Operation.make(Store, "forge", (tx) => {
        const job = cells.getJob(tx, id)!
        cells.replace(tx, job, { ...job, metadata: { ...job.metadata, parents } })
      })
      yield* mine.add(0, { children: [mine.ref(id)] })
      expect(Option.getOrThrow(yield* mine.get(id)).parents).toMatchObject([{ queue: "mine" }])
    }
  }).pipe(Effect.provide(Store.layer(MemoryBackend.layer())), Effect.runPromise))
