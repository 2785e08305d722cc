/**
 * Copies stores into new partitions, for `copyFrom` of `Partitions.ts`.
 *
 * 1. It reads the source, and fails unless everything has a partition (`survey.ts`).
 * 2. It closes all new partitions (`marker.ts`), and begins an epoch above those of the source. So running processes
 *    notice the markers, and fencing tokens go on rising.
 * 3. It writes the collections (`fill.ts`).
 * 4. It opens the partitions, unless a writer has changed the source since step 1 (`watchWriters.ts`).
 */
import * as Array from "effect/Array"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Stream from "effect/Stream"
import type { Backend } from "../../backend/Backend.ts"
import { Store } from "../../stm/store/Store.ts"
import type { StoreShape } from "../../stm/engine/StoreKey.ts"
import { onlyOutside } from "../../stm/run/onlyOutside.ts"
import * as Markers from "../marker.ts"
import type { WholeSet } from "../WholeSet.ts"
import type { Collections, CopyOptions, CopyProgress, CopySummary } from "./CopyTypes.ts"
import { checkpointsIn, fill } from "./fill.ts"
import { pagesOf } from "./Sources.ts"
import { type Placed, routesOf, survey } from "./survey.ts"
import { watchWriters } from "./watchWriters.ts"

const unbounded = { concurrency: "unbounded" } as const

type OnPage = (collection: string, entries: number) => Effect.Effect<void>

const fillAll = Effect.fnUntraced(function* (
  targets: ReadonlyArray<Markers.Partition>,
  placed: ReadonlyArray<Placed>,
  onPage: OnPage
) {
  const earlier = yield* Effect.forEach(targets, checkpointsIn, unbounded)
  const storedOf = (name: string) => earlier.map((each) => each.get(name))
  // An earlier run may have copied a collection that is now empty, or that stays behind.
  const obsolete = new Map(earlier.flatMap((each) => [...each]))
  for (const { name } of placed) obsolete.delete(name)
  for (const [name, collection] of obsolete) yield* fill(targets, collection, storedOf(name), Stream.empty)
  for (const collection of placed) {
    const { name, route, sources } = collection
    const pages = pagesOf(sources, collection).pipe(
      Stream.tap(({ lines }) => onPage(name, lines.length)),
      Stream.mapEffect((page) => Effect.map(route(page), (indexes) => [page, indexes] as const))
    )
    yield* fill(targets, collection, storedOf(name), pages)
  }
})

type Source<E> = Layer.Layer<Backend, E, any> | { readonly "~wholeSet": WholeSet<E, any> }

const open = <E>(layer: Layer.Layer<Store, E, any>) => Effect.map(Layer.build(layer), Context.get(Store))

const openSource = Effect.fnUntraced(function* <E>(source: Source<E>) {
  if ("~wholeSet" in source) return yield* source["~wholeSet"].openAll()
  return [yield* Effect.tap(open(Store.layer(source)), Markers.refusePartition)]
})

/** Begins an epoch in each target that is above those of all the stores. */
const raiseEpochs = Effect.fnUntraced(function* (
  sources: ReadonlyArray<StoreShape>,
  targets: ReadonlyArray<StoreShape>
) {
  const headOf = ({ engine }: StoreShape) => engine.backend.read({ keys: [], ranges: [] })
  const heads = yield* Effect.forEach([...sources, ...targets], headOf, unbounded)
  const newest = Math.max(...heads.map(({ version }) => version))
  yield* Effect.forEach(targets, ({ engine }) => engine.backend.raiseEpoch?.(newest) ?? Effect.void, unbounded)
})

export const copyFrom = Effect.fnUntraced(function* <E, E2>(
  source: Source<E2>,
  { count, name, storeOf }: { name: string; count: number; storeOf: (index: number) => Layer.Layer<Store, E, any> },
  options: CopyOptions<Collections, Collections>
) {
  yield* onlyOutside("copyFrom")
  const sources = yield* openSource(source)
  const openTarget = (index: number) =>
    Effect.map(open(storeOf(index)), (store) => ({ store, count, index, label: `partition ${index} of "${name}"` }))
  const targets = yield* Effect.all(Array.makeBy(count, openTarget), unbounded)
  const { leave = [], onProgress = () => Effect.void } = options
  const progressOf = (phase: CopyProgress["phase"], total?: number): OnPage => {
    let entries = 0
    return (collection, more) =>
      onProgress({ phase, collection, entries: Math.min((entries += more), total ?? Infinity), total })
  }
  const routeOf = yield* routesOf(options, count)
  const { close } = yield* Markers.prepareFill(targets)
  const checks = yield* Effect.forEach(sources, (store) => watchWriters(store, leave), unbounded)
  const { left, placed } = yield* survey(sources, routeOf, leave, progressOf("check"))
  const total = placed.reduce((sum, { entries }) => sum + entries, 0)

  yield* close
  yield* raiseEpochs(
    sources,
    targets.map(({ store }) => store)
  )
  yield* fillAll(targets, placed, progressOf("copy", total))

  yield* Effect.all(checks, unbounded)
  yield* Markers.endFill(targets)
  const copied = Object.fromEntries(placed.map(({ entries, name }) => [name, entries]))
  return { copied, left } satisfies CopySummary
}, Effect.scoped)
