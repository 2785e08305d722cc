/**
 * Runs the demo with real processes that are killed: `kill -9` of its workers, `kill -9` and Ctrl-C of the program
 * itself. The index must always equal that of an undisturbed run. Full size: `npm start -- --full --processes 4
 * --kill`.
 */
import { spawn } from "node:child_process"
import { existsSync, mkdirSync, mkdtempSync, rmSync, utimesSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { fileURLToPath } from "node:url"
import { afterAll, assert, beforeAll, describe, it } from "@effect/vitest"
import { isFullScale } from "@weft/domain/testing/scale"
import { drawing } from "../src/draw.ts"

const seed = Number(process.env["WEFT_SEED"] ?? 7)
const FILES = isFullScale ? 600 : 60
const KILLS = isFullScale ? 60 : 3
const ROUNDS = isFullScale ? 20 : 1
/** Rounds in which the program ended before the signal are repeated, up to this limit. */
const MAX_ROUNDS = 50
const TIMEOUT = 600_000

let root = ""
let stores = ""
let baseline: { readonly digest: string; readonly words: number }
beforeAll(async () => {
  root = mkdtempSync(join(tmpdir(), "weft-processes-"))
  stores = mkdtempSync(join(tmpdir(), "weft-processes-store-"))
  const draw = drawing(seed)
  for (let i = 0; i < FILES; i++) {
    const words = Array.from({ length: 800 }, () => `word${draw(500)}${draw(20) === 0 ? "\n" : " "}`)
    const folder = join(root, `part${i % 9}`)
    mkdirSync(folder, { recursive: true })
    writeFileSync(join(folder, `${i}.txt`), words.join(""))
    utimesSync(join(folder, `${i}.txt`), 1000, 1000)
  }
  baseline = await json("--store", "inproc")
}, TIMEOUT)
afterAll(() => [root, stores].forEach((path) => rmSync(path, { recursive: true, force: true })))

const main = fileURLToPath(new URL("../src/main.ts", import.meta.url))

interface Ended {
  readonly code: number | null
  readonly signal: string | null
  readonly stdout: string
  readonly stderr: string
}

/** Starts the program. `onStart` gets its process id. */
const start = (args: ReadonlyArray<string>, onStart?: (pid: number) => void) =>
  new Promise<Ended>((done) => {
    const child = spawn(process.execPath, [main, root, "--json", ...args], { stdio: ["ignore", "pipe", "pipe"] })
    let stdout = ""
    let stderr = ""
    child.stdout.on("data", (data) => (stdout += String(data)))
    child.stderr.on("data", (data) => (stderr += String(data)))
    child.on("close", (code, signal) => done({ code, signal, stdout, stderr }))
    onStart?.(child.pid!)
  })

const json = async (...args: ReadonlyArray<string>) => {
  const { code, stderr, stdout } = await start(args)
  assert.strictEqual(code, 0, stderr)
  return JSON.parse(stdout)
}

/** Waits until the store exists and a little longer, so that indexing has started, then sends a signal. */
const signalDuringIndexing = (store: string, signal: NodeJS.Signals, afterMillis: number) => (pid: number) => {
  const timer = setInterval(() => {
    if (!existsSync(`${store}-wal`)) return
    clearInterval(timer)
    setTimeout(() => {
      try {
        process.kill(pid, signal)
      } catch (error) {
        // The process may have just ended. The test counts how often it had not.
        if (!(error instanceof Error && "code" in error && error.code === "ESRCH")) throw error
      }
    }, afterMillis)
  }, 2)
}

describe("processes on one file", () => {
  const args = ["--processes", "2", "--workers", "2", "--seed", String(seed)]
  const kill = ["--kill", "--kills", String(KILLS)]
  const rename = ["--rename", "--renames", String(KILLS)]

  it(
    `give the digest of an undisturbed run with ${KILLS} kills and ${KILLS} moved directories (seed ${seed})`,
    async () => {
      // All kills of a run may hit processes that have no batch. Then the run is repeated.
      for (let run = 1; ; run++) {
        const { digest, expected, kills, renames, takenOver, words } = await json(...args, ...kill, ...rename)
        assert.deepStrictEqual([kills, renames], [KILLS, KILLS])
        assert.notStrictEqual(digest, baseline.digest, "nothing was moved")
        assert.strictEqual(digest, expected.digest)
        assert.strictEqual(words, baseline.words)
        if (takenOver > 0) return
        assert.isBelow(run, 5, "no batch was taken over, so the kills tested nothing")
      }
    },
    TIMEOUT
  )

  it.skipIf(!isFullScale)(
    `give the expected digest with kills and moves in separate runs (full size; seed ${seed})`,
    async () => {
      const killed = await json(...args, ...kill)
      assert.deepStrictEqual([killed.kills, killed.digest], [KILLS, baseline.digest])
      const moved = await json(...args, ...rename)
      assert.deepStrictEqual([moved.renames, moved.digest], [KILLS, moved.expected.digest])
    },
    TIMEOUT
  )

  for (const signal of ["SIGINT", "SIGKILL"] as const) {
    it(
      `${signal} of the main process: the next run continues, with the same digest (seed ${seed})`,
      async () => {
        const store = join(stores, `${signal}.weft`)
        const draw = drawing(seed)
        let hit = 0
        for (let round = 0; hit < ROUNDS && round < MAX_ROUNDS; round++) {
          const args = ["--store", `file:${store}`, "--processes", String(2 - (round % 2))]
          const after = draw(isFullScale ? 3000 : 800)
          const { code, signal: by, stderr } = await start(args, signalDuringIndexing(store, signal, after))
          // The program finished before the signal, or there was nothing left to do.
          if (code === 0) {
            for (const end of ["", "-wal", "-shm", "-wake", "-lease"]) rmSync(store + end, { force: true })
            continue
          }
          hit += 1
          if (signal === "SIGINT") assert.include(stderr, "run the same command again to continue")
          else assert.strictEqual(by, "SIGKILL")
        }
        assert.strictEqual(hit, ROUNDS, "too few runs were interrupted, so nothing was tested")
        const last = await json("--store", `file:${store}`)
        assert.strictEqual(last.digest, baseline.digest)
        assert.strictEqual(last.files, FILES)
      },
      TIMEOUT
    )
  }
})
