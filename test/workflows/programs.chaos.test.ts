/**
 * Runs the randomly generated workflows of `programs.simulation.test.ts` in real processes on PostgreSQL, which are
 * killed. Their recorded events must satisfy the same invariants (`faultsOf`). The short form runs 8 programs with one
 * kill, `WEFT_SCALE=full` 200 with up to 20.
 */
import { fork } from "node:child_process"
import { readFileSync, rmSync } from "node:fs"
import * as path from "node:path"
import { assert, expect, it } from "@effect/vitest"
import { Effect, Schedule } from "effect"
import { chooseSeed, Prng } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { temporaryDirectory } from "../../packages/backends/test/services/kit.ts"
import { startPostgres, withoutPostgres } from "../../packages/backends/test/services/postgres.ts"
import { generate } from "../../packages/domain/test/work/workflows/programs/generate.ts"
import { faultsOf } from "../../packages/domain/test/work/workflows/programs/laws.ts"
import {
  committed,
  merge,
  printEvents,
  type Writer
} from "../../packages/domain/test/work/workflows/programs/Ledger.ts"
import { Operator } from "../../packages/domain/test/work/workflows/programs/Operator.ts"
import { print, type Scenario } from "../../packages/domain/test/work/workflows/programs/Program.ts"
import { engineAt, ledgerIn } from "./programWorker.ts"

const seed = chooseSeed()
const [programs, processes, maxKills, maxSteps] = isFullScale ? [200, 3, 20, 70] : [8, 1, 1, 8]

/** Runs a worker until it has died, and returns the signal. */
const work = (...args: ReadonlyArray<string>) =>
  Effect.callback<string | null>((resume) => {
    const child = fork(path.join(import.meta.dirname, "programWorker.ts"), args)
    child.on("exit", (_, signal) => resume(Effect.succeed(signal)))
    return Effect.sync(() => child.kill("SIGKILL"))
  })

/**
 * All programs share the workers. So only a scenario's operator actions (interrupt and resume) apply, and a delay
 * replaces their trigger, which is a count of commits.
 */
const play = Effect.fnUntraced(function* (ledger: Writer, scenario: Scenario) {
  const operator = new Operator(ledger, scenario, `${scenario.seed}`)
  yield* operator.start()
  for (const { commits, delay = 0, kind } of scenario.incidents)
    if (kind === "interrupt" || kind === "resume")
      yield* Effect.forkScoped(Effect.delay(operator[kind](), 150 * commits + delay))
  yield* Effect.repeat(operator.tend(), { until: (hasEnded) => hasEnded, schedule: Schedule.spaced(1_000), times: 240 })
  yield* operator.giveUp()
})

const check = Effect.fnUntraced(function* (address: string, file: string) {
  const random = new Prng(seed)
  const lifetimes = Array.from({ length: maxKills }, () => random.between(3, maxSteps))
  let kills = 0
  const replaceWorkers = Effect.gen(function* () {
    for (; ; kills++) assert.strictEqual(yield* work(address, file, `${lifetimes.pop() ?? Infinity}`), "SIGKILL")
  })
  const scenarios = Array.from({ length: programs }, (_, i) => generate(seed + i, 5_000))
  yield* Effect.raceFirst(
    Effect.forEach(scenarios, (scenario) => play(ledgerIn(file), scenario), { concurrency: 40 }),
    Effect.replicateEffect(replaceWorkers, processes, { concurrency: processes })
  )
  const all = merge([], [...readFileSync(file, "utf8").split("\n").slice(0, -1), ...(yield* committed.values())])
  for (const scenario of scenarios) {
    const events = all.filter(({ life }) => life.split("/")[0] === `${scenario.seed}`)
    expect.soft(faultsOf(events, Infinity), `${print(scenario)}\n${printEvents(events)}`).toEqual([])
  }
  assert.isAtLeast(kills, maxKills / 2)
}, Effect.scoped)

describeUnless(withoutPostgres(), "on PostgreSQL", () =>
  it.live(
    `${programs} random workflows keep their invariants while their workers are killed (WEFT_SEED=${seed})`,
    () =>
      Effect.gen(function* () {
        const directory = temporaryDirectory("programs")
        yield* Effect.addFinalizer(() => Effect.sync(() => rmSync(directory, { recursive: true, force: true })))
        const server = yield* Effect.promise(() => startPostgres())
        yield* Effect.addFinalizer(() => Effect.promise(() => server.remove()))
        yield* Effect.provide(check(server.url, path.join(directory, "ledger")), engineAt(server.url))
      }),
    1_800_000
  )
)
