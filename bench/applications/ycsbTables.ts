/** YCSB's table on each system. A record has ten fields of 100 bytes. */
import type { Counts } from "../support/counts.ts"
import type { Address } from "../support/systems.ts"

export const fields = Array.from({ length: 10 }, (_, i) => `field${i}`)

export type Fields = Readonly<Record<string, string>>
type Stored = Readonly<Record<string, unknown>>

export interface Table {
  readonly insert: (records: ReadonlyArray<readonly [string, Fields]>) => Promise<unknown>
  readonly read: (key: string) => Promise<Stored | undefined>
  readonly update: (key: string, field: string, value: string) => Promise<unknown>
  readonly scan: (from: string, limit: number) => Promise<ReadonlyArray<unknown>>
  readonly size: () => Promise<number>
  readonly counts: () => Counts
  readonly close: () => Promise<void>
}

const weft = async (address: Address): Promise<Table> => {
  const { Effect, Option, Schema } = await import("effect")
  const DMap = await import("@weft/domain/DMap")
  const { close, counts, run } = await (await import("../support/store.ts")).openStoreAt(address)
  const value = Schema.Struct(Object.fromEntries(fields.map((field) => [field, Schema.String])))
  const users = DMap.make("users", { key: Schema.String, value })
  return {
    insert: (records) => run(users.setMany(records)),
    read: (key) => run(Effect.map(users.get(key), Option.getOrUndefined)),
    update: (key, field, value) => run(users.modify(key, (old) => ({ ...old, [field]: value }))),
    scan: (from, limit) => run(users.entries({ from, limit })),
    size: () => run(users.size),
    counts,
    close
  }
}

const sqlite = async ({ path }: Address): Promise<Table> => {
  const db = new (await import("node:sqlite")).DatabaseSync(path)
  db.exec("pragma journal_mode = wal; pragma synchronous = full; pragma cache_size = -65536")
  db.exec(`create table users (key text primary key, ${fields.join(", ")})`)
  const insert = db.prepare(`insert into users values (?${", ?".repeat(fields.length)})`)
  const read = db.prepare("select * from users where key = ?")
  const scan = db.prepare("select * from users where key >= ? order by key limit ?")
  const updates = new Map(fields.map((field) => [field, db.prepare(`update users set ${field} = ? where key = ?`)]))
  let batches = 0
  return {
    insert: async (records) => {
      batches++
      db.exec("begin")
      for (const [key, record] of records) insert.run(key, ...Object.values(record))
      db.exec("commit")
    },
    read: async (key) => read.get(key),
    update: async (key, field, value) => {
      batches++
      updates.get(field)!.run(value, key)
    },
    scan: async (from, limit) => scan.all(from, limit),
    size: async () => Number(db.prepare("select count(*) as size from users").get()!["size"]),
    counts: () => ({ batches }),
    close: async () => db.close()
  }
}

/** A hash for each record and a sorted set of the keys, as in YCSB's own binding. Commands are pipelined. */
const ioredis = async ({ port }: Address): Promise<Table> => {
  const redis = new (await import("ioredis")).Redis({ port, host: "127.0.0.1", enableAutoPipelining: true })
  return {
    insert: (records) =>
      records.reduce((all, [key, record]) => all.hset(key, record).zadd("keys", 0, key), redis.multi()).exec(),
    read: (key) => redis.hgetall(key),
    update: (key, field, value) => redis.hset(key, field, value),
    scan: async (from, limit) => {
      const keys = await redis.zrangebylex("keys", `[${from}`, "+", "LIMIT", 0, limit)
      return Promise.all(keys.map((key) => redis.hgetall(key)))
    },
    size: () => redis.zcard("keys"),
    counts: () => ({}),
    close: async () => redis.disconnect()
  }
}

export const openTable = (address: Address): Promise<Table> =>
  (address.system === "SQLite" ? sqlite : address.system === "ioredis" ? ioredis : weft)(address)
