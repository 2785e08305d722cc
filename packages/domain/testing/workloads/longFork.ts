/**
 * A random workload for tests of a store: each key of a group is written once. All transactions that read the whole
 * group must agree on the order of these writes. If two disagree, the store has the anomaly "long fork".
 */
import * as Effect from "effect/Effect"
import type { Context, Workload } from "./harness.ts"
import { pause, transact } from "./harness.ts"
import { read, write } from "./recordedCells.ts"

/**
 * Creates the workload with groups of `size` keys. When all keys of a group are written, the next group begins. `space`
 * is the prefix of the keys.
 */
export const longFork = (space: string, options: { readonly size: number }): Workload => {
  const { size } = options
  let writeCount = 0
  const keyOf = (group: number, i: number) => `${space}/${group}/${i}`

  const readGroup = (context: Context, group: number) =>
    transact(context, (ops) =>
      Effect.gen(function* () {
        const order = context.prng.shuffle(Array.from({ length: size }, (_, i) => i))
        for (const i of order) {
          yield* read(keyOf(group, i), ops)
          yield* pause(context)
        }
      })
    )

  return {
    name: "longFork",
    setup: () => Effect.void,
    step: (context) =>
      Effect.suspend(() => {
        const group = Math.floor(writeCount / size)
        if (context.prng.chance(0.6)) return readGroup(context, group)
        const i = writeCount++ % size
        return transact(context, (ops) => write(context, keyOf(group, i), i, ops))
      }),
    finish: (context) => Effect.asVoid(readGroup(context, Math.floor(writeCount / size)))
  }
}
