/**
 * Finds what is wrong with the indexes and totals of a map, for `Migrations.check`. It only reads. `of` is the function
 * of an index that gives an entry's index keys.
 */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import type { StoreError } from "../../../../backend/StoreError.ts"
import { type Generation, labelOf } from "../../../../core/commits/Generations.ts"
import type { Key } from "../../../../core/keys/Key.ts"
import { readableFields } from "../../../schema/migrations/keptFields.ts"
import { inSmallSteps } from "../../../../stm/store/StepLimit.ts"
import type { TxView } from "../../../../stm/kernel/TxView.ts"
import { dryBuild, maxListedViolations } from "./dryBuild.ts"
import type { IndexCells } from "../stored/IndexCells.ts"
import { checkViolations, violationsOfPending, maxBuildItems } from "../builds/indexEntries.ts"
import { type Declared, hasSameDeclaration, rangeWithin } from "../stored/IndexRegistry.ts"
import { findDifferences, type Verification } from "./indexVerification.ts"
import type { MapIndexes } from "../indexes/MapIndexes.ts"
import { pendingRange } from "../stored/todoCells.ts"
import { openCells } from "../stored/TotalCells.ts"

type Index = IndexCells<any, any>
type Indexes = MapIndexes<any, any>

/** What is wrong with an index or a total. */
export interface IndexProblem {
  /**
   * - `unbuilt`: requests that need it wait for its build.
   * - `changed`: its `of` has changed without a new `version`, so it lacks entries or has too many.
   * - `violated`: entries share a unique key, overflow a sum, or can't be indexed.
   * - `leftBehind`: it belongs to an earlier release, which won't know the keys of this release's values.
   */
  readonly kind: "unbuilt" | "changed" | "violated" | "leftBehind"
  readonly message: string
  /**
   * Set for a violation in an index that a running release may have used already. Such a violation is not new with this
   * deploy, so it is no reason to stop the deploy.
   */
  readonly hasServed?: boolean
}

/** Lists the first violations that the store knows of: among the pending entries, and the recorded duplicates. */
const storedViolations = Effect.fnUntraced(function* (map: Indexes, index: Index) {
  const pendingViolations = (limit: number) => map.operation((tx) => violationsOfPending(index, tx, limit))
  const all = new Set(yield* inSmallSteps(maxBuildItems, pendingViolations))
  let after: Key | undefined
  const step = inSmallSteps(maxBuildItems, (limit) =>
    map.operation((tx) => checkViolations(index, tx, after, limit, false))
  )
  do {
    const { violations, next } = yield* step
    for (const violation of violations) all.add(violation)
    after = next
  } while (after !== undefined && all.size < maxListedViolations)
  return all
})

/** Whether a running release may have used the index already. See `IndexProblem.hasServed`. */
const hasServedIn = ({ registry }: Indexes, tx: TxView, { id }: Index): boolean =>
  registry.stateOf(tx, id) === "ready" && registry.definitionOf(tx, id)?.mayHaveViolations !== true

/**
 * Returns the generation that a declared index has or would get, and its state. `isDoubted` says that it needs a
 * verification.
 */
export const stateOfIndex = Effect.fnUntraced(function* (map: Indexes, declared: Declared<any, any>) {
  const { base, key, registry } = map
  const stored = yield* map.find(declared)
  return yield* map.operation((tx) => {
    const index = stored ?? openCells(base, key, registry.plan(tx, declared).generation, declared.options)
    const isReady = registry.stateOf(tx, index.id) === "ready"
    const isComplete = isReady && tx.peek({ ...pendingRange(index, tx), limit: 1 }).length === 0
    const hasServed = hasServedIn(map, tx, index)
    const isDoubted = isReady && registry.needsVerification(tx, index.id, declared)
    return { declared, index, isReady, hasServed, isComplete, isDoubted }
  })
})

/** The entries that a check tries for encrypted parts. It takes several, because such a part may be optional. */
const sampleSize = 100

/**
 * Reports a built index that has an encrypted part in clear. It has no violations, but it refuses each write, so the
 * release must not start.
 */
const problemsOfSecrets = (map: Indexes, indexes: ReadonlyArray<Index>) =>
  Effect.map(
    Effect.forEach(
      indexes.filter(({ hasTransformedKeys }) => hasTransformedKeys),
      (index) =>
        inSmallSteps(sampleSize, (limit) =>
          map.operation((tx): ReadonlyArray<IndexProblem> => {
            for (const { key, value } of tx.peek({ ...rangeWithin(map.base.items), limit })) {
              const cells = index.cellsOf(tx, key, value)
              const stored = Result.isSuccess(cells) ? index.ifStorable(tx, key, value, cells) : undefined
              if (stored?._tag === "Failure") return [{ kind: "violated", message: stored.failure.reason.message }]
            }
            return []
          })
        )
    ),
    (all) => all.flat()
  )

const unbuiltProblem = ({ label }: Index, size: number): IndexProblem => ({
  kind: "unbuilt",
  message: `The ${label} is new or has changed, or follows a migration. Requests that need it wait until ${size} entries are indexed. Start this release with Migrations.layerCheck, which waits for that instead`
})

/**
 * Whether a generation of an earlier release may need a field that this release's migrations change. This process lacks
 * that release's `of`, so it usually must assume so. But if its own `of` has the same fingerprint (hash of the code),
 * it runs that function on `limit` entries, and checks which fields are read.
 */
const isLeftBehind = (
  { base, registry }: Indexes,
  tx: TxView,
  { id, name, state }: Generation,
  own: ReadonlyArray<{ readonly declared: Declared<any, any>; readonly index: Index }>,
  limit: number
): boolean => {
  const { declared, index } = own.find((each) => each.index.name === name) ?? {}
  if (state === "dropping" || index?.id === id) return false
  const stored = registry.definitionOf(tx, id)!
  return registry.migrationsAfter(tx, id).some(({ codec, isBack }) => {
    if (isBack === true) return false
    if (stored.fields !== undefined && stored.isTotal !== true) return true
    if (declared === undefined || !hasSameDeclaration(stored, declared.definition)) return true
    if (stored.verifiedCode?.includes(declared.fingerprintIn(tx).codeWithoutMigrations) !== true) return true
    const sample = tx.peek({ ...rangeWithin(base.items), limit })
    return (
      sample.length === 0 ||
      !sample.every((item) => index!.needsOnly(tx, item, readableFields(codec, base.codec!.shape)))
    )
  })
}

const leftBehindProblem = ({ base }: Indexes, generation: Generation): IndexProblem => ({
  kind: "leftBehind",
  message:
    `An earlier release has the ${labelOf(base.name, generation)}, which may need a field that this release changes. ` +
    `If so, it won't know the keys of this release's values. From the first such value on, all its reads of that ${generation.isTotal === true ? "total" : "index"} fail${generation.isUnique ? ", and so do its writes of new keys" : ""}. ` +
    "To run both releases, or to roll back, make sure that the earlier one has a Migrations.migrationBack"
})

/**
 * Returns the problems of a map's declared indexes. It compares the built ones with their entries, and makes a dry run
 * of the build for those that lack entries.
 */
export const findProblems = Effect.fnUntraced(function* <E, R>(
  map: Indexes,
  verification: Verification<E, R>
): Effect.fn.Return<ReadonlyArray<IndexProblem>, StoreError | E, any> {
  const { base, declared, registry } = map
  if (declared.length === 0 && base.registration.migrations.length === 0) return []
  const all = yield* Effect.forEach(declared, (each) => stateOfIndex(map, each))
  const indexesWhere = (isWanted: (each: (typeof all)[number]) => boolean) =>
    all.filter((each) => each.index.mismatch === undefined && isWanted(each)).map(({ index }) => index)
  const doubted = indexesWhere(({ isDoubted }) => isDoubted)
  const differences = yield* findDifferences(map, doubted, verification)
  const incomplete = indexesWhere(({ isComplete }) => !isComplete)
  const dryRun = yield* dryBuild(map, incomplete, verification)
  const size = yield* map.operation((tx) => tx.counter(base.sizeKey))
  const complete = indexesWhere(({ isComplete }) => isComplete)
  const problems = yield* problemsOfSecrets(map, complete)
  for (const { index, isReady, hasServed } of all) {
    if (!isReady && size > 0) problems.push(unbuiltProblem(index, size))
    const [missing] = differences.get(index) ?? []
    const mismatch = missing === undefined ? index.mismatch : index.differsAt(missing)
    if (mismatch !== undefined) {
      problems.push({ kind: "changed", message: mismatch.reason.message })
      continue
    }
    const violations = new Set([...(dryRun.get(index)?.violations ?? []), ...(yield* storedViolations(map, index))])
    for (const message of [...violations].slice(0, maxListedViolations))
      problems.push({ kind: "violated", message, hasServed })
  }
  const left = yield* inSmallSteps(maxBuildItems, (limit) =>
    map.operation((tx) => registry.list(tx).filter((each) => isLeftBehind(map, tx, each, all, limit)))
  )
  return [...problems, ...left.map((generation) => leftBehindProblem(map, generation))]
})

/**
 * For a map whose indexes are open and complete: returns the problems that must keep a release from starting. It makes
 * no pass over the entries.
 */
export const recordedProblems = Effect.fnUntraced(function* (map: Indexes) {
  const { doubted, served } = yield* map.operation((tx) => {
    const used = map.declared.flatMap(({ definition }) => map.usedIn(tx, definition.name) ?? [])
    const served = used.filter((index) => index.mismatch === undefined && hasServedIn(map, tx, index))
    return { served, doubted: used.filter((index) => !served.includes(index)) }
  })
  const problems = yield* problemsOfSecrets(map, served)
  for (const index of doubted) {
    if (index.mismatch !== undefined) problems.push({ kind: "changed", message: index.mismatch.reason.message })
    else
      for (const message of [...(yield* storedViolations(map, index))].slice(0, maxListedViolations))
        problems.push({ kind: "violated", message })
  }
  return problems
})
