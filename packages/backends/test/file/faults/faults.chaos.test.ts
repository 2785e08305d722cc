/**
 * A failing disk: `strace` makes system calls on the store's files fail (EIO, ENOSPC) or hang. No acknowledged commit
 * is lost, no rejected commit is persisted, and each error is typed.
 *
 * By default, it injects each kind of fault once, at random system calls, in SQLite's default journal mode.
 * `WEFT_SCALE=full` tests many calls of each kind, in both journal modes.
 */
import * as path from "node:path"
import { assert, it } from "@effect/vitest"
import { Effect, Logger } from "effect"
import { checksCoverage } from "@weft/domain/test/luck"
import { Prng } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import * as FileBackend from "../../../src/FileBackend.ts"
import { client, memoryDirectory } from "../support.ts"
import { calls, countCalls, validate, runUnderFault, type Fault, type Journal, type Verdict } from "./faults.ts"
import { describeUnless } from "../../services/describeUnless.ts"
import { withoutStrace } from "../../services/kit.ts"

const seed = Number(process.env["WEFT_SEED"] ?? 5)
const commits = isFullScale ? 40 : 14
const pointsPerKind = isFullScale ? 25 : 1
const replay = `replay: WEFT_SEED=${seed}${isFullScale ? " WEFT_SCALE=full" : ""} npx vitest run ${import.meta.filename}`

/** The calls to fail: `pointsPerKind` of each kind, spread over a run. */
const faultsFor = (counts: Readonly<Record<(typeof calls)[number], number>>, prng: Prng) => {
  // The first truncation is on the `-shm` file, for which SQLite has a separate error code.
  const faults: Array<Fault> = [{ call: "ftruncate", injection: "error=ENOSPC", when: "1" }]
  for (const call of calls) {
    for (const error of ["EIO", "ENOSPC"]) {
      // A fault hits one call, or all calls from there on ("+"). The default run uses each mode for half of the errors.
      const short = [(calls.indexOf(call) + (error === "EIO" ? 0 : 1)) % 2 === 0 ? "" : "+"]
      for (const suffix of isFullScale ? ["", "+"] : short) {
        const points = new Set<number>()
        const wanted = Math.min(pointsPerKind, counts[call])
        while (points.size < wanted) points.add(prng.between(1, counts[call]))
        for (const point of points) faults.push({ call, injection: `error=${error}`, when: `${point}${suffix}` })
      }
    }
  }
  return faults
}

const nameOf = ({ call, injection, when }: Fault) => `${call} ${injection} at ${when}`

const tryFault = (journal: Journal, fault: Fault) =>
  Effect.scoped(
    Effect.gen(function* () {
      const file = path.join(yield* memoryDirectory, "desk.weft")
      const output = yield* Effect.promise(() => runUnderFault({ file, journal, commits, fault }))
      const verdict = yield* validate(file, journal, output)
      if (verdict.wrong.length > 0) {
        const lines = output.lines.slice(-6).map((line) => line.slice(0, 300))
        throw new Error([`${nameOf(fault)}; ${replay}`, ...verdict.wrong.slice(0, 8), "told:", ...lines].join("\n  "))
      }
      return { ...verdict, injected: output.injected }
    })
  )

const sum = (verdicts: ReadonlyArray<Verdict>, of: (verdict: Verdict) => number): number =>
  verdicts.reduce((total, verdict) => total + of(verdict), 0)

describeUnless(withoutStrace(), "a failing disk", () => {
  for (const journal of isFullScale ? (["wal", "rollback"] as const) : (["wal"] as const)) {
    it.live(
      `failed writes, syncs and truncations lose no acknowledged commit: ${journal}`,
      () =>
        Effect.gen(function* () {
          const baseline = yield* Effect.scoped(
            Effect.flatMap(memoryDirectory, (dir) =>
              Effect.promise(() => runUnderFault({ file: path.join(dir, "desk.weft"), journal, commits }))
            )
          )
          assert.strictEqual(baseline.lines.at(-1), "done", baseline.stderr.slice(-2000))
          const counts = countCalls(baseline)
          const faults = faultsFor(counts, new Prng(seed))
          const verdicts = yield* Effect.forEach(faults, (fault) => tryFault(journal, fault), { concurrency: 2 })
          const triggered = verdicts.filter(({ injected }) => injected > 0).length
          const counted = calls.map((call) => `${call} ${counts[call]}`).join(", ")
          console.log(
            `${journal}: ${faults.length} runs (calls of a quiet run: ${counted}), ${triggered} met their fault, ${sum(verdicts, (v) => v.acknowledged)} acknowledged, ${sum(verdicts, (v) => v.refused)} refused, ${sum(verdicts, (v) => v.unknown)} unknown of which ${sum(verdicts, (v) => v.kept)} stand, ${sum(verdicts, (v) => (v.opened ? 0 : 1))} not opened`
          )
          if (!checksCoverage) return
          assert.isAbove(triggered, faults.length * 0.7)
          assert.isAbove(
            sum(verdicts, (v) => v.unknown + v.refused),
            0
          )
        }),
      3_600_000
    )
  }

  it.live("while a sync hangs, another process can read, and its commits wait", () =>
    Effect.scoped(
      Effect.gen(function* () {
        const file = path.join(yield* memoryDirectory, "desk.weft")
        const warnings: Array<string> = []
        const logger = Logger.make(({ message }) => void warnings.push(String(message)))
        const backend = yield* Effect.provide(FileBackend.make({ path: file }), Logger.layer([logger]))
        yield* client(backend).set("mine", "0")
        // The process is blocked in the middle of a commit, with the file's lock, until this test has seen enough.
        const fault: Fault = { call: "fsync", injection: "signal=STOP", when: "9" }
        let pid = 0
        const resume = Effect.ignore(Effect.try(() => process.kill(pid, "SIGCONT")))
        yield* Effect.addFinalizer(() => resume)
        const hanging = { acks: 0, isOver: false }
        // The large `walPages` turns checkpoints off. A checkpoint syncs without the file's lock, so its sync must not
        // be the one that hangs.
        const running = runUnderFault({ file, journal: "wal", commits, fault, walPages: 1_000_000 }, (line) => {
          if (line.startsWith("pid ")) pid = Number(line.slice(4))
          if (line.startsWith("ack ")) hanging.acks++
        }).finally(() => (hanging.isOver = true))
        while (hanging.acks === 0) yield* Effect.sleep(10)
        const own = client(backend)
        let written = 0
        let read = 0
        const write = Effect.whileLoop({
          while: () => !hanging.isOver,
          body: () => Effect.flatMap(own.set("mine", `${++written}`), () => Effect.sleep(5)),
          step: () => {}
        })
        const readLoop = Effect.whileLoop({
          while: () => !hanging.isOver,
          body: () => Effect.flatMap(backend.read({ keys: ["mine", "a0"], ranges: [] }), () => Effect.sleep(5)),
          // If reads waited for the commits, or the event loop was blocked, this would never happen.
          step: () => (warnings.length > 0 && ++read > 50 ? Effect.runSync(resume) : undefined)
        })
        yield* Effect.all([write, readLoop], { concurrency: "unbounded" })
        yield* Effect.promise(() => running)
        assert.strictEqual(hanging.acks, commits)
        assert.match(warnings.join("\n"), /have waited 1000 ms for another process that holds the file's lock/)
        const { cells } = yield* backend.read({ keys: [`a${commits - 1}`, "mine"], ranges: [] })
        assert.isTrue(cells.every((cell) => cell !== undefined))
      })
    )
  )
})
