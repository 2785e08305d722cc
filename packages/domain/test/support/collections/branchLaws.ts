/**
 * Tests transactions with concurrent and nested parts. Random trees of such parts run, fail, wait, are interrupted or
 * lose a race, and the result is compared with plain JavaScript.
 *
 * Each step registers an `onCommit` hook with what it did and saw. So after the commit there is a list of all steps
 * that took effect, in the order in which the parts were merged. The list must contain each step of a successful part
 * once, and no others. The same steps on plain values must give the same results and the same final state.
 */
import * as Cause from "effect/Cause"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import type { StoreError } from "../../../src/backend/StoreError.ts"
import { prefixEnd } from "../../../src/core/keys/Key.ts"
import { fromCounter } from "../../../src/core/values/Value.ts"
import { Store } from "../../../src/stm/store/Store.ts"
import type { TxView } from "../../../src/stm/kernel/TxView.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"
import * as Tx from "../../../src/stm/Tx.ts"
import * as Cells from "../../../testing/internal/Cells.ts"
import { chooseSeed, Prng } from "../../../testing/Prng.ts"
import { isFullScale } from "../../../testing/scale.ts"
import type { Law } from "./concurrentLaws.ts"

/** The expected contents of the store. */
interface Model {
  readonly cells: Map<string, Cells.Json>
  readonly counters: Map<string, number>
  readonly logs: Map<string, Array<Cells.Json>>
}

/** An operation, and the same operation on plain values. */
interface Step {
  readonly name: string
  readonly run: Effect.Effect<unknown, StoreError, Store>
  readonly model: (model: Model) => unknown
}

type Tree =
  /** One part of a transaction. */
  | { readonly _tag: "Step"; readonly step: Step }
  | { readonly _tag: "Pause"; readonly iterations: number }
  | { readonly _tag: "Fail" | "Retry" }
  | { readonly _tag: "Sequential" | "Concurrent" | "Race"; readonly parts: ReadonlyArray<Tree> }
  /** A nested transaction whose failure is caught outside of it. */
  | { readonly _tag: "Nested"; readonly of: Tree }
  | { readonly _tag: "OrElse"; readonly first: Tree; readonly second: Tree }
  /** Interrupted after some iterations, unless it has ended before. */
  | { readonly _tag: "Interrupted"; readonly of: Tree; readonly iterations: number }

const names = ["a", "b", "c"]

const operation = <A>(run: (tx: TxView) => A) => Operation.make(Store, "branches", run)

const logIn = ({ logs }: Model, name: string): Array<Cells.Json> => {
  const log = logs.get(name) ?? []
  logs.set(name, log)
  return log
}

const randomStep = (prng: Prng, value: number): Step => {
  const name = prng.pick(names)
  const cell = `branch-cell-${name}`
  const counter = `branch-counter-${name}`
  const log = `branch-log-${name}`
  const limit = prng.chance(0.5) ? prng.between(1, 3) : undefined
  const steps: ReadonlyArray<() => Step> = [
    () => ({ name: `get ${name}`, run: Cells.get(cell), model: ({ cells }) => cells.get(cell) }),
    () => ({ name: `set ${name} ${value}`, run: Cells.set(cell, value), model: (m) => void m.cells.set(cell, value) }),
    () => ({ name: `remove ${name}`, run: Cells.remove(cell), model: (m) => void m.cells.delete(cell) }),
    () => ({
      name: `increment ${name}`,
      run: operation((tx) => {
        const before = tx.get(Cells.key(cell))
        const number = before === undefined ? 0 : (Cells.decode(before) as number)
        tx.set(Cells.key(cell), Cells.encode(number + 1))
        return number
      }),
      model: ({ cells }) => {
        const number = (cells.get(cell) ?? 0) as number
        cells.set(cell, number + 1)
        return number
      }
    }),
    () => ({
      name: `add ${name} ${value}`,
      run: Cells.add(counter, value),
      model: (m) => void m.counters.set(counter, (m.counters.get(counter) ?? 0) + value)
    }),
    () => ({ name: `count ${name}`, run: Cells.counter(counter), model: (m) => m.counters.get(counter) ?? 0 }),
    () => ({
      name: `reset ${name}`,
      run: operation((tx) => tx.set(Cells.key(counter), fromCounter(value))),
      model: (m) => void m.counters.set(counter, value)
    }),
    () => ({
      name: `append ${name} ${value}`,
      run: Cells.append(log, value),
      model: (m) => void logIn(m, log).push(value)
    }),
    () => ({ name: `take ${name}`, run: Cells.takeFirst(log), model: (m) => logIn(m, log).shift() }),
    () => ({ name: `log ${name} ${limit}`, run: Cells.log(log, limit), model: (m) => logIn(m, log).slice(0, limit) }),
    () => ({
      name: `clear ${name}`,
      run: operation((tx) => tx.deleteRange(Cells.logPrefix(log), prefixEnd(Cells.logPrefix(log)))),
      model: (m) => void logIn(m, log).splice(0)
    })
  ]
  return prng.pick(steps)()
}

/** Conditions for a part of a tree. A failure must be caught around it, and a wait needs an alternative. */
interface AllowedOutcomes {
  readonly fail: boolean
  readonly retry: boolean
}

const randomTree = (prng: Prng, depth: number, allowed: AllowedOutcomes): Tree => {
  const randomPart = (allowedInPart: AllowedOutcomes = allowed): Tree => randomTree(prng, depth - 1, allowedInPart)
  const randomParts = (allowedInPart?: AllowedOutcomes): ReadonlyArray<Tree> =>
    Array.from({ length: prng.between(1, 4) }, () => randomPart(allowedInPart))
  const roll = prng.unit()
  if (depth === 0 || roll < 0.2) {
    if (allowed.fail && prng.chance(0.1)) return { _tag: "Fail" }
    if (allowed.retry && prng.chance(0.15)) return { _tag: "Retry" }
    if (prng.chance(0.25)) return { _tag: "Pause", iterations: prng.below(4) }
    return { _tag: "Step", step: randomStep(prng, prng.between(1, 999)) }
  }
  if (roll < 0.35) return { _tag: "Sequential", parts: randomParts() }
  if (roll < 0.55) return { _tag: "Concurrent", parts: randomParts() }
  if (roll < 0.75) return { _tag: "Nested", of: { _tag: "Sequential", parts: randomParts({ ...allowed, fail: true }) } }
  if (roll < 0.85) return { _tag: "OrElse", first: randomPart({ ...allowed, retry: true }), second: randomPart() }
  if (roll < 0.93) {
    // One branch always succeeds, so the others may fail or wait.
    return {
      _tag: "Race",
      parts: prng.shuffle([...randomParts({ fail: true, retry: true }), randomPart({ fail: false, retry: false })])
    }
  }
  return { _tag: "Interrupted", of: randomPart(), iterations: prng.below(6) }
}

const show = (tree: Tree): string => {
  switch (tree._tag) {
    case "Step":
      return tree.step.name
    case "Pause":
      return `pause ${tree.iterations}`
    case "Fail":
    case "Retry":
      return tree._tag
    case "Nested":
      return `Nested(${show(tree.of)})`
    case "OrElse":
      return `OrElse(${show(tree.first)} | ${show(tree.second)})`
    case "Interrupted":
      return `Interrupted(${tree.iterations}, ${show(tree.of)})`
    default:
      return `${tree._tag}(${tree.parts.map(show).join(", ")})`
  }
}

/** A step that was done in some run of a body. */
interface FinishedStep {
  readonly step: Step
  readonly result: unknown
}

type Body = Effect.Effect<ReadonlyArray<FinishedStep>, "failed" | StoreError, Store | Tx.Transaction>

const pause = (iterations: number): Effect.Effect<ReadonlyArray<FinishedStep>> =>
  iterations === 0
    ? Effect.succeed([])
    : Effect.andThen(
        Effect.yieldNow,
        Effect.suspend(() => pause(iterations - 1))
      )

const nested = (body: Body) => Tx.transact(body) as Body

/** Runs a tree. Returns the steps that must take effect, unless something around them fails. */
const interpret = (tree: Tree, committed: Array<FinishedStep>): Body => {
  const interpretPart = (part: Tree): Body => interpret(part, committed)
  switch (tree._tag) {
    case "Step":
      return Effect.flatMap(tree.step.run, (result) => {
        const done: FinishedStep = { step: tree.step, result }
        return Effect.as(Tx.onCommit(Effect.sync(() => committed.push(done))), [done])
      })
    case "Pause":
      return pause(tree.iterations)
    case "Fail":
      return Effect.fail("failed")
    case "Retry":
      return Tx.retry
    case "Sequential":
      return Effect.map(Effect.forEach(tree.parts, interpretPart), (done) => done.flat())
    case "Concurrent":
      return Effect.map(Effect.forEach(tree.parts, interpretPart, { concurrency: "unbounded" }), (done) => done.flat())
    case "Race":
      return Effect.raceAll(tree.parts.map((part) => nested(interpretPart(part))))
    case "Nested":
      return Effect.catch(nested(interpretPart(tree.of)), () => Effect.succeed([]))
    case "OrElse":
      return Tx.orElse(interpretPart(tree.first), () => interpretPart(tree.second))
    case "Interrupted":
      return Effect.raceFirst(nested(interpretPart(tree.of)), pause(tree.iterations))
  }
}

const ensureSame = (found: unknown, expected: unknown, what: string): void => {
  const [a, b] = [JSON.stringify(found), JSON.stringify(expected)]
  if (a !== b) throw new Error(`${what}: ${a}, expected ${b}`)
}

/** Changes a cell that all trees read, so that some of their transactions run again. */
const disturb = (prng: Prng) =>
  Effect.forEach(Array.from({ length: prng.below(4) }), () =>
    Effect.andThen(pause(prng.below(6)), Cells.set("branch-outside", prng.below(1000)))
  )

const runTree = (prng: Prng, model: Model): Effect.Effect<void, unknown, Store> => {
  const tree = randomTree(prng, 4, { fail: prng.chance(0.2), retry: false })
  return Effect.gen(function* () {
    const committed: Array<FinishedStep> = []
    const disturbance = yield* Effect.forkChild(disturb(prng.fork()))
    const body = Effect.andThen(Cells.get("branch-outside"), interpret(tree, committed))
    const exit = yield* Effect.exit(Tx.transact(body))
    yield* Fiber.join(disturbance)
    if (Exit.isFailure(exit))
      ensureSame(
        exit.cause.reasons.map(({ _tag }) => _tag),
        ["Fail"],
        "the failure"
      )
    const expected = new Set(Exit.isSuccess(exit) ? exit.value : [])
    const isEachOnce = committed.length === expected.size && committed.every((done) => expected.has(done))
    if (!isEachOnce) {
      const namesOf = (done: Iterable<FinishedStep>) => Array.from(done, ({ step }) => step.name).join(", ")
      throw new Error(`onCommit hooks ran for: ${namesOf(committed)}; the successful steps are: ${namesOf(expected)}`)
    }
    for (const { result, step } of committed) ensureSame(result, step.model(model), step.name)
    for (const name of names) {
      const [cell, counter, log] = [`branch-cell-${name}`, `branch-counter-${name}`, `branch-log-${name}`]
      const stored = yield* Store.snapshot({
        cell: Cells.get(cell),
        counter: Cells.counter(counter),
        log: Cells.log(log)
      })
      const expectedContents = {
        cell: model.cells.get(cell),
        counter: model.counters.get(counter) ?? 0,
        log: logIn(model, log)
      }
      ensureSame(stored, expectedContents, `the contents of ${name} after the commit`)
    }
  }).pipe(
    Effect.timeoutOrElse({ duration: "1 minute", orElse: () => Effect.die(new Error("it did not end in a minute")) }),
    Effect.catchCause((cause) => Effect.die(new Error(`${String(Cause.squash(cause))}\nin ${show(tree)}`, { cause })))
  )
}

/** Runs trees one after another on one store. Fails at the first wrong one, and prints the seed. */
export const runBranches = (seed: number, count: number): Effect.Effect<void, unknown, Store> =>
  Effect.suspend(() => {
    const prng = new Prng(seed)
    const model: Model = { cells: new Map(), counters: new Map(), logs: new Map() }
    return Effect.forEach(Array.from({ length: count }), () => Effect.suspend(() => runTree(prng.fork(), model)), {
      discard: true
    })
  }).pipe(
    Effect.catchCause((cause) =>
      Effect.die(new Error(`WEFT_SEED=${seed} replays this: ${String(Cause.squash(cause))}`, { cause }))
    )
  )

/** One branch appends an item and takes the first one. Then another one appends, and ends before it. */
const overtaken = Effect.gen(function* () {
  const [hasTaken, hasEnded] = [yield* Deferred.make<void>(), yield* Deferred.make<void>()]
  const slow = Cells.append("overtaken", "slow").pipe(
    Effect.andThen(Cells.takeFirst("overtaken")),
    Effect.tap(Effect.andThen(Deferred.succeed(hasTaken, undefined), Deferred.await(hasEnded)))
  )
  // With an earlier append, its item has a higher index than that of the other branch.
  const fast = Effect.andThen(Cells.append("elsewhere", 0), Cells.append("overtaken", "fast"))
  const overtake = Deferred.await(hasTaken).pipe(
    Effect.andThen(Tx.transact(fast)),
    Effect.andThen(Deferred.succeed(hasEnded, undefined))
  )
  const [taken] = yield* Tx.transact(Effect.all([Tx.transact(slow), overtake], { concurrency: 2 }))
  ensureSame([taken, yield* Cells.log("overtaken")], ["fast", ["slow"]], "the item that was taken, and those left")
})

/** 200 trees, or 20,000 with `WEFT_SCALE=full`. */
export const branchLaws: ReadonlyArray<Law> = [
  {
    name: "concurrent branches of a transaction undo only their own writes",
    run: Effect.suspend(() => {
      const seed = chooseSeed()
      return runBranches(seed, isFullScale ? 20_000 : 200)
    })
  },
  {
    name: "a branch takes an item that another branch has appended before it ends, not its own later one",
    run: overtaken
  }
]
