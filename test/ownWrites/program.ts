/**
 * Generates random sequences of operations for the read-your-writes test, and runs them on new stores. The simulated
 * time stands still, except in the step `sleep`.
 */
import { Effect, Predicate, References } from "effect"
import { Tx } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as FarStore from "../../packages/domain/test/support/FarStore.ts"
import { Prng } from "../../packages/domain/testing/Prng.ts"
import * as Sim from "../../packages/domain/testing/Sim.ts"
import type { Step } from "../joins/rows.ts"
import { type Call, operationsOf, type Subject } from "./subject.ts"

interface Operation {
  readonly name: string
  readonly call: Call<unknown>
}

export interface Instruction extends Operation {
  /** Determines the arguments. */
  readonly seed: number
  /** Whether the step gets its own nested transaction when the body runs as one transaction. */
  readonly isNested?: boolean
}

/** `body` runs in one transaction, or one step after the other. The steps in `after` then read the resulting state. */
export interface Program {
  readonly subject: Subject
  readonly seed: number
  readonly isRemote: boolean
  readonly before: ReadonlyArray<Instruction>
  readonly body: ReadonlyArray<Instruction>
  readonly after: ReadonlyArray<Instruction>
}

export const parts = ["before", "body", "after"] as const

/** The result or the error of each step. */
type Results = Record<(typeof parts)[number], ReadonlyArray<string>>

const sleep = { name: "sleep", call: () => Effect.sleep("1 second") }

/** Draws a program whose body has a chosen operation. */
export const draw = (subject: Subject, operation: Operation, random: Prng): Program => {
  const operations = operationsOf(subject)
  const fills = operations.filter(({ member }) => subject.fills.includes(member))
  const outside = [sleep, ...Object.entries(subject.outside ?? {}).map(([name, call]) => ({ name, call }))]
  const chosen = [operation]
  const steps = (length: number, ...kinds: Array<ReadonlyArray<Operation>>) =>
    Array.from({ length }, () => ({
      ...random.pick(random.pick(kinds)),
      seed: random.uint32(),
      isNested: random.chance(0.3)
    }))
  const read = steps(1, [{ name: "read", call: subject.read }])
  const prepare = subject.prepare === undefined ? [] : steps(1, [{ name: "prepare", call: subject.prepare }])
  return {
    subject,
    seed: random.uint32(),
    isRemote: random.chance(0.5),
    before: [...steps(random.below(10), fills, fills, operations, outside), ...prepare],
    body: [...steps(random.between(1, 12), fills, chosen, operations, operations), ...steps(1, chosen)],
    after: [...read, ...steps(4, operations, outside), ...read]
  }
}

/**
 * Formats a result for comparison. Leaves out what depends on the number of attempts or commits: generated ids,
 * fractions of milliseconds, and, after the body, versions. Until then both runs have the same versions, because an
 * operation may return only committed ones.
 */
export const shown = (result: unknown, hasVersions: boolean): string =>
  JSON.stringify(result ?? null, (key, value: unknown) => {
    if (key === "session" || (!hasVersions && /^(version|position|stamp)$/.test(key))) return undefined
    return Predicate.isNumber(value) ? Math.floor(value) : value
  }).replaceAll(/[\w-]{8,}\.[0-9a-z]{11}(_\d)?/g, "(generated)")

const waits = "waits"

/** The limit is so short that the clock shows the same millisecond afterwards. */
const unlessItWaits = <A, E, R>(effect: Effect.Effect<A, E, R>) =>
  Effect.timeoutOrElse(effect, { duration: "10 micros", orElse: () => Effect.succeed(waits) })

/**
 * Runs a program step by step. If `expected` is given (the results of such a run), runs the body in one transaction
 * instead.
 */
export const run = (program: Program, expected?: Results): Promise<Results> => {
  const handle: unknown = program.subject.make(new Prng(program.seed))
  const call = (step: Instruction) => Effect.suspend(() => step.call(handle, new Prng(step.seed)))
  const resultOf = (effect: Step, hasVersions = true) =>
    Effect.match(effect, {
      onSuccess: (value) => shown(value, hasVersions),
      onFailure: (error) => `fails: ${shown(String(error), hasVersions)}`
    })
  const stepByStep = (part: keyof Results) =>
    Effect.forEach(program[part], (step) => {
      const result = resultOf(call(step), part !== "after")
      // What the step has started in the background ends before the next step.
      return Effect.tap(step.name === sleep.name ? result : unlessItWaits(result), Effect.sleep("1 micros"))
    })
  const together = Effect.gen(function* () {
    const results: Array<string> = []
    const body = Effect.forEach(program.body, (step, i) => {
      const result = resultOf(step.isNested === true ? Tx.transact(call(step)) : call(step))
      const ended = expected?.body[i] === waits ? Tx.orElse(result, () => Effect.succeed(waits)) : result
      return Effect.map(ended, (text) => (results[i] = text))
    })
    yield* Effect.andThen(unlessItWaits(Tx.transact(body)), Effect.sleep("1 micros"))
    return results
  })
  const all = Effect.all({
    before: stepByStep("before"),
    body: expected === undefined ? stepByStep("body") : together,
    after: stepByStep("after")
  })
  const server = MemoryBackend.make()
  const backend = program.isRemote ? FarStore.remote(server, { there: Effect.yieldNow, back: Effect.yieldNow }) : server
  const inProcess = Effect.flatMap(FarStore.openProcess(backend), (process) => process.run(Effect.scoped(all)))
  const quietly: Step = Effect.provideService(Effect.scoped(inProcess), References.MinimumLogLevel, "Error")
  // The cast is right: a step needs only a store and a scope.
  return Sim.make({ taskDuration: 0, idleIterations: 2 }).run(quietly as Effect.Effect<Results, unknown>)
}
