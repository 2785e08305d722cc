/**
 * A process whose writes are recorded: `node scenario.ts FILE JOURNAL COMMITS`. It makes a fixed sequence of commits on
 * a new store, and prints each before it begins and after it is acknowledged. In between it compacts the file, closes it,
 * and recovers a leftover log.
 */
import * as fs from "node:fs"
import { Effect } from "effect"
import type { Write } from "@weft/domain/core/commits/Commit"
import * as FileBackend from "../../../src/FileBackend.ts"
import { Database } from "../../../src/internal/file/Database.ts"
import * as FileMaintenance from "../../../src/internal/file/maintenance/FileMaintenance.ts"
import { client, value } from "../support.ts"

/**
 * The writes of commit `n`: small and large values, updates, deletions and ranges, so that pages split, overflow and
 * are freed.
 */
export const writesOf = (n: number): ReadonlyArray<Write> => {
  const own = `k${n % 37}`
  // A bulk load, whose values are only in the blocks. Its keys lie between those of the loads before.
  if (n % 13 === 6)
    return Array.from({ length: 60 }, (_, i) => ({ _tag: "Set", key: `b${i}.${n}`, value: value(`${n}`.padEnd(80)) }))
  switch (n % 5) {
    case 0:
      return [{ _tag: "Set", key: own, value: value(`big ${n} `.repeat(1500)) }]
    case 1:
      return Array.from({ length: 8 }, (_, i) => ({ _tag: "Set", key: `m${i}`, value: value(`${n}`) }) as const)
    case 2:
      return [
        { _tag: "Delete", key: `k${(n * 7) % 37}` },
        { _tag: "Set", key: "last", value: value(`${n}`) }
      ]
    case 3:
      return [
        { _tag: "DeleteRange", start: "k1", end: "k13" },
        { _tag: "Add", key: "sum", delta: n }
      ]
    default:
      return [
        { _tag: "Append", prefix: "log", index: 0, suffix: "", value: value(`${n}`) },
        { _tag: "Set", key: own, value: value("x") }
      ]
  }
}

/** Whether commit `n` is relaxed: sometimes one, sometimes several in a row. */
export const isRelaxed = (n: number): boolean => n % 11 > 7 || n % 4 === 1

const tell = (line: string): Effect.Effect<void> => Effect.sync(() => void fs.writeSync(1, `${line}\n`))

if (process.argv[1] === import.meta.filename) {
  const [, , file, journal, commits] = process.argv as [string, string, string, "wal" | "rollback", string]
  // Small pages, frequent checkpoints and frequent flushes.
  const open = FileBackend.make({ path: file, journal, pageBytes: 1024, walPages: 40, flushCells: 9 })
  const run = (from: number, to: number) =>
    Effect.flatMap(open, (backend) => {
      const { commit } = client(backend)
      return Effect.forEach(
        Array.from({ length: to - from }, (_, i) => from + i),
        (n) =>
          Effect.gen(function* () {
            yield* tell(`begin ${n}`)
            const reply = yield* commit(writesOf(n), isRelaxed(n) ? "relaxed" : undefined)
            yield* tell(`ack ${n} ${reply._tag === "Committed" ? reply.version : reply._tag}`)
            if (n % 40 === 25) yield* FileMaintenance.compact({ path: file, journal })
          })
      )
    })
  await Effect.runPromise(Effect.scoped(run(0, 15)))
  const abandoned = new Database({ path: file, journal, pageBytes: 1024, version: 0 })
  abandoned.presence.leave()
  abandoned.disconnect()
  await Effect.runPromise(Effect.scoped(run(15, Number(commits))))
}
