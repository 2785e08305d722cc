/**
 * SQLite has no checksums for its pages. Whichever bit of a closed store is flipped, a reader gets the right data or a
 * typed error. Replay with `WEFT_SEED=<seed>`.
 */
import * as fs from "node:fs"
import * as path from "node:path"
import { DatabaseSync } from "node:sqlite"
import { assert, it } from "@effect/vitest"
import { Effect, Exit, Stream } from "effect"
import type { Backend } from "@weft/domain/Backend"
import type { Write } from "@weft/domain/core/commits/Commit"
import { StoreError } from "@weft/domain/StoreError"
import * as Prng from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import * as FileBackend from "../../src/FileBackend.ts"
import * as FileMaintenance from "../../src/internal/file/maintenance/FileMaintenance.ts"
import { using } from "./inDirectory.ts"
import { client, contents, memoryDirectory, value } from "./support.ts"

const pageBytes = 512
const commits = 30
const flips = isFullScale ? 3000 : 60

const set = (key: string, text: string): Write => ({ _tag: "Set", key, value: value(text) })

/** A bulk load, and then commits that change it. The last ones are only in the log, as if their process had died. */
const makeStore = Effect.fnUntraced(function* () {
  const file = path.join(yield* memoryDirectory, "desk.weft")
  const open = FileBackend.make({ path: file, pageBytes, flushCells: 12 })
  const write = Effect.fnUntraced(function* (backend: Backend["Service"]) {
    const { commit } = client(backend, "writer")
    yield* commit(Array.from({ length: 100 }, (_, i) => set(`k${i}`, `v${i}`.repeat(20))))
    for (let n = 2; n <= commits; n++) yield* commit([set(`k${n}`, `w${n}`), { _tag: "Delete", key: `k${n + 50}` }])
    for (const end of ["", "-wal"]) fs.copyFileSync(file + end, `${file}.copy${end}`)
  })
  yield* Effect.scoped(Effect.flatMap(open, write))
  // Opens and closes the copy without writing, which flushes nothing. `readAll` also writes, so it gets a second copy.
  yield* using(`${file}.copy`, contents)
  fs.copyFileSync(`${file}.copy`, `${file}.sound`)
  return { file: `${file}.copy`, sound: yield* readAll(`${file}.sound`) }
})

/**
 * The cells, the commits and the outcomes. Each is read separately, so an error in one can't hide wrong data in
 * another.
 */
const readAll = (file: string) =>
  Effect.forEach(
    [
      contents,
      (backend: Backend["Service"]) => Effect.map(backend.read({ keys: [], ranges: [] }), ({ version }) => version),
      (backend: Backend["Service"]) =>
        backend.changes({ from: 0, values: true }).pipe(
          Stream.takeUntil((change) => change._tag === "Gap" || change.version === commits),
          Stream.runCollect
        ),
      (backend: Backend["Service"]) => backend.outcome({ client: "writer", sequence: commits })
    ],
    (read) => Effect.exit(using<unknown, StoreError>(file, read))
  )

/** Flips each of the bits that `choose` returns, one at a time. */
const bitFlipTest = (name: string, choose: (file: string, random: Prng.Prng) => ReadonlyArray<number>) =>
  it.live(
    name,
    () =>
      Effect.gen(function* () {
        const seed = Prng.chooseSeed()
        const { file, sound } = yield* makeStore()
        assert.isTrue(sound.every(Exit.isSuccess))
        const bytes = fs.readFileSync(file)
        let reported = 0
        for (const bit of choose(file, Prng.make(seed))) {
          const flipped = Buffer.from(bytes)
          flipped[bit >> 3]! ^= 1 << (bit & 7)
          fs.writeFileSync(file, flipped)
          for (const side of ["-wal", "-shm"]) fs.rmSync(file + side, { force: true })
          const where = `bit ${bit} (WEFT_SEED=${seed})`
          for (const [i, exit] of (yield* readAll(file)).entries()) {
            if (Exit.isSuccess(exit)) {
              // A change stream may say that it has a gap.
              const isGap = Array.isArray(exit.value) && exit.value[0]._tag === "Gap"
              if (!isGap) assert.deepStrictEqual(exit, sound[i], where)
              continue
            }
            const [reason] = exit.cause.reasons
            assert.isTrue(reason?._tag === "Fail" && StoreError.is(reason.error), `${where}: ${exit.cause}`)
            reported++
          }
        }
        assert.isAbove(reported, 0)
      }),
    isFullScale ? 3_600_000 : 300_000
  )

/** The offsets of the pages of tables and indexes that have rows or pointers. */
const pagesOf = (file: string): ReadonlyArray<number> => {
  const db = new DatabaseSync(file, { readOnly: true })
  const sql = "SELECT pgoffset FROM dbstat WHERE name != 'sqlite_schema' AND pagetype != 'overflow'"
  const offsets = db.prepare(sql).all()
  db.close()
  return offsets.map((row) => Number(row["pgoffset"]))
}

const bitsOf = (offset: number, bytes: number): Array<number> =>
  Array.from({ length: 8 * bytes }, (_, i) => 8 * offset + i)

bitFlipTest("a flipped bit anywhere is reported or harmless", (file, random) =>
  Array.from({ length: flips }, () => random.below(8 * fs.statSync(file).size))
)

bitFlipTest(
  "a flipped bit in the header of a page, or in its first pointers, is reported or harmless",
  (file, random) => {
    const bits = pagesOf(file).flatMap((page) => bitsOf(page, 16))
    return isFullScale ? bits : Array.from({ length: flips }, () => random.pick(bits))
  }
)

/** A flipped bit in a page's row count hides its last rows. Deleting a row simulates that. */
for (const [which, seq] of [
  ["last", commits + 1],
  ["last but one", commits]
] as const) {
  it.live(`a log without its ${which} row is reported`, () =>
    Effect.gen(function* () {
      const { file } = yield* makeStore()
      const db = new DatabaseSync(file)
      db.exec(`DELETE FROM batches WHERE seq = ${seq}`)
      db.close()
      const missing = new RegExp(`log row ${seq} .* is missing`)
      assert.match(String(yield* Effect.flip(using(file, contents))), missing)
      assert.match((yield* FileMaintenance.integrity({ path: file })).corruptions.join(), missing)
    })
  )
}
