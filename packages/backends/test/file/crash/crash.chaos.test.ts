/**
 * Simulated power cuts. The test records the writes and syncs of a process. After each of them it builds images of the
 * disk, with unsynced data lost, kept, torn or reordered.
 *
 * Every image must open, and must contain all acknowledged durable commits and everything before them. Later relaxed
 * (unsynced) commits and the commit in flight may be present. No version may be used twice. Without its log, the file
 * must contain these commits, too, or be refused.
 *
 * `WEFT_SCALE=full npx vitest run packages/backends/test/file/crash` cuts the power after every operation. The default
 * run cuts it after every few, and at each step of opening, compacting and closing.
 */
import { spawnSync } from "node:child_process"
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { assert, it } from "@effect/vitest"
import { Effect, Exit } from "effect"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Prng } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import * as FileBackend from "../../../src/FileBackend.ts"
import { client, contents } from "../support.ts"
import { imageAt, losses, type Operation, parse, straceArguments } from "./Recording.ts"
import { isRelaxed, writesOf } from "./scenario.ts"
import { describeUnless } from "../../services/describeUnless.ts"
import { withoutStrace } from "../../services/kit.ts"

const commits = isFullScale ? 120 : 40

/** The content after 0, 1, 2, ... commits of the scenario, from the store in memory. */
const states = Effect.gen(function* () {
  const backend = MemoryBackend.make()
  const { commit } = client(backend)
  const found: Array<string> = [JSON.stringify(yield* contents(backend))]
  for (let n = 0; n < commits; n++) {
    yield* commit(writesOf(n))
    found.push(JSON.stringify(yield* contents(backend)))
  }
  return found
})

const record = (journal: "wal" | "rollback") => {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), "weft-crash-"))
  try {
    const log = path.join(directory, "strace.log")
    const file = path.join(directory, "desk.weft")
    const scenario = path.join(import.meta.dirname, "scenario.ts")
    const run = spawnSync(
      "strace",
      [...straceArguments(log), process.execPath, scenario, file, journal, String(commits)],
      { encoding: "utf8" }
    )
    assert.strictEqual(run.status, 0, run.stderr)
    return { file, operations: parse(log, directory) }
  } finally {
    fs.rmSync(directory, { recursive: true })
  }
}

describeUnless(withoutStrace(), "power cuts", () => {
  for (const journal of ["wal", "rollback"] as const) {
    it.live(
      `every image has the acknowledged commits: ${journal}`,
      () =>
        Effect.gen(function* () {
          const { file, operations } = record(journal)
          const expected = yield* states
          const work = fs.mkdtempSync(
            fs.existsSync("/dev/shm") ? "/dev/shm/weft-crash-" : path.join(os.tmpdir(), "weft-crash-")
          )
          const prng = new Prng(7)
          const random = () => prng.unit()
          const stride = isFullScale ? 1 : Math.ceil(operations.length / 45)
          let images = 0
          let inFlightKept = 0
          let relaxedLost = 0
          try {
            for (let count = 1; count <= operations.length; count++) {
              // A commit in flight is on the disk only just before its acknowledgement, which the stride may miss.
              const isBeforeAck = printed(operations.slice(count, count + 1), "ack 10").length > 0
              const acks = printed(operations.slice(0, count), "ack")
              const acknowledged = acks.length
              const durable = journal === "wal" ? acks.findLastIndex((_, n) => !isRelaxed(n)) + 1 : acknowledged
              const version = Math.max(0, ...acks.map((line) => Number(line.split(" ")[2])))
              const begun = printed(operations.slice(0, count), "begin").length
              const isMaintenance =
                journal === "wal" && begun === acknowledged && isSyncOrFileChange(operations[count - 1]!)
              if ((count - 1) % stride !== 0 && !isBeforeAck && !isMaintenance) continue
              for (const loss of losses) {
                fs.rmSync(work, { recursive: true, force: true })
                fs.mkdirSync(work)
                for (const [name, bytes] of imageAt(operations, count, loss, random)) {
                  fs.writeFileSync(path.join(work, path.basename(name)), bytes)
                }
                const exit = yield* Effect.exit(read(path.join(work, path.basename(file)), journal))
                const where = `operation ${count} of ${operations.length}, ${loss}, ${acknowledged} acknowledged`
                assert.isTrue(Exit.isSuccess(exit), `${where}: ${Exit.isFailure(exit) ? exit.cause : ""}`)
                if (!Exit.isSuccess(exit)) continue
                const found = expected.indexOf(exit.value.state, durable)
                assert.isTrue(found >= durable && found <= begun, `${where}: the state is that of no allowed commit`)
                assert.isAtLeast(exit.value.version, version, `${where}: an acknowledged version will be reused`)
                if (found > acknowledged) inFlightKept++
                if (found < acknowledged) relaxedLost++
                images++
              }
              if (journal === "rollback") continue
              const alone = path.join(work, "alone.weft")
              fs.writeFileSync(alone, imageAt(operations, count, "all lost", random).get(file) ?? "")
              const isRefusedOrComplete = yield* Effect.match(read(alone, journal), {
                onFailure: ({ message }) => message.includes("-wal is missing"),
                onSuccess: ({ state }) => expected.includes(state, durable)
              })
              assert.isTrue(isRefusedOrComplete, `operation ${count}: the file without its log`)
            }
          } finally {
            fs.rmSync(work, { recursive: true, force: true })
          }
          console.log(
            `${journal}: ${operations.length} operations, ${images} images, ${inFlightKept} held the commit in flight, ${relaxedLost} lost relaxed ones`
          )
          assert.isAbove(images, 150)
          assert.isAbove(inFlightKept, 0)
          if (journal === "wal") assert.isAbove(relaxedLost, 0)
          else assert.strictEqual(relaxedLost, 0)
        }),
      isFullScale ? 7_200_000 : 900_000
    )
  }
})

/** Whether an operation changes which files there are, or what of them is durable. */
const isSyncOrFileChange = ({ _tag }: Operation): boolean => _tag !== "Write" && _tag !== "Told"

const printed = (operations: ReadonlyArray<Operation>, word: string): ReadonlyArray<string> =>
  operations.flatMap((operation) =>
    operation._tag === "Told" && operation.line.startsWith(`${word} `) ? [operation.line] : []
  )

const read = (file: string, journal: "wal" | "rollback") =>
  Effect.scoped(
    Effect.gen(function* () {
      const backend = yield* FileBackend.make({ path: file, journal })
      const { version } = yield* backend.read({ keys: [], ranges: [] })
      return { state: JSON.stringify(yield* contents(backend)), version }
    })
  )
