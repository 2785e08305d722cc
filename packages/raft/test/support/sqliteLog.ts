/**
 * SQLite logs for tests: temporary directories, crashes as copies of the files, corruption by editing rows, failures by a
 * wrapped port. After a crash the old handle remains but is never used again, so it does not write.
 */
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { DatabaseSync } from "node:sqlite"
import { decodeBatch } from "../../src/storage/batchCodec.ts"
import { type DatabasePort, type FilePorts, nodePorts } from "../../src/storage/sqlitePorts.ts"
import type { LogStorage } from "../../src/LogStorage.ts"
import { openInline, openWorker } from "../../src/storage/openSqliteLog.ts"
import type { LogUnderTest } from "../../testing/LogStorageSuite.ts"

/**
 * Uses an in-memory directory if the system has one, because a sync costs nothing there. The tests decide which writes
 * survive a crash by copying files, so the disk does not matter.
 */
export const temporaryDirectory = (): string =>
  fs.mkdtempSync(path.join(fs.existsSync("/dev/shm") ? "/dev/shm" : os.tmpdir(), "weft-raft-log-"))

export const removeDirectory = (directory: string): void => fs.rmSync(directory, { recursive: true, force: true })

/** Copies the log's files from the page cache: their contents if the process were killed now. */
export const copyLog = (from: string, to: string): void => {
  for (const suffix of ["", "-wal", "-ack"]) {
    fs.rmSync(to + suffix, { force: true })
    if (fs.existsSync(from + suffix)) fs.copyFileSync(from + suffix, to + suffix)
  }
}

/** Ports that call `before` ahead of every SQL statement that may write. */
export const hookedPorts = (before: (sql: string) => void): FilePorts => ({
  openDatabase: (file): DatabasePort => {
    const database = nodePorts.openDatabase(file)
    return {
      exec: (sql) => {
        before(sql)
        database.exec(sql)
      },
      prepare: (sql) => {
        const statement = database.prepare(sql)
        return {
          get: statement.get,
          all: statement.all,
          run: (...parameters) => {
            before(sql)
            statement.run(...parameters)
          }
        }
      },
      close: database.close
    }
  },
  writeAt: (file, bytes, position) => {
    before("ack")
    nodePorts.writeAt(file, bytes, position)
  }
})

const sqliteCodes = { sync: 1034, write: 778, full: 13, read: 266, open: 14 }

const edit = (file: string, change: (database: DatabaseSync) => void): void => {
  const database = new DatabaseSync(file)
  change(database)
  database.close()
}

const flip = (bytes: Uint8Array, at: number): Uint8Array => {
  const copy = Uint8Array.from(bytes)
  copy[at]! ^= 0x10
  return copy
}

/** Flips a bit in the stored bytes of the entries `from` to `to`, through a connection to the log. */
export const corruptRecordsIn = (database: Pick<DatabasePort, "prepare">, from: number, to: number): void => {
  for (const row of database.prepare("SELECT first, body FROM batch").all()) {
    const first = Number(row["first"])
    let body = row["body"] as Uint8Array
    for (const entry of decodeBatch(body, first)?.entries ?? []) {
      if (entry === undefined || entry.index < from || entry.index > to) continue
      body = flip(body, entry.data.byteOffset - (row["body"] as Uint8Array).byteOffset)
    }
    database.prepare("UPDATE batch SET body = ? WHERE first = ?").run(body, first)
  }
}

/** Overwrites the first page of a table in an open log, so that SQLite can read none of its rows. */
export const corruptPageIn = (database: DatabasePort, file: string, table: "batch" | "chunk"): void => {
  const { rootpage } = database.prepare("SELECT rootpage FROM sqlite_schema WHERE name = ?").get(table)!
  database.exec("PRAGMA wal_checkpoint(TRUNCATE); PRAGMA shrink_memory")
  const handle = fs.openSync(file, "r+")
  fs.writeSync(handle, Buffer.alloc(4096, 0xff), 0, 4096, (Number(rootpage) - 1) * 4096)
  fs.closeSync(handle)
}

/** The same as `corruptRecordsIn` for a log that is closed. */
export const corruptRecords = (file: string, from: number, to: number): void => {
  const database = nodePorts.openDatabase(file)
  corruptRecordsIn(database, from, to)
  database.close()
}

export const sqliteLog = (thread: "inline" | "worker"): LogUnderTest => {
  const directory = temporaryDirectory()
  let generation = 0
  let file = path.join(directory, "log-0")
  let failing: keyof typeof sqliteCodes | undefined
  const open: Array<LogStorage> = []
  const ports = hookedPorts((sql) => {
    if (failing === undefined || sql !== "COMMIT") return
    const errcode = sqliteCodes[failing]
    failing = undefined
    throw Object.assign(new Error("injected"), { errcode })
  })
  const corruptRow = (table: string, where: string): void =>
    edit(file, (database) => {
      const body = database.prepare(`SELECT body FROM ${table} WHERE ${where}`).get()!["body"] as Uint8Array
      database.prepare(`UPDATE ${table} SET body = ? WHERE ${where}`).run(flip(body, 5))
    })
  return {
    open: async () => {
      const log = thread === "inline" ? openInline({ path: file }, ports) : await openWorker({ path: file })
      open.push(log)
      return log
    },
    crash: () => {
      const next = path.join(directory, `log-${++generation}`)
      copyLog(file, next)
      file = next
      failing = undefined
    },
    corruptEntries: ({ from, to }) => corruptRecords(file, from, to),
    corruptSnapshot: () => corruptRow("chunk", "start = 100"),
    corruptHardState: () => {
      corruptRow("head", "id = 1")
      corruptRow("head_copy", "id = 1")
    },
    ...(thread === "inline" ? { failNext: (kind: keyof typeof sqliteCodes) => void (failing = kind) } : {}),
    newerFormat: () => edit(file, (database) => database.exec("PRAGMA user_version = 2")),
    foreign: () => edit(file, (database) => database.exec("PRAGMA application_id = 77")),
    dispose: async () => {
      for (const log of open) await new Promise<void>((resolve) => log.close(() => resolve()))
      removeDirectory(directory)
    }
  }
}
