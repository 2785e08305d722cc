/** The process of `bulk.ts` that loads or scans. It imports only its own system, because its peak memory is measured. */
import { strict as assert } from "node:assert"
import { answer, childSettings } from "../support/children.ts"
import { now, ownCpuMicros, peakMegabytes } from "../support/counts.ts"
import type { Address } from "../support/systems.ts"

export interface Settings extends Address {
  readonly entries: number
  /** Adds an index on a string whose values are scattered. */
  readonly hasIndex: boolean
}

const BATCH = 1000

const entryOf = (id: number) =>
  [id, { name: `user ${id}`, email: `u${Math.imul(id + 8, 2654435761) >>> 0}@example.org`, age: id % 90 }] as const

interface Users {
  /** Writes entries in one synced transaction. */
  readonly put: (entries: ReadonlyArray<ReturnType<typeof entryOf>>) => Promise<unknown>
  /** Decodes all entries in the order of their keys. */
  readonly sumOfAges: () => Promise<number>
  readonly close: () => Promise<void>
}

/** Imports a system. The returned function opens the file. */
type Import = (settings: Settings) => Promise<() => Promise<Users>>

const weft: Import = async (settings) => {
  const { Schema, Stream } = await import("effect")
  const { DMap } = await import("@weft/domain")
  const { backendAt, openStore } = await import("../support/store.ts")
  const backend = await backendAt(settings)
  const value = Schema.Struct({ name: Schema.String, email: Schema.String, age: Schema.Int })
  const users = settings.hasIndex
    ? DMap.indexed("users", {
        key: Schema.Int,
        value,
        indexes: { email: { key: Schema.String, of: ({ email }) => [email] } }
      })
    : DMap.make("users", { key: Schema.Int, value })
  const sumOfAges = Stream.runFold(
    users.stream(),
    () => 0,
    (sum, [, { age }]) => sum + age
  )
  return async () => {
    const { close, run } = await openStore(backend)
    return { put: (entries) => run(users.setMany(entries)), sumOfAges: () => run(sumOfAges), close }
  }
}

const sqlite: Import = async ({ hasIndex, path }) => {
  const { DatabaseSync } = await import("node:sqlite")
  return async () => {
    const db = new DatabaseSync(path)
    db.exec("pragma journal_mode = wal; pragma synchronous = full")
    db.exec("create table if not exists users (id integer primary key, name text, email text, age int)")
    if (hasIndex) db.exec("create index if not exists email on users (email)")
    const insert = db.prepare("insert or replace into users values (?, ?, ?, ?)")
    const all = db.prepare("select * from users order by id")
    return {
      put: async (entries) => {
        db.exec("begin")
        for (const [id, { age, email, name }] of entries) insert.run(id, name, email, age)
        db.exec("commit")
      },
      sumOfAges: async () => {
        let sum = 0
        for (const { age } of all.iterate()) sum += Number(age)
        return sum
      },
      close: async () => db.close()
    }
  }
}

const settings = childSettings() as Settings
const { entries } = settings
const open = await (settings.system === "SQLite" ? sqlite : weft)(settings)

/** Opens the file, works and closes it. Returns what that cost. */
const costOf = async (work: (users: Users) => Promise<void>) => {
  const [start, cpuBefore] = [now(), ownCpuMicros()]
  const users = await open()
  await work(users)
  await users.close()
  return {
    cpuSeconds: (ownCpuMicros() - cpuBefore) / 1e6,
    wallSeconds: (now() - start) / 1000,
    peakMegabytes: peakMegabytes()
  }
}

const api = {
  load: () =>
    costOf(async ({ put }) => {
      for (let first = 0; first < entries; first += BATCH) {
        await put(Array.from({ length: Math.min(BATCH, entries - first) }, (_, i) => entryOf(first + i)))
      }
    }),
  scan: () => {
    let expected = 0
    for (let id = 0; id < entries; id++) expected += entryOf(id)[1].age
    return costOf(async ({ sumOfAges }) => assert.equal(await sumOfAges(), expected, "The scan differs from the load"))
  }
}
export type Api = typeof api
answer(api)
