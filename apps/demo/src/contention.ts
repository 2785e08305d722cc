/** Lets several processes add to the same total at once, with each schedule of `WordCount.ts` in turn. */
import { type ChildProcess, fork } from "node:child_process"
import { fileURLToPath } from "node:url"
import * as Arr from "effect/Array"
import * as Effect from "effect/Effect"
import { sumAll } from "effect/Number"
import * as Corpus from "./Corpus.ts"
import type { Task } from "./countProcess.ts"
import { FleetError } from "./Fleet.ts"
import { fail, type Texts } from "./Setup.ts"
import { type Outcome, schedules, total, wordsIn } from "./WordCount.ts"

/** What all processes together did with one schedule. */
export interface Round {
  readonly code: string
  readonly committed: number
  readonly gaveUp: number
  readonly conflicts: number
}

const program = fileURLToPath(new URL("countProcess.ts", import.meta.url))

const startProcess = (store: string) =>
  Effect.acquireRelease(
    Effect.sync(() => fork(program, [store], { execArgv: [] })),
    (child) => Effect.sync(() => child.kill())
  )

const ask = (child: ChildProcess, task: Task): Effect.Effect<Outcome, FleetError> =>
  Effect.callback((resume) => {
    const ended = () => resume(Effect.fail(new FleetError({ message: `process ${child.pid} ended while it counted` })))
    child.once("exit", ended)
    child.once("message", (outcome: Outcome) => {
      child.off("exit", ended)
      resume(Effect.succeed(outcome))
    })
    child.send(task, (error) => error !== null && ended())
  })

/** Runs a round for each schedule, checks its total, and reports it. `store` is the URL of the open store. */
export const contend = Effect.fn("contend")(function* (
  store: string,
  processes: number,
  { root, starts }: Texts,
  report: (round: Round) => Effect.Effect<void>
) {
  const children = yield* Effect.replicateEffect(startProcess(store), processes)
  const paths = (yield* Corpus.list(root, starts)).files.map(({ path }) => path)
  const words = new Map(Arr.zip(paths, yield* Effect.forEach(paths, (path) => wordsIn(root, path))))
  const askAll = (all: ReadonlyArray<string>, schedule: number) =>
    Effect.forEach(
      children,
      (child, own) => ask(child, { root, paths: all.filter((_, i) => i % processes === own), schedule }),
      { concurrency: "unbounded" }
    )
  // Otherwise the first process could finish before the last one has started.
  yield* askAll([], 0)
  for (const [schedule, { code }] of schedules.entries()) {
    yield* total.set(0)
    const outcomes = yield* askAll(paths, schedule)
    const counted = outcomes.flatMap((outcome) => outcome.counted)
    const [stored, expected] = [yield* total.get, sumAll(counted.map((path) => words.get(path)!))]
    if (stored !== expected)
      return yield* fail(`the total is ${stored}, but the committed files have ${expected} words`)
    yield* report({
      code,
      committed: counted.length,
      gaveUp: paths.length - counted.length,
      conflicts: sumAll(outcomes.map(({ conflicts }) => conflicts))
    })
  }
}, Effect.scoped)
