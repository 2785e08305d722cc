/**
 * A random workload for tests of a store: producers add items to bags, and consumers take the oldest. In the end, each
 * item was taken once or is still there. A counter, to which producers add without reading it, must have the number of
 * items.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Cells from "../internal/Cells.ts"
import type { Context, Workload } from "./harness.ts"
import { maybeAbort, pause, statusOf, transact } from "./harness.ts"
import { reportProblem } from "./recordedCells.ts"

/** Creates the workload with `bags` bags. `space` is the prefix of its keys. */
export const bag = (space: string, options: { readonly bags: number }): Workload => {
  const added = new Map<number, "ok" | "unknown">()
  const taken = new Set<number>()
  /** Items of takes with an unknown outcome. They may be gone. */
  const uncertain = new Set<number>()
  const bagName = (i: number) => `${space}/${i}`
  const countKey = `${space}/count`

  const produce = (context: Context) =>
    Effect.gen(function* () {
      let items: Array<number> = []
      const exit = yield* transact(context, () =>
        Effect.gen(function* () {
          items = []
          for (let n = context.prng.between(1, 2); n > 0; n--) {
            const item = context.recorder.value()
            items.push(item)
            yield* Cells.append(bagName(context.prng.below(options.bags)), item)
            yield* Cells.add(countKey, 1)
            yield* pause(context)
          }
          yield* maybeAbort(context)
        })
      )
      const status = yield* statusOf(exit)
      if (status !== "failed") for (const item of items) added.set(item, status)
    })

  const consume = (context: Context) =>
    Effect.gen(function* () {
      let item: number | undefined
      const exit = yield* transact(context, () =>
        Effect.gen(function* () {
          item = (yield* Cells.takeFirst(bagName(context.prng.below(options.bags)))) as number | undefined
          yield* pause(context)
          if (item !== undefined) yield* Cells.add(countKey, -1)
          yield* maybeAbort(context)
        })
      )
      if (item === undefined) return
      if (Exit.isFailure(exit)) {
        if ((yield* statusOf(exit)) === "unknown") uncertain.add(item)
        return
      }
      if (taken.has(item)) reportProblem(context, `item ${item} was taken twice`)
      taken.add(item)
    })

  const checkItems = (context: Context) =>
    Effect.gen(function* () {
      const storedItems: Array<number> = []
      for (let i = 0; i < options.bags; i++)
        storedItems.push(...((yield* Cells.log(bagName(i))) as ReadonlyArray<number>))
      const stored = new Set(storedItems)
      if (stored.size !== storedItems.length)
        reportProblem(context, `an item is stored twice: [${storedItems.join(" ")}]`)
      for (const item of [...stored, ...taken])
        if (!added.has(item)) reportProblem(context, `item ${item} was never added`)
      for (const [item, status] of added) {
        if (stored.has(item) && taken.has(item)) reportProblem(context, `item ${item} was taken and is still there`)
        const isMissing = !stored.has(item) && !taken.has(item) && !uncertain.has(item)
        if (isMissing && status === "ok") reportProblem(context, `item ${item} is lost`)
      }
      const counted = yield* Cells.counter(countKey)
      if (counted !== storedItems.length)
        reportProblem(context, `the counter says ${counted}, and ${storedItems.length} items are there`)
    })

  return {
    name: "bag",
    setup: () => Effect.void,
    step: (context) => Effect.suspend(() => (context.prng.chance(0.55) ? produce(context) : consume(context))),
    finish: checkItems
  }
}
