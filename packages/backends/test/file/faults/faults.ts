/** Runs the worker on a failing disk, and compares its output with the file afterwards. */
import { spawn } from "node:child_process"
import * as path from "node:path"
import { Effect } from "effect"
import * as FileBackend from "../../../src/FileBackend.ts"
import * as FileMaintenance from "../../../src/internal/file/maintenance/FileMaintenance.ts"
import { textOf } from "../support.ts"
import { client } from "./worker.ts"

export type Journal = "wal" | "rollback"
export const calls = ["pwrite64", "fdatasync", "fsync", "ftruncate"] as const
export type Call = (typeof calls)[number]

export interface Fault {
  readonly call: Call
  /** What `strace` does to the call: `error=EIO`, `signal=STOP`. */
  readonly injection: string
  /** Which calls fail, as in `when=` of `strace`: `3` is the third, `3+` the third and all later ones. */
  readonly when: string
}

export interface WorkerOutput {
  readonly lines: ReadonlyArray<string>
  /** Number of calls that failed. */
  readonly injected: number
  readonly code: number | null
  readonly stderr: string
}

const worker = path.join(import.meta.dirname, "worker.ts")

/** The worker's process and its arguments. */
export const workerArguments = (file: string, journal: Journal, commits: number): ReadonlyArray<string> => [
  process.execPath,
  "--no-warnings",
  worker,
  file,
  journal,
  String(commits)
]

/** Runs a program to its end. The log of `strace` is expected on standard error. */
export const runProgram = (
  command: string,
  args: ReadonlyArray<string>,
  onLine?: (line: string) => void
): Promise<WorkerOutput> =>
  new Promise((done) => {
    const child = spawn(command, args, { stdio: ["ignore", "pipe", "pipe"] })
    const lines: Array<string> = []
    let rest = ""
    let stderr = ""
    child.stdout.on("data", (data) => {
      const parts = (rest + String(data)).split("\n")
      rest = parts.pop()!
      for (const line of parts) {
        lines.push(line)
        onLine?.(line)
      }
    })
    child.stderr.on("data", (data) => (stderr += String(data)))
    child.on("close", (code) => {
      const injected = stderr.split("\n").filter((line) => line.includes("(INJECTED)")).length
      done({ lines, injected, code, stderr })
    })
  })

/**
 * Runs the worker with `fault` in calls on the store's files. Without a fault, the calls are listed on standard error.
 */
export const runUnderFault = (
  options: {
    readonly file: string
    readonly journal: Journal
    readonly commits: number
    readonly fault?: Fault
    readonly walPages?: number
  },
  onLine?: (line: string) => void
): Promise<WorkerOutput> => {
  const { commits, fault, file, journal, walPages } = options
  const paths = [file, `${file}-wal`, `${file}-journal`, `${file}-shm`].flatMap((p) => ["-P", p])
  const trace = ["-f", "-qq", ...paths, "-e", `trace=${fault?.call ?? calls.join(",")}`, "-e", "signal=none"]
  const inject = fault === undefined ? [] : ["-e", `inject=${fault.call}:${fault.injection}:when=${fault.when}`]
  const environment = walPages === undefined ? [] : ["-E", `WAL_PAGES=${walPages}`]
  return runProgram("strace", [...trace, ...inject, ...environment, ...workerArguments(file, journal, commits)], onLine)
}

/** How often a run without faults makes each call. */
export const countCalls = (output: WorkerOutput): Readonly<Record<Call, number>> => {
  const count = (call: Call) => output.stderr.split("\n").filter((line) => line.includes(`${call}(`)).length
  return {
    pwrite64: count("pwrite64"),
    fdatasync: count("fdatasync"),
    fsync: count("fsync"),
    ftruncate: count("ftruncate")
  }
}

const numbers = (lines: ReadonlyArray<string>, word: string): ReadonlyArray<number> =>
  lines.filter((line) => line.startsWith(`${word} `)).map((line) => Number(line.split(" ")[1]))

export interface Verdict {
  readonly acknowledged: number
  readonly refused: number
  readonly unknown: number
  /** How many of the unknown commits took effect. */
  readonly kept: number
  readonly opened: boolean
  readonly wrong: ReadonlyArray<string>
}

/**
 * Opens the file on a working disk. Acknowledged commits must be complete and there once, rejected ones must be absent,
 * and unknown ones must match `outcome`.
 */
export const validate = (file: string, journal: Journal, output: WorkerOutput) =>
  Effect.gen(function* () {
    const wrong: Array<string> = []
    const acknowledged = numbers(output.lines, "ack")
    const refused = numbers(output.lines, "refused")
    const unknown = numbers(output.lines, "unknown")
    const openFailed = output.lines.find((line) => line.startsWith("open "))
    if (output.code !== 0) wrong.push(`the process ended with ${output.code}: ${output.stderr.slice(-1500)}`)
    const last = output.lines.at(-1) ?? ""
    if (!/^(done|ended (Unavailable|Closed|Denied|Corrupt)|open (Unavailable|Closed|Denied|Corrupt)) ?/.test(last))
      wrong.push(`the last line is no typed end: ${last}`)
    if (openFailed !== undefined && acknowledged.length > 0) wrong.push("acknowledged by a store that was not opened")
    const cells = yield* contents(file, journal)
    const log = new Map<string, number>()
    for (const [key, text] of cells) if (key.startsWith("log")) log.set(text, (log.get(text) ?? 0) + 1)
    const expect = (n: number, due: boolean, why: string): void => {
      const times = log.get(String(n)) ?? 0
      const [a, b] = [cells.has(`a${n}`), cells.has(`b${n}`)]
      if (times !== (due ? 1 : 0) || a !== due || b !== due)
        wrong.push(`commit ${n} (${why}): ${times} entries, first cell ${a}, second ${b}`)
    }
    for (const n of acknowledged) expect(n, true, "acknowledged")
    for (const n of refused) expect(n, false, "refused")
    let kept = 0
    for (const n of unknown) {
      const outcome = yield* outcomeOf(file, journal, n)
      if (outcome === "Committed") kept++
      if (outcome === "Forgotten") wrong.push(`the outcome of commit ${n} is forgotten`)
      expect(n, outcome === "Committed", `unknown, then ${outcome}`)
    }
    const allowed = new Set([...acknowledged, ...unknown].map(String))
    for (const n of log.keys()) if (!allowed.has(n)) wrong.push(`commit ${n} is there, but nobody was told of it`)
    const { corruptions } = yield* FileMaintenance.integrity({ path: file, journal })
    for (const corruption of corruptions) wrong.push(`integrity: ${corruption}`)
    const verdict: Verdict = {
      acknowledged: acknowledged.length,
      refused: refused.length,
      unknown: unknown.length,
      kept,
      opened: openFailed === undefined,
      wrong
    }
    return verdict
  })

const contents = (file: string, journal: Journal) =>
  Effect.scoped(
    Effect.gen(function* () {
      const backend = yield* FileBackend.make({ path: file, journal })
      const { ranges } = yield* backend.read({ keys: [], ranges: [{ start: "", end: "\xff" }] })
      return new Map(ranges[0]!.map(({ cell, key }) => [key, textOf(cell.value)!]))
    })
  )

const outcomeOf = (file: string, journal: Journal, n: number) =>
  Effect.scoped(
    Effect.gen(function* () {
      const backend = yield* FileBackend.make({ path: file, journal })
      return (yield* backend.outcome({ client, sequence: n + 1 }))._tag
    })
  )
