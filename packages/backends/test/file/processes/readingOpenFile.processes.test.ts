/**
 * A process reads the files of its own open store, and so loses all its POSIX file locks on them (fcntl(2)). No other
 * process may then believe it is alone and delete the write-ahead log.
 */
import { type ChildProcess, fork, spawnSync } from "node:child_process"
import * as fs from "node:fs"
import * as path from "node:path"
import { Worker } from "node:worker_threads"
import { afterAll, assert, beforeAll, describe, it } from "@effect/vitest"
import { Effect } from "effect"
import * as Version from "@weft/domain/core/commits/Version"
import * as FileBackend from "../../../src/FileBackend.ts"
import * as FileMaintenance from "../../../src/internal/file/maintenance/FileMaintenance.ts"
import { client, contents, memoryDirectory, value } from "../support.ts"
import type { Order } from "./visitor.ts"

const visitorFile = path.join(import.meta.dirname, "visitor.ts")

const nextMessage = (child: ChildProcess) => new Promise<unknown>((go) => void child.once("message", go))

/** Other processes that open and close the store on request. */
const visitors: Array<ChildProcess> = []
beforeAll(async () => {
  visitors.push(fork(visitorFile), fork(visitorFile))
  await Promise.all(visitors.map(nextMessage))
})
afterAll(() => visitors.forEach((child) => child.kill("SIGKILL")))

const sendOrder = (visitor: number, order: Order) =>
  Effect.promise(() => {
    const told = nextMessage(visitors[visitor]!)
    visitors[visitor]!.send(order)
    return told
  })

const allFiles = (directory: string) =>
  fs
    .readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => path.join(entry.parentPath, entry.name))

const inThread = (directory: string) =>
  new Promise<void>((go, fail) => {
    const script = `require("node:fs").cpSync(${JSON.stringify(directory)}, ${JSON.stringify(`${directory}.copy`)}, { recursive: true })`
    new Worker(script, { eval: true }).once("error", fail).once("exit", () => go())
  })

const ways: Readonly<Record<string, (file: string, directory: string) => void | Promise<void>>> = {
  "reads the file": (file) => void fs.readFileSync(file),
  "reads the file three times": (file) => [1, 2, 3].forEach(() => fs.readFileSync(file)),
  "reads all files beside it": (_file, directory) => allFiles(directory).forEach((each) => fs.readFileSync(each)),
  "copies the directory": (_file, directory) => fs.promises.cp(directory, `${directory}.copy`, { recursive: true }),
  "copies the directory in a worker thread": (_file, directory) => inThread(directory),
  "copies the directory by another process": (_file, directory) =>
    void assert.strictEqual(spawnSync("cp", ["-r", directory, `${directory}.copy`]).status, 0)
}

describe.each(["wal", "rollback"] as const)("a process with its own store open, journal %s,", (journal) => {
  it.live.each(Object.keys(ways))("%s while others open and close the store: nothing is lost", (way) =>
    Effect.scoped(
      Effect.gen(function* () {
        const parent = yield* memoryDirectory
        const directory = path.join(parent, "data")
        fs.mkdirSync(directory)
        const file = path.join(directory, "desk.weft")
        const visit = (visitor: number, todo: Order["todo"], name = "") =>
          Effect.map(sendOrder(visitor, { todo, path: file, journal, key: name }), (said) =>
            // No process was presumed dead, so this is still the first epoch.
            assert.strictEqual(said, todo === "go" ? "gone" : 0)
          )
        const read = Effect.promise(async () => ways[way]!(file, directory))
        const keys: Array<string> = []
        const key = (name: string) => {
          keys.push(name)
          return name
        }
        const use = Effect.scoped(
          Effect.gen(function* () {
            const backend = yield* FileBackend.make({ path: file, journal })
            const second = yield* FileBackend.make({ path: file, journal })
            const { commit, set } = client(backend)
            const mine = (name: string) =>
              Effect.map(set(key(name), name), ({ _tag }) => assert.strictEqual(_tag, "Committed"))
            yield* mine("a0")
            // From here on the file says that there may be commits that were not synced.
            yield* commit([{ _tag: "Set", key: key("a1"), value: value("a1") }], "relaxed")
            for (let round = 0; round < 2; round++) {
              yield* read
              yield* visit(0, "set", key(`b${round}`))
              yield* mine(`c${round}`)
              yield* visit(1, "stay", key(`d${round}`))
              yield* read
              yield* visit(0, "set", key(`e${round}`))
              yield* client(second).set(key(`f${round}`), `f${round}`)
              yield* visit(1, "go")
              yield* mine(`g${round}`)
              assert.deepStrictEqual(Object.keys(yield* contents(backend)), [...keys].sort())
            }
            yield* read
            const { version } = yield* backend.read({ keys: [], ranges: [] })
            assert.strictEqual(Version.epochOf(version), 0)
          })
        )
        yield* use
        yield* visit(1, "set", key("last"))
        const { cells, corruptions } = yield* FileMaintenance.integrity({ path: file, journal })
        assert.deepStrictEqual([cells, corruptions], [keys.length, []])
        assert.isFalse(fs.existsSync(`${file}-wal`), "the last process to close the store removes the log")
        assert.strictEqual(fs.readFileSync(file)[18], 1, "a closed store is in rollback mode")
      })
    )
  )
})
