/**
 * Runs `npm run swarm` with fixed seeds. The swarm runs random operations and faults in several simulated processes,
 * and checks each history against a model. It needs a process of its own, because it changes constants of the sources.
 */
import { execFile } from "node:child_process"
import { join } from "node:path"
import { expect, it } from "vitest"
import { checksCoverage } from "../../packages/domain/test/support/luck.ts"
import { Situations } from "../../packages/domain/test/support/Situations.ts"
import { badNetwork } from "../../packages/domain/testing/FaultyBackend.ts"
import { chooseSeed } from "../../packages/domain/testing/Prng.ts"
import { execArgv } from "../../scripts/tests/projects.ts"
import type { Report } from "./command.ts"
import { type KindName, kindNames, operationNames } from "./kinds/kinds.ts"
import { keySchemas, valueSchemas } from "./kinds/schemas.ts"
import { eventNames, forms, links, modifiers } from "./plan/Plan.ts"
import { shapes } from "./plan/Programs.ts"

const script = join(import.meta.dirname, "../../scripts/swarm.ts")

const expectToPass = async (signal: AbortSignal, seeds: number, ...options: Array<string>): Promise<Report> => {
  const args = [script, "--json", `--from=${chooseSeed()}`, `--seeds=${seeds}`, "--shrink-seconds=20", ...options]
  const output = await new Promise<string>((resolve, reject) =>
    execFile(process.execPath, [...execArgv, ...args], { signal, maxBuffer: Infinity }, (error, stdout) =>
      stdout === "" ? reject(error) : resolve(stdout)
    )
  )
  const report: Report = JSON.parse(output)
  const replayOf = (seed: number) => `npm run swarm -- --from ${seed} --seeds 1 ${options.join(" ")}`
  // Vitest hides the console of a test that passes.
  for (const seed of report.undecidedSeeds) process.stderr.write(`Seed ${seed} is undecided: ${replayOf(seed)}\n`)
  for (const { history, seed } of report.failures) expect.fail(`${history}\n\nReplay: ${replayOf(seed)}`)
  if (checksCoverage) expect(report.undecidedSeeds).toEqual([])
  expect(report.seeds).toBe(seeds)
  return report
}

const features = {
  kind: kindNames,
  operation: operationNames,
  keys: Object.keys(keySchemas),
  values: Object.keys(valueSchemas),
  form: [...forms, ...modifiers],
  step: shapes,
  watcher: ["view", "live", "follow", "changes"],
  link: links,
  event: eventNames,
  fault: Object.keys(badNetwork),
  error: ["TransactionTimeout", "RetriesExhausted", "TimeoutError"]
}

it("all data operations of several processes are strictly serializable", { timeout: 1_800_000 }, async ({ signal }) => {
  const situations = new Situations([
    ...Object.entries(features).flatMap(([group, names]) => names.map((name) => `${group} ${name}`)),
    ...["other", "shared"].flatMap((keys) =>
      ["cached", "file"].map((link) => `a speculation meets a commit of ${keys} keys: ${link}`)
    ),
    "a transaction reads a view",
    "a discarded attempt is checked",
    "an unknown outcome was a commit",
    "a call still waits at the end",
    "most typed clients send a batch"
  ])
  const report = await expectToPass(signal, 260)
  for (const name of Object.keys(report.situations)) situations.note(name)
  const { "a typed client sends a batch": batching = 0, "link typed": typed = 0 } = report.situations
  situations.note("most typed clients send a batch", batching > typed / 2)
  situations.assertAllReached()
})

/** Each of these has waits of its own. */
const waitingKinds: ReadonlyArray<KindName> = [
  "locks",
  "localLocks",
  "coordination",
  "latch",
  "barrier",
  "boundedQueue",
  "priorityQueue",
  "failingQueue",
  "topic",
  "spaces",
  "failingSpace",
  "consumedQueue",
  "consumedSpace",
  "consumedJobs"
]

it("in an undisturbed run, each wait ends promptly, and each timeout on time", async ({ signal }) => {
  const situations = new Situations([
    ...[...waitingKinds, ...links].map((name) => `woken after a lull: ${name}`),
    ...features.watcher.map((name) => `current in a lull: ${name}`),
    "a timeout is checked"
  ])
  const kinds = [...waitingKinds, "streamedTopic", "expiringMap"]
  const report = await expectToPass(signal, 4 * kinds.length, "--promptness", `--kinds=${kinds}`)
  for (const name of Object.keys(report.situations)) situations.note(name)
  situations.assertAllReached()
})

it("the same seed gives the same history", async ({ signal }) => {
  await expectToPass(signal, 6, "--twice")
})
