/**
 * A random workload for tests of a store, after one of FoundationDB. Each key contains the index of the next one, and
 * together they form a ring. Every transaction reorders three of them, and they must stay one ring.
 */
import * as Effect from "effect/Effect"
import type { Op } from "../History.ts"
import type { Context, Workload } from "./harness.ts"
import { maybeAbort, pause, transact } from "./harness.ts"
import { reportProblem, read, write } from "./recordedCells.ts"

/** Creates the workload with a ring of `nodes` keys, at least 4. `space` is the prefix of the keys. */
export const cycle = (space: string, options: { readonly nodes: number }): Workload => {
  const { nodes } = options
  const keyOf = (i: number) => `${space}/${i}`

  const reorder = (context: Context) =>
    transact(context, (ops) =>
      Effect.gen(function* () {
        const start = context.prng.below(nodes)
        const a = (yield* read(keyOf(start), ops))!
        yield* pause(context)
        const b = (yield* read(keyOf(a), ops))!
        yield* pause(context)
        const c = (yield* read(keyOf(b), ops))!
        yield* write(context, keyOf(start), b, ops)
        yield* pause(context)
        yield* write(context, keyOf(b), a, ops)
        yield* write(context, keyOf(a), c, ops)
        yield* maybeAbort(context)
      })
    )

  const checkRing = (context: Context) =>
    transact(context, (ops: Array<Op>) =>
      Effect.gen(function* () {
        const visited: Array<number> = []
        let node = 0
        do {
          visited.push(node)
          node = (yield* read(keyOf(node), ops)) ?? -1
          if (context.prng.chance(0.2)) yield* Effect.yieldNow
        } while (node > 0 && visited.length <= nodes)
        if (node !== 0 || visited.length !== nodes)
          reportProblem(context, `the ring of ${nodes} is ${visited.join(" ")} then ${node}`)
      })
    )

  return {
    name: "cycle",
    setup: (context) =>
      Effect.asVoid(
        transact(context, (ops) =>
          Effect.forEach(
            Array.from({ length: nodes }, (_, i) => i),
            (i) => write(context, keyOf(i), (i + 1) % nodes, ops),
            { discard: true }
          )
        )
      ),
    step: (context) => Effect.suspend(() => (context.prng.chance(0.8) ? reorder(context) : checkRing(context))),
    finish: (context) => Effect.asVoid(checkRing(context))
  }
}
