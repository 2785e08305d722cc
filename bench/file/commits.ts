/**
 * Durable transactions with one get and one set each. Compared with embedded stores, with the limit
 * of the disk, and with a store that has a thousand times as much data.
 */
import * as path from "node:path"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as DMap from "@weft/domain/DMap"
import * as Tx from "@weft/domain/Tx"
import type { Subject, Workload } from "../lib.ts"
import { fdatasyncAppend, groupCommit, KEYS, level, lmdb, sqlite, sqliteGroup, TEXT } from "./peers.ts"
import { fiberRate, inDirectory, onFile } from "../support/disk.ts"
import { FIBERS, must } from "../support/peers.ts"

const desk = DMap.make("desk", { key: Schema.String, value: Schema.String })

/** Entries per transaction when the store is filled. */
const ENTRIES_A_COMMIT = 500

const fill = (entries: number) =>
  Effect.forEach(
    Array.from({ length: Math.ceil(entries / ENTRIES_A_COMMIT) }, (_, i) => i * ENTRIES_A_COMMIT),
    (from) =>
      Tx.transact(
        Effect.forEach(
          Array.from({ length: Math.min(ENTRIES_A_COMMIT, entries - from) }, (_, i) => `k${from + i}`),
          (key) => desk.set(key, TEXT),
          { discard: true }
        )
      ),
    { discard: true }
  )

const other = TEXT.replaceAll("x", "y")

const rewrite = (key: string) =>
  Tx.transact(
    Effect.flatMap(desk.get(key), (found) =>
      desk.set(key, found._tag === "Some" && found.value === TEXT ? other : TEXT)
    )
  )

/** Distance between the keys that one writer uses, so that they are spread over the whole store. */
const STRIDE = 7919

const ours = (name: string, fibers: number, entries: number): Subject => ({
  name,
  run: (seconds) =>
    inDirectory(async (directory) => {
      const own = Array.from({ length: fibers }, (_, fiber) => rewrite(`k${fiber}`))
      const program = Effect.gen(function* () {
        yield* fill(entries)
        const value = yield* fiberRate(
          (fiber) => (fibers === 1 ? (i) => rewrite(`k${(i * STRIDE) % entries}`) : () => own[fiber]!),
          fibers,
          seconds
        )
        must((yield* desk.size) === entries, "an entry is or there are too many")
        return { value }
      })
      return onFile(path.join(directory, "desk.weft"), program)
    })
})

const alone = (peer: Subject, more: Partial<Workload> = {}): Workload => ({
  name: `one writer, beside ${peer.name}`,
  unit: "perSecond",
  ours: ours("Tx.transact on a file: get and set, one fiber", 1, KEYS),
  peer,
  ...more
})

const one: ReadonlyArray<Workload> = [
  alone(sqlite, {
    limit: fdatasyncAppend
  }),
  alone(lmdb(1)),
  alone(level(1))
]

const together = (peer: Subject, more: Partial<Workload> = {}): Workload => ({
  name: `${FIBERS} writers, a key each, beside ${peer.name}`,
  unit: "perSecond",
  ours: ours(`Tx.transact on a file: get and set, ${FIBERS} fibers`, FIBERS, KEYS),
  peer,
  ...more
})

const many: ReadonlyArray<Workload> = [
  together(lmdb(FIBERS), {
    limit: groupCommit(FIBERS)
  }),
  together(sqliteGroup(FIBERS)),
  together(level(FIBERS))
]

const SMALL_ENTRIES = 10
const LARGE_ENTRIES = 10_000

const state: ReadonlyArray<Workload> = [
  {
    name: `one writer, ${LARGE_ENTRIES} cells of ${TEXT.length} bytes beside ${SMALL_ENTRIES}`,
    unit: "perSecond",
    ours: ours("1 MB of state", 1, LARGE_ENTRIES),
    limit: ours("1 kB of state", 1, SMALL_ENTRIES)
  }
]

export const workloads = [...one, ...many, ...state]
