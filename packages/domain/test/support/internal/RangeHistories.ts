/**
 * Runs random concurrent transactions that read and change ranges, keys and counters. What each transaction saw must
 * equal the state of the store just before its commit, which the store's change stream shows. This checks that a
 * transaction can safely read writes of earlier transactions that the store has not acknowledged yet.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Stream from "effect/Stream"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import type { CommitRecord, Range } from "../../../src/core/commits/Commit.ts"
import type { Version } from "../../../src/core/commits/Version.ts"
import type { Key } from "../../../src/core/keys/Key.ts"
import { fromCounter, toCounter, type Value } from "../../../src/core/values/Value.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import type { TxView } from "../../../src/stm/kernel/TxView.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"
import { versionedOf } from "../../../src/stm/operations/withVersion.ts"
import type { Faults } from "../../../testing/FaultyBackend.ts"
import type { Prng } from "../../../testing/Prng.ts"
import * as Cells from "../../../testing/internal/Cells.ts"

/** The operations of a step, on a store or on a model. */
type View = Pick<TxView, "add" | "delete" | "get" | "range" | "set">

/** One step of a transaction. Returns what it saw. */
type Step = (view: View) => string

const itemKeys: ReadonlyArray<Key> = Array.from({ length: 10 }, (_, i) => `k${i}`)
const counterKeys: ReadonlyArray<Key> = ["n0", "n1"]
const logPrefix: Key = "l"
const rangeBounds: ReadonlyArray<Key> = ["k", ...itemKeys, "l", "m", "o"]

const formatValue = (value: Value | undefined): string =>
  value === undefined ? "absent" : String(toCounter(value) ?? Cells.decode(value))

const drawStep = (prng: Prng, nextValue: () => number): Step => {
  const item = itemKeys[prng.below(itemKeys.length)]!
  const counter = counterKeys[prng.below(counterKeys.length)]!
  const draw = prng.unit()
  if (draw < 0.5) {
    const [a, b] = [prng.below(rangeBounds.length), prng.below(rangeBounds.length)]
    const range: Range = {
      start: rangeBounds[Math.min(a, b)]!,
      end: rangeBounds[Math.max(a, b)]!,
      limit: prng.chance(0.7) ? prng.between(1, 3) : undefined,
      reverse: prng.chance(0.3)
    }
    return (view) => {
      const seen = view.range(range).map(({ key, value }) => `${JSON.stringify(key)}=${formatValue(value)}`)
      return `${JSON.stringify(range)}: ${seen.join(" ")}`
    }
  }
  if (draw < 0.6) return (view) => `${item}: ${formatValue(view.get(item))}`
  if (draw < 0.65) return (view) => `${counter}: ${formatValue(view.get(counter))}`
  const value = Cells.encode(nextValue())
  return (view) => {
    if (draw < 0.75) view.set(item, value)
    else if (draw < 0.9) view.delete(item)
    else view.add(counter, 1)
    return ""
  }
}

/** Takes the first item of a range, or puts one back in its old position, as queues do. */
const drawTakeStep = (prng: Prng): Step => {
  const reverse = prng.chance(0.2)
  const start = prng.chance(0.5) ? logPrefix : "k"
  return (view) => {
    const [first] = view.range({ start, end: "m", limit: 1, reverse })
    if (first === undefined) return "nothing"
    view.delete(first.key)
    return `${JSON.stringify(first.key)}=${formatValue(first.value)}`
  }
}

interface ObservedTransaction {
  readonly steps: ReadonlyArray<Step>
  readonly results: ReadonlyArray<string>
  readonly hasWrites: boolean
  readonly hasOwnVersion: boolean
  readonly version: Version
  readonly snapshot: Version
}

/** The cells of a store at a version, sorted by key. */
class Model implements View {
  readonly cells: Map<Key, Value>
  constructor(cells: Iterable<readonly [Key, Value]>) {
    this.cells = new Map(cells)
  }
  get(key: Key) {
    return this.cells.get(key)
  }
  set(key: Key, value: Value) {
    this.cells.set(key, value)
  }
  delete(key: Key) {
    this.cells.delete(key)
  }
  add(key: Key, delta: number) {
    const before = this.cells.get(key)
    this.cells.set(key, fromCounter((before === undefined ? 0 : toCounter(before)!) + delta))
  }
  range({ end, limit, reverse, start }: Range) {
    const found = [...this.cells].filter(([key]) => key >= start && key < end).sort(([a], [b]) => (a < b ? -1 : 1))
    if (reverse === true) found.reverse()
    return found.slice(0, limit).map(([key, value]) => ({ key, value }))
  }
}

export interface Options {
  readonly prng: Prng
  readonly clients: number
  /** Transactions of each client. */
  readonly transactions: number
  /** Injects faults while the clients run. */
  readonly faults?: Faults | undefined
}

/**
 * Runs the transactions and returns how many were checked. Throws if one saw a wrong state. With several stores on the
 * same data, as of several processes, each client uses one of them.
 */
export const run = (
  stores: readonly [Store["Service"], ...ReadonlyArray<Store["Service"]>],
  { clients, faults, prng, transactions }: Options
): Effect.Effect<number, StoreError> =>
  Effect.gen(function* () {
    const { backend } = stores[0].engine
    faults?.heal()
    const allKeys = { start: "", end: "\xff" }
    const initial = yield* backend.read({ keys: [], ranges: [allKeys] })
    faults?.resume()
    const observed: Array<ObservedTransaction> = []
    let last = 0
    const nextValue = () => ++last
    const client = (clientPrng: Prng, name: number) =>
      Effect.gen(function* () {
        for (let n = 0; n < transactions; n++) {
          const steps = Array.from({ length: clientPrng.between(1, 4) }, () =>
            clientPrng.chance(0.4) ? drawTakeStep(clientPrng) : drawStep(clientPrng, nextValue)
          )
          const hasWrites = clientPrng.chance(0.85)
          const appendsToLog = clientPrng.chance(0.5)
          const hasOwnVersion = hasWrites && clientPrng.chance(0.7)
          const isInterrupted = clientPrng.chance(0.05)
          const pauses = steps.map(() => clientPrng.chance(0.3))
          let results: Array<string> = []
          const body = Effect.gen(function* () {
            results = []
            for (const [i, step] of steps.entries()) {
              const run = hasWrites
                ? step
                : (view: View) => step({ ...readOnlyViewOf(view), set() {}, delete() {}, add() {} })
              results.push(yield* Operation.make(Store, "step", run))
              if (pauses[i]) yield* Effect.yieldNow
            }
            if (!hasWrites) return
            yield* Operation.make(Store, "end", (tx) => {
              // Then the commit has a version of its own.
              if (hasOwnVersion) tx.set(`z${name}`, Cells.encode(nextValue()))
              if (appendsToLog) tx.append(logPrefix, tx.nextIndex(), "", Cells.encode(nextValue()))
            })
            if (isInterrupted) return yield* Effect.interrupt
          })
          const exit = yield* Effect.exit(versionedOf(Store, "transaction", body))
          if (Exit.isSuccess(exit)) observed.push({ steps, results, hasWrites, hasOwnVersion, ...exit.value })
        }
      })
    yield* Effect.all(
      Array.from({ length: clients }, (_, i) =>
        Effect.provideService(client(prng.fork(), i), Store, stores[i % stores.length]!)
      ),
      { concurrency: "unbounded", discard: true }
    )
    faults?.heal()
    const { version } = yield* backend.read({ keys: [], ranges: [] })
    const records = yield* backend.changes({ from: initial.version, values: true }).pipe(
      Stream.takeUntil((change) => change._tag === "Gap" || change.version >= version),
      Stream.runCollect
    )
    const commits = [...records].filter((change): change is CommitRecord => change._tag === "Commit")
    return checkObserved(
      new Model(initial.ranges[0]!.map(({ cell, key }) => [key, cell.value])),
      initial.version,
      commits,
      observed
    )
  })

const readOnlyViewOf = (view: View): Pick<View, "get" | "range"> => ({
  get: (key) => view.get(key),
  range: (range) => view.range(range)
})

const checkObserved = (
  model: Model,
  from: Version,
  commits: ReadonlyArray<CommitRecord>,
  seen: ReadonlyArray<ObservedTransaction>
): number => {
  const states = new Map<Version, ReadonlyArray<readonly [Key, Value]>>([[from, [...model.cells]]])
  const previousVersion = new Map<Version, Version>()
  let last = from
  for (const { changes, version } of commits) {
    for (const { after, key } of changes) {
      if (after === undefined) model.delete(key)
      else model.set(key, after.value)
    }
    previousVersion.set(version, last)
    states.set(version, [...model.cells])
    last = version
  }
  let checked = 0
  for (const { hasOwnVersion, hasWrites, results, snapshot, steps, version } of seen) {
    const possibleVersions = hasOwnVersion
      ? [previousVersion.get(version)]
      : [previousVersion.get(version), version, snapshot]
    const expected = possibleVersions.map((at) => {
      const state = at === undefined ? undefined : states.get(at)
      if (state === undefined) return undefined
      const view = new Model(state)
      const readOnly = { ...readOnlyViewOf(view), set() {}, delete() {}, add() {} }
      return steps.map((step) => step(hasWrites ? view : readOnly))
    })
    if (expected.every((each) => each === undefined)) continue
    checked++
    if (expected.some((each) => each?.join("\n") === results.join("\n"))) continue
    throw new Error(
      `a transaction ${hasWrites ? "committed" : "without writes ended"} at version ${version} and saw\n` +
        `${results.join("\n")}\nbut the store had\n${expected[0]?.join("\n")}`
    )
  }
  return checked
}
