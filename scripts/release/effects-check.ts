/**
 * `npm run check -- effects [OLD NEW]`: lets two versions of Effect meet on stored values, on running workflows, and in
 * one Raft cluster. By default, they are the oldest and the newest that the packages accept. It needs the npm registry.
 *
 * If it fails, the newer Effect has changed what is encoded. Raise the packages' lower bound to that version.
 */
import assert from "node:assert/strict"
import { type ChildProcess, fork } from "node:child_process"
import { once } from "node:events"
import { mkdtempSync, readFileSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { text } from "node:stream/consumers"
import { pathToFileURL } from "node:url"
import * as Effect from "effect/Effect"
import { freePort } from "../../packages/server/test/support/freePort.ts"
import { root } from "../files.ts"
import { runProgram } from "../programs.ts"

const maxWorkerMillis = 300_000

const programs = join(root, "test", "effectVersions")
const folder = mkdtempSync(join(tmpdir(), "weft-effects-"))
const workers: Array<ChildProcess> = []

const readJson = (...path: ReadonlyArray<string>) => JSON.parse(readFileSync(join(...path), "utf8"))

/** Installs an Effect, and returns its folder. */
const install = (name: string, version: string): string => {
  const prefix = join(folder, name)
  const { status, stderr } = runProgram("npm", ["install", "--prefix", prefix, `effect@${version}`])
  assert.equal(status, 0, stderr)
  console.log(`${name}: Effect ${readJson(prefix, "node_modules/effect/package.json").version}`)
  return prefix
}

const start = (effect: string, program: string, args: ReadonlyArray<string>): ChildProcess => {
  const worker = fork(join(programs, program), args, {
    execArgv: ["--import", pathToFileURL(join(programs, "redirectEffect.ts")).href],
    env: { ...process.env, WEFT_EFFECT_FOLDER: effect },
    stdio: ["ignore", "pipe", "inherit", "ipc"],
    timeout: maxWorkerMillis
  })
  workers.push(worker)
  return worker
}

/** Runs a program to its end, and returns its output. */
const run = async (effect: string, program: string, args: ReadonlyArray<string>): Promise<string> => {
  const worker = start(effect, program, args)
  const [output, [status]] = await Promise.all([text(worker.stdout!), once(worker, "exit")])
  assert.equal(status, 0, `${program} has failed`)
  return output
}

const checkValues = async (older: string, newer: string) => {
  const path = join(folder, "values.weft")
  await run(older, "valuesWorker.ts", [path, "older"])
  await run(newer, "valuesWorker.ts", [path, "older", "newer"])
  await run(older, "valuesWorker.ts", [path, "newer", "older"])
}

/** Bit n of an execution's number says which Effect runs its stage n. So each order of upgrades and rollbacks occurs. */
const checkWorkflows = async (...effects: readonly [string, string]) => {
  const stages = 4
  const outcomes = ["shipped", "refused"]
  const numbers = Array.from({ length: 2 ** stages }, (_, number) => number)
  const events: Array<readonly [string, string]> = []
  for (let stage = 0; stage < stages; stage++) {
    for (const [bit, effect] of effects.entries()) {
      const own = numbers.filter((number) => ((number >> stage) & 1) === bit)
      const ids = outcomes.flatMap((outcome) => own.map((number) => `${outcome} ${number}`))
      const output = await run(effect, "workflowWorker.ts", [join(folder, "workflows.weft"), String(stage), ...ids])
      events.push(...JSON.parse(output))
    }
  }
  const historyOf = (execution: string) => events.filter(([id]) => id === execution).map(([, event]) => event)
  assert.match(historyOf("shipped 0").at(-1)!, /"ada".* signal child true$/)
  assert.deepEqual(historyOf("refused 0").slice(-3), ["undo pay 1", "undo reserve 1", "Refused"])
  for (const outcome of outcomes)
    for (const number of numbers) assert.deepEqual(historyOf(`${outcome} ${number}`), historyOf(`${outcome} 0`))
}

const checkRaft = async (older: string, newer: string) => {
  const effects = { a: older, b: older, c: newer }
  const members: Record<string, string> = {}
  for (const id of Object.keys(effects)) members[id] = `127.0.0.1:${await Effect.runPromise(freePort)}`
  const nodes = Object.entries(effects).map(([id, effect]) => {
    const worker = start(effect, "raftWorker.ts", [id, JSON.stringify(members)])
    const ended = once(worker, "exit").then(() => [["the node has ended"]])
    return async (message: string) => {
      worker.send(message)
      const [wrong] = await Promise.race([once(worker, "message"), ended])
      assert.deepEqual(wrong, [], `"${message}" on the node ${id} went wrong for: ${wrong}`)
    }
  })
  for (const sender of nodes.toReversed()) {
    await sender("pass")
    for (const node of nodes) await node("look")
  }
}

try {
  const range: string = readJson(root, "packages/domain/package.json").peerDependencies.effect
  const [oldest = range.replace("~", ""), newest = range] = process.argv.slice(2)
  const effects = [install("older", oldest), install("newer", newest)] as const
  const checks = { "stored values": checkValues, "running workflows": checkWorkflows, "one Raft cluster": checkRaft }
  for (const [title, check] of Object.entries(checks)) {
    try {
      await check(...effects)
      console.log(`ok     ${title}`)
    } catch (error) {
      console.error(`FAILED ${title}: ${(error as Error).message}`)
      process.exitCode = 1
    }
  }
} finally {
  for (const worker of workers) worker.kill("SIGKILL")
  rmSync(folder, { recursive: true, force: true })
}
