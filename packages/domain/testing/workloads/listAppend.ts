/**
 * A random workload for tests of a store: transactions read lists and append to them. With the layout `cell`, a list is
 * one value, which is read before each append. With `log`, each element has a key of its own and is appended without a
 * read.
 */
import * as Effect from "effect/Effect"
import type { StoreError } from "../../src/backend/StoreError.ts"
import type { Store } from "../../src/stm/store/Store.ts"
import type { Op } from "../History.ts"
import * as Cells from "../internal/Cells.ts"
import type { Context, Workload } from "./harness.ts"
import { maybeAbort, pause, transact } from "./harness.ts"

/** Number of appends after which a new list is used. This keeps reads and the history small. */
const appendsPerList = 40

/** Creates the workload with `keys` lists at a time. `space` is the prefix of its keys. */
export const listAppend = (
  space: string,
  options: { readonly keys: number; readonly layout: "cell" | "log" }
): Workload => {
  const appendCounts = new Map<number, number>()
  const allNames = new Set<string>()

  const currentList = (listIndex: number): string => {
    const name = `${space}/${listIndex}/${Math.floor((appendCounts.get(listIndex) ?? 0) / appendsPerList)}`
    allNames.add(name)
    return name
  }

  const read = (name: string, ops: Array<Op>): Effect.Effect<ReadonlyArray<number>, StoreError, Store> =>
    Effect.map(options.layout === "log" ? Cells.log(name) : Cells.get(name), (json) => {
      const value = (json ?? []) as ReadonlyArray<number>
      ops.push({ f: "list", key: name, value })
      return value
    })

  const append = (context: Context, listIndex: number, name: string, ops: Array<Op>) =>
    Effect.gen(function* () {
      appendCounts.set(listIndex, (appendCounts.get(listIndex) ?? 0) + 1)
      const value = context.recorder.value()
      if (options.layout === "log") yield* Cells.append(name, value)
      else yield* Cells.set(name, [...(yield* read(name, ops)), value])
      ops.push({ f: "append", key: name, value })
    })

  return {
    name: `listAppend-${options.layout}`,
    setup: () => Effect.void,
    step: (context) =>
      transact(context, (ops) =>
        Effect.gen(function* () {
          for (let n = context.prng.between(1, 4); n > 0; n--) {
            const listIndex = context.prng.below(options.keys)
            const name = currentList(listIndex)
            if (context.prng.chance(0.5)) yield* read(name, ops)
            else yield* append(context, listIndex, name, ops)
            yield* pause(context)
          }
          yield* maybeAbort(context)
        })
      ),
    finish: (context) =>
      Effect.forEach([...allNames], (name) => transact(context, (ops) => read(name, ops)), { discard: true })
  }
}
