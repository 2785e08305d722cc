/**
 * The peers of a file: SQLite by hand, with plain JSON. Each commit is synced. With `hasGroupCommit`, concurrent callers
 * share a transaction. Otherwise each call has its own, as in most programs.
 */
import { DatabaseSync } from "node:sqlite"
import { setImmediate as nextIteration } from "node:timers/promises"
import { range } from "../support/callers.ts"
import { anyKey, anyTransfer, anyUser, type Driver, hotTransfer, keys, type Transfer, type Works } from "./model.ts"

export const sqlite = (path: string, hasGroupCommit: boolean): Driver => {
  const database = new DatabaseSync(path, { timeout: 60_000 })
  database.exec(`
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = FULL;
    CREATE TABLE IF NOT EXISTS accounts (key TEXT PRIMARY KEY, balance INTEGER) WITHOUT ROWID;
    CREATE TABLE IF NOT EXISTS users (key TEXT PRIMARY KEY, value TEXT) WITHOUT ROWID`)
  const add = database.prepare(
    "INSERT INTO accounts VALUES (?, ?) ON CONFLICT DO UPDATE SET balance = balance + excluded.balance"
  )
  const get = database.prepare("SELECT value FROM users WHERE key = ?")
  const set = database.prepare("INSERT OR REPLACE INTO users VALUES (?, ?)")

  const waiting: Array<() => void> = []
  let nextCommit = Promise.resolve()
  const commit = () => {
    database.exec("BEGIN IMMEDIATE")
    for (const body of waiting.splice(0)) body()
    database.exec("COMMIT")
  }
  const write = (body: () => void): Promise<void> | void => {
    waiting.push(body)
    if (!hasGroupCommit) return commit()
    if (waiting.length === 1) nextCommit = nextIteration().then(commit)
    return nextCommit
  }

  const transfer = ({ from, to }: Transfer) =>
    write(() => {
      add.run(from, -1)
      add.run(to, 1)
    })
  const setUser = (key: string) => write(() => set.run(key, JSON.stringify(anyUser())))
  const works: Works<unknown> = {
    transfer: () => transfer(anyTransfer()),
    "hot transfer": () => transfer(hotTransfer),
    get: () => JSON.parse(get.get(anyKey())!["value"] as string),
    set: () => setUser(anyKey())
  }

  return {
    fill: () => Promise.all(keys.flatMap((key) => [write(() => add.run(key, 0)), setUser(key)])),
    run: ({ callers, count, work }) => {
      let left = count
      const caller = async () => {
        while (left-- > 0) await works[work]!()
      }
      return Promise.all(range(callers).map(caller))
    },
    balances: async () =>
      database
        .prepare("SELECT balance FROM accounts")
        .all()
        .map(({ balance }) => Number(balance))
  }
}
