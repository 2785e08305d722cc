/**
 * A random workload for tests of a store: at least one of the two doctors of a ward must be on call. Each goes off duty
 * only if the other one is on call. If both go concurrently, the store has the anomaly "write skew".
 */
import * as Effect from "effect/Effect"
import type { Workload } from "./harness.ts"
import { pause, transact } from "./harness.ts"
import { reportProblem, read, write } from "./recordedCells.ts"

/** Creates the workload with `wards` wards of two doctors. `space` is the prefix of its keys. */
export const writeSkew = (space: string, options: { readonly wards: number }): Workload => {
  const keyOf = (ward: number, doctor: number) => `${space}/${ward}/${doctor}`
  return {
    name: "writeSkew",
    setup: (context) =>
      Effect.asVoid(
        transact(context, (ops) =>
          Effect.gen(function* () {
            for (let ward = 0; ward < options.wards; ward++) {
              for (const doctor of [0, 1]) yield* write(context, keyOf(ward, doctor), 1, ops)
            }
          })
        )
      ),
    step: (context) =>
      transact(context, (ops) =>
        Effect.gen(function* () {
          const ward = context.prng.below(options.wards)
          const me = context.prng.below(2)
          const ownState = yield* read(keyOf(ward, me), ops)
          yield* pause(context)
          const otherState = yield* read(keyOf(ward, 1 - me), ops)
          if (ownState !== 1 && otherState !== 1) reportProblem(context, `nobody is on call in ward ${ward}`)
          yield* pause(context)
          if (ownState === 0) yield* write(context, keyOf(ward, me), 1, ops)
          else if (otherState === 1) yield* write(context, keyOf(ward, me), 0, ops)
        })
      ),
    finish: () => Effect.void
  }
}
