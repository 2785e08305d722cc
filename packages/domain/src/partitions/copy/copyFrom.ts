/**
 * Copies stores into new partitions, for `copyFrom` of `Partitions.ts`.
 *
 * 1. It reads the source, and fails unless every entry has a target partition (`survey.ts`).
 * 2. It marks all new partitions as being filled, which keeps other processes out (`marker.ts`), and begins an epoch
 *    above those of the source. So running processes notice the markers, and fencing tokens and the versions that
 *    clients see keep rising.
 * 3. It closes the source for writes (`closeSource.ts`). If the source has changed meanwhile, it repeats step 1.
 * 4. It writes the collections (`fill.ts`), and the stored outcomes of calls (`outcomes.ts`).
 * 5. It names the sources as the predecessors of each partition (`core/StoreIdentity.ts`), and opens the partitions.
 */
import * as Array from "effect/Array"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Stream from "effect/Stream"
import type { Backend } from "../../backend/Backend.ts"
import { requireKnownOptions } from "../../backend/input/knownOptions.ts"
import { Store } from "../../stm/store/Store.ts"
import type { StoreShape } from "../../stm/engine/StoreKey.ts"
import { onlyOutside } from "../../stm/context/onlyOutside.ts"
import * as Markers from "../marker.ts"
import type { WholeSet } from "../WholeSet.ts"
import { prepareClose } from "./closeSource.ts"
import type { Collections, CopyOptions, CopyProgress, CopySummary } from "./CopyTypes.ts"
import { checkpointsIn, fill } from "./fill.ts"
import { latestPagesOf, outcomeMaps } from "./outcomes.ts"
import { pagesOf, type Stored } from "./Sources.ts"
import { type Placed, routesOf, survey } from "./survey.ts"

const unbounded = { concurrency: "unbounded" } as const

type OnPage = (collection: string, entries: number) => Effect.Effect<void>

const fillAll = Effect.fnUntraced(function* (
  allSources: ReadonlyArray<StoreShape>,
  targets: ReadonlyArray<Markers.Partition>,
  placed: ReadonlyArray<Placed>,
  outcomes: ReadonlyArray<Stored>,
  onPage: OnPage
) {
  const earlier = yield* Effect.forEach(targets, checkpointsIn, unbounded)
  const checkpointsOf = (name: string) => earlier.map((each) => each.get(name))
  // An earlier run may have copied a collection that is now empty, or that stays behind.
  const obsolete = new Map(earlier.flatMap((each) => [...each]))
  for (const { name } of [...placed, ...outcomes]) obsolete.delete(name)
  for (const [name, collection] of obsolete) yield* fill(targets, collection, checkpointsOf(name), Stream.empty)
  for (const collection of placed) {
    const { name, route, sources } = collection
    const pages = pagesOf(sources, collection).pipe(
      Stream.tap(({ lines }) => onPage(name, lines.length)),
      Stream.mapEffect((page) => Effect.map(route(page), (indexes) => [page, indexes] as const))
    )
    yield* fill(targets, collection, checkpointsOf(name), pages)
  }
  for (const collection of outcomes) {
    const pages = Stream.map(latestPagesOf(allSources, collection), (page) => [page, "all"] as const)
    yield* fill(targets, collection, checkpointsOf(collection.name), pages)
  }
})

type Source<E> = Layer.Layer<Backend, E, any> | { readonly "~wholeSet": WholeSet<E, any> }

const open = <E>(layer: Layer.Layer<Store, E, any>) => Effect.map(Layer.build(layer), Context.get(Store))

const openSource = Effect.fnUntraced(function* <E>(source: Source<E>) {
  if ("~wholeSet" in source) return yield* source["~wholeSet"].openAll()
  return [yield* Effect.tap(open(Store.layer(source, { reportInterval: 0 })), Markers.refusePartition)]
})

/** Raises the epoch of each target above the epochs of all sources and targets. */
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
  yield* requireKnownOptions("`copyFrom`", options, {
    collections: true,
    byName: true,
    byEntry: true,
    everywhere: true,
    at: true,
    leave: true,
    onProgress: true
  })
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
  const closeSteps = yield* Effect.forEach(sources, (store) => prepareClose(store, leave), unbounded)
  const outcomes = outcomeMaps.filter(({ name }) => !leave.includes(name))
  const check = Effect.suspend(() =>
    survey(sources, routeOf, [...leave, ...outcomes.map(({ name }) => name)], progressOf("check"))
  )
  const firstSurvey = yield* check

  yield* close
  yield* raiseEpochs(
    sources,
    targets.map(({ store }) => store)
  )
  // A failure in this scope opens the source again. A failure after the scope must not, because the partitions may be
  // open by then.
  const { left, placed } = yield* Effect.gen(function* () {
    const hasChanged = yield* Effect.forEach(closeSteps, (each) => each.close, unbounded)
    const found = hasChanged.includes(true) ? yield* check : firstSurvey
    const total = found.placed.reduce((sum, { entries }) => sum + entries, 0)
    yield* fillAll(sources, targets, found.placed, outcomes, progressOf("copy", total))
    const inherited = yield* Effect.forEach(closeSteps, ({ confirm }) => confirm, unbounded)
    // Without the outcomes, a client that continues could make a call take effect twice.
    yield* Markers.inherit(targets, outcomes.length === outcomeMaps.length ? inherited.flat() : [])
    return found
  }).pipe(Effect.scoped)
  yield* Markers.endFill(targets)
  const copied = Object.fromEntries(placed.map(({ entries, name }) => [name, entries]))
  return { copied, left: left.filter((name) => leave.includes(name)) } satisfies CopySummary
}, Effect.scoped)
