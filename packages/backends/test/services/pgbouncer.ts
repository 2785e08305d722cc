/** PgBouncer in transaction mode for tests, in front of a server of `postgres.ts`. */
import * as fs from "node:fs"
import * as path from "node:path"
import { freePort, missing, until } from "./kit.ts"
import { type PostgresServer, query, runServer, serverDirectory, type Settings, withoutPostgres } from "./postgres.ts"

/** Debian's folder is not on the PATH of an ordinary user. */
const program = fs.existsSync("/usr/sbin/pgbouncer") ? "/usr/sbin/pgbouncer" : "pgbouncer"

/** Why suites that need PgBouncer are skipped. */
export const withoutPgBouncer = (): string | undefined =>
  withoutPostgres() ?? missing({ program, packages: ["pgbouncer"] })

export interface PgBouncer {
  readonly port: number
  /** Connects as the owner of the database, through the pooler. */
  readonly url: string
  /** Kills the pooler, and deletes its files. */
  readonly remove: () => Promise<void>
}

/** A running pooler. `settings` are those of `pgbouncer.ini`. Call `remove` at the end. */
export const startPgBouncer = async (
  server: Pick<PostgresServer, "port">,
  settings: Settings = {}
): Promise<PgBouncer> => {
  const [port, directory] = [await freePort(), serverDirectory("pgbouncer")]
  const write = (name: string, lines: ReadonlyArray<string>): string => {
    const file = path.join(directory, name)
    fs.writeFileSync(file, `${lines.join("\n")}\n`)
    fs.chmodSync(file, 0o644)
    return file
  }
  const all = {
    listen_addr: "127.0.0.1",
    listen_port: port,
    unix_socket_dir: "",
    auth_type: "trust",
    auth_file: write("users.txt", ['"weft" ""']),
    pool_mode: "transaction",
    max_client_conn: 500,
    server_login_retry: 1,
    ...settings
  }
  const ini = write("pgbouncer.ini", [
    "[databases]",
    `* = host=127.0.0.1 port=${server.port}`,
    "[pgbouncer]",
    ...Object.entries(all).map(([name, value]) => `${name} = ${value}`)
  ])
  const running = runServer(program, [ini], directory)
  const url = `postgres://weft@127.0.0.1:${port}/weft`
  await until(`PgBouncer on port ${port}`, () => query(url, "select"), 60, running)
  const remove = async () => {
    await running.end()
    fs.rmSync(directory, { recursive: true, force: true })
  }
  return { port, url, remove }
}
