/** Helpers for benchmarks in which several processes work on one store: they begin together, and each reports its own count. */
import { fork, type ChildProcess } from "node:child_process"
import * as Effect from "effect/Effect"
import { warmUp } from "../lib.ts"
import { countUntil } from "./disk.ts"

/** How long the processes go on after the measured time, so that none of them is alone at its end. */
const AFTER_SECONDS = 0.5

/** What a process reports at its end. */
export interface Counted {
  /** Runs in total. */
  readonly all: number
  /** Runs in the measured time. */
  readonly timed: number
  readonly attempts: number
}

type Told = Partial<Counted> & { readonly ready?: true }

/** Waits for the next message of a kind. Fails if the process ends first. */
const next = (process: ChildProcess, has: (told: Told) => boolean): Promise<Told> =>
  new Promise((done, fail) => {
    process.on("message", (told: Told) => {
      if (has(told)) done(told)
    })
    process.once("exit", (code, signal) => fail(new Error(`a process ended with ${code ?? signal}`)))
  })

/**
 * Starts `processes` processes of a program that calls {@link measureTogether}. Returns what each reports. They write in
 * turns, so the more there are, the longer they need until V8 has optimized the code of each.
 */
export const inProcesses = async (
  program: string,
  args: ReadonlyArray<string>,
  processes: number
): Promise<ReadonlyArray<Counted>> => {
  const workers = Array.from({ length: processes }, () => fork(program, args, { execArgv: ["--no-warnings"] }))
  try {
    await Promise.all(workers.map((worker) => next(worker, (told) => told.ready === true)))
    const results = Promise.all(workers.map((worker) => next(worker, (told) => told.all !== undefined)))
    for (const worker of workers) worker.send({ warmUpSeconds: warmUp(0) * processes })
    return (await results).map(({ all = 0, attempts = 0, timed = 0 }) => ({ all, attempts, timed }))
  } finally {
    for (const worker of workers) worker.kill("SIGKILL")
  }
}

/** Runs of all processes. */
export const total = (counts: ReadonlyArray<Counted>, of: keyof Counted): number =>
  counts.reduce((sum, count) => sum + count[of], 0)

/** The runs of the slowest process divided by those of the fastest. */
export const fairness = (counts: ReadonlyArray<Counted>): number => {
  const each = counts.map(({ timed }) => timed)
  return Math.min(...each) / Math.max(...each)
}

/**
 * In a child process: tells the parent that it is ready, waits for its command, warms up, and repeats `one` in each
 * fiber for `seconds`.
 */
export const measureTogether = <E, R>(
  one: Effect.Effect<unknown, E, R>,
  options: { readonly fibers: number; readonly seconds: number; readonly attempts?: () => number }
): Effect.Effect<void, E, R> =>
  Effect.gen(function* () {
    const { warmUpSeconds } = yield* Effect.callback<{ readonly warmUpSeconds: number }>((resume) => {
      process.once("message", (command: { readonly warmUpSeconds: number }) => resume(Effect.succeed(command)))
      process.send!({ ready: true })
    })
    const run = (seconds: number) =>
      Effect.map(
        countUntil(() => () => one, options.fibers, performance.now() + seconds * 1000),
        (counts) => counts.reduce((sum, count) => sum + count, 0)
      )
    const warm = yield* run(warmUpSeconds)
    const timed = yield* run(options.seconds)
    const after = yield* run(AFTER_SECONDS)
    const told: Counted = { all: warm + timed + after, timed, attempts: options.attempts?.() ?? 0 }
    yield* Effect.callback<void>((resume) => {
      process.send!(told, () => resume(Effect.void))
    })
  })
