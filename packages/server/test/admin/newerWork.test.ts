/** After a rollback, `weft problems` reports the work that waits for a newer worker, and names the command. */
import { Effect, Schema } from "effect"
import { expect, it } from "vitest"
import { DJobs, DQueue } from "@weft/domain"
import { ignoreNewFields } from "@weft/domain/internal"
import { StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"
import { problemLine } from "../../src/protocol/operators/problemLine.ts"
import { type Any, inProcess, problems, simulate } from "./problemsWorld.ts"

const kinds: Record<string, (value: Schema.Codec<any>) => { put(value: unknown): Any; work: Any }> = {
  job: (value) => {
    const jobs = DJobs.make("refunds", { value })
    return { put: jobs.add, work: jobs.worker(() => Effect.void) }
  },
  item: (value) => {
    const queue = DQueue.make("refunds", { value })
    return { put: queue.offer, work: queue.worker(() => Effect.void) }
  },
  tuple: (value) => {
    const space = StoreTupleSpace.make("refunds", { tuple: Schema.Tuple([value]) })
    return { put: (refund) => space.out([refund]), work: space.worker([any], () => Effect.void) }
  }
}

it.each(Object.entries(kinds))("a %s that waits for a newer worker is a problem until it has run", (noun, make) =>
  simulate(
    Effect.gen(function* () {
      const lines = Effect.map(problems, (all) => all.map(problemLine).join("\n"))
      const old = make(Schema.Struct({ id: Schema.Int }))
      yield* inProcess(old.put({ id: 1 }))
      const next = make(Schema.Struct({ id: Schema.Int, cents: Schema.optionalKey(Schema.Int) }))
      yield* inProcess(next.put({ id: 2, cents: 5 }))
      yield* Effect.forkScoped(inProcess(old.work))
      for (const time of ["30 seconds", "20 minutes"] as const) {
        yield* Effect.sleep(time)
        expect(yield* lines).toMatch(
          new RegExp(`value.cents.*some ${noun}s wait for a newer worker.*weft ignore-new-fields refunds --yes`)
        )
      }
      yield* inProcess(ignoreNewFields("refunds"))
      expect(yield* Effect.delay(lines, "61 seconds")).toBe("")
    })
  )
)
