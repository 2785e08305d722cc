/**
 * `npm run check` runs the checks that each change must pass. It writes only to temporary folders, continues after a
 * failure, and ends with one line per check. The exit code is 1 if any failed.
 *
 * `npm run check -- NAME` runs one check, which may also be one of those that a release must pass. `--help` lists them.
 */
import { spawn } from "node:child_process"
import { once } from "node:events"
import { text } from "node:stream/consumers"
import { root } from "./files.ts"
import { lessGarbageCollection, runProgram } from "./programs.ts"

interface Check {
  readonly name: string
  readonly command: readonly [program: string, ...args: ReadonlyArray<string>]
  /** What a failure means and how to fix it, in a few words. */
  readonly hint: string
}

/** The longest come first, so that the two lanes end together. */
const byDefault: ReadonlyArray<Check> = [
  {
    name: "types",
    command: ["node", "scripts/types.ts"],
    hint: "tsc over sources and tests, with the diagnostics of Effect"
  },
  {
    name: "publish",
    command: ["node", "scripts/publish-check.ts"],
    hint: "builds the packages for npm, compares them with api/, and runs programs with them"
  },
  {
    name: "site",
    command: ["node", "scripts/site.ts", "--check"],
    hint: "the documentation site builds, and each of its links finds its page and section"
  },
  {
    name: "consumer",
    command: ["tsc", "-p", "test/consumer/tsconfig.json", "--checkers", "1"],
    hint: "a program that uses the packages and emits declarations"
  },
  {
    name: "lint",
    command: ["oxlint"],
    hint: "oxlint, with the import rules and the purity of core/; npm run fix corrects some"
  },
  { name: "format", command: ["oxfmt", "--check"], hint: "oxfmt; npm run fix corrects all" },
  {
    name: "conventions",
    command: ["node", "scripts/conventions.ts"],
    hint: "paths of one machine, casts without a reason, overused terms, stale names"
  },
  {
    name: "mutants",
    command: ["node", "scripts/mutants/handwritten.ts", "--check"],
    hint: "each mutant of test/mutants still finds its code and its test"
  },
  {
    name: "unused",
    command: ["knip", "--no-progress", "--no-config-hints"],
    hint: "knip: unused exports, files and dependencies"
  }
]

/** Except for `api`, these need the network or further programs. The head of each script says which. */
const onlyByName: ReadonlyArray<Check> = [
  { name: "api", command: ["node", "scripts/api.ts"], hint: "the part of publish that compares with api/" },
  { name: "install", command: ["node", "scripts/install-check.ts"], hint: "the packages install by npm and pnpm" },
  { name: "runtimes", command: ["node", "scripts/release/runtimes-check.ts"], hint: "bundles, Bun and Deno" },
  {
    name: "effects",
    command: ["node", "scripts/release/effects-check.ts"],
    hint: "the oldest and the newest accepted Effect"
  },
  { name: "next", command: ["node", "scripts/release/next-check.ts"], hint: "the guide's Next.js application" },
  { name: "deploy", command: ["node", "scripts/release/deploy-check.ts"], hint: "the recipes in deploy/" },
  { name: "redis", command: ["node", "scripts/release/redis-check.ts"], hint: "the newest Redis and Valkey" },
  { name: "ceph", command: ["node", "scripts/release/ceph-check.ts"], hint: "Ceph with three monitors and three OSDs" }
]

const list = (checks: ReadonlyArray<Check>): string =>
  checks.map(({ hint, name }) => `  ${name.padEnd(12)} ${hint}`).join("\n")

const usage = `npm run check -- [--fast] [--all]    runs the checks that each change must pass
npm run check -- NAME [ARGUMENT...]  runs one check, and passes it the arguments

--fast skips publish and site. --all adds the slow part of publish.

Each change must pass:
${list(byDefault)}

These run only by name:
${list(onlyByName)}`

const slow = new Set(["site", "publish"])

const args = process.argv.slice(2)

/** Prints the output of a check at its end, so that it does not mix with that of another. */
const run = async (check: Check): Promise<readonly [boolean, number]> => {
  const started = performance.now()
  const [program, ...fixed] = check.command
  const flags = check.name === "publish" && args.includes("--all") ? ["--all"] : []
  const child = spawn(program, [...fixed, ...flags], {
    cwd: root,
    env: { ...lessGarbageCollection, ...process.env },
    shell: process.platform === "win32"
  })
  const [out, errors, [status]] = await Promise.all([text(child.stdout), text(child.stderr), once(child, "close")])
  console.log(`\n── ${check.name}: ${check.hint}\n${out}${errors}`.trimEnd())
  return [status === 0, (performance.now() - started) / 1000]
}

/** Takes the next check of a list, until none is left. */
const runFrom = async (waiting: Array<Check>) => {
  const results = []
  for (let check = waiting.shift(); check !== undefined; check = waiting.shift())
    results.push({ check, result: await run(check) })
  return results
}

const runDefaultChecks = async (): Promise<number> => {
  // Each check mostly uses one core, so two run side by side. For the same reason, tsc has one checker: each further
  // one would compute Effect's types again.
  const waiting = byDefault.filter(({ name }) => !(slow.has(name) && args.includes("--fast")))
  const results = (await Promise.all([runFrom(waiting), runFrom(waiting)])).flat()

  console.log("")
  for (const { check, result } of results) {
    const [ok, seconds] = result
    console.log(
      `${ok ? "✓" : "✗"} ${check.name.padEnd(11)} ${seconds.toFixed(1).padStart(5)} s${ok ? "" : `   ${check.hint}`}`
    )
  }
  const failed = results.filter(({ result }) => !result[0]).length
  console.log(`check: ${results.length - failed} of ${results.length} passed`)
  return failed === 0 ? 0 : 1
}

const runAlone = ({ command: [program, ...fixed] }: Check): number => {
  const { error, status } = runProgram(program, [...fixed, ...args.slice(1)], { stdio: "inherit" })
  if (error !== undefined) throw error
  return status ?? 1
}

const named = [...byDefault, ...onlyByName].find(({ name }) => name === args[0])
const unknown = args.find((argument) => argument !== "--fast" && argument !== "--all")
if (named !== undefined) process.exitCode = runAlone(named)
else if (unknown === undefined) process.exitCode = await runDefaultChecks()
else if (unknown === "--help") console.log(usage)
else {
  console.error(`Unexpected argument "${unknown}". Nothing was checked.\n\n${usage}`)
  process.exitCode = 1
}
