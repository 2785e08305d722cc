/**
 * PostgreSQL servers for tests and benchmarks, built on `kit.ts`. `WEFT_POSTGRES_BIN` names the folder of another
 * version's programs. `WEFT_POSTGRES_SYNC_MILLIS` gives each server a slow disk.
 */
import { execFile } from "node:child_process"
import { createHash } from "node:crypto"
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { promisify } from "node:util"
import { Client } from "pg"
import { freePort, missing, type Needed, refuseInQuickTests, Running, until } from "./kit.ts"
import { SlowDisk } from "./slowDisk.ts"

/** Debian puts the programs of the server outside the PATH, in a folder for each version. The newest comes first. */
const debianFolders = fs
  .globSync("/usr/lib/postgresql/*/bin")
  .toSorted((a, b) => b.localeCompare(a, "en", { numeric: true }))

const programs =
  process.env["WEFT_POSTGRES_BIN"] ??
  [...debianFolders, ...(process.env["PATH"] ?? "").split(path.delimiter)].find((folder) =>
    fs.existsSync(path.join(folder, "initdb"))
  ) ??
  ""

export const postgres: Needed = { program: path.join(programs, "postgres"), packages: ["postgresql"] }

/** Why suites that need PostgreSQL are skipped. */
export const withoutPostgres = (): string | undefined => missing(postgres)

/** PostgreSQL and PgBouncer refuse to run as root, so root runs them as `nobody`. */
const user = process.getuid?.() === 0 ? { uid: 65_534, gid: 65_534 } : undefined

const isOpenToOthers = (folder: string): boolean =>
  (fs.statSync(folder).mode & 1) === 1 && (folder === path.dirname(folder) || isOpenToOthers(path.dirname(folder)))

const temporaryRoot = (): string => (user === undefined || isOpenToOthers(os.tmpdir()) ? os.tmpdir() : "/tmp")

/** Gives a directory to the user that runs the servers. */
export const handOver = (directory: string): string => {
  if (user !== undefined) fs.chownSync(directory, user.uid, user.gid)
  return directory
}

/** A temporary directory that a server can use. */
export const serverDirectory = (name: string): string =>
  handOver(fs.mkdtempSync(path.join(temporaryRoot(), `weft-${name}-`)))

/**
 * Starts a server that Linux ends even if this process is killed. On SIGQUIT, PostgreSQL ends its children immediately.
 */
export const runServer = (program: string, args: ReadonlyArray<string>, directory: string): Running =>
  fs.existsSync("/usr/bin/setpriv")
    ? new Running("/usr/bin/setpriv", ["--pdeathsig", "QUIT", program, ...args], directory, user)
    : new Running(program, args, directory, user)

const run = async (program: string, args: ReadonlyArray<string>, input = ""): Promise<string> => {
  refuseInQuickTests(program)
  const running = promisify(execFile)(program, args, { ...user, cwd: "/", maxBuffer: 1 << 30 })
  // A program that reads no input may have ended already.
  running.child.stdin?.on("error", () => {}).end(input)
  return (await running).stdout
}

/** Runs one of PostgreSQL's programs, such as `pg_dump`, as the user of the servers. Returns its output. */
export const runProgram = (name: string, args: ReadonlyArray<string>, input?: string): Promise<string> =>
  run(path.join(programs, name), args, input)

const firstStatements = `create role weft login
alter database postgres rename to weft
alter database weft owner to weft
`

/** Creates the files of a server, with the superuser `postgres`, and an ordinary role `weft` that owns the database `weft`. */
export const createData = async (data: string, options: ReadonlyArray<string> = []): Promise<void> => {
  const plain = ["-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-sync", "--no-locale"]
  await runProgram("initdb", ["-D", data, ...plain, ...options])
  await runProgram("postgres", ["--single", "-F", "-D", data, "template1"], firstStatements)
}

/** Files to copy, because `initdb` costs a second. All processes of a test run share them. */
const template = async (): Promise<string> => {
  const name = createHash("sha256").update(`${programs} ${process.getuid?.()} ${firstStatements}`).digest("hex")
  const shared = path.join(temporaryRoot(), `weft-postgres-template-${name.slice(0, 12)}`)
  if (fs.existsSync(shared)) return shared
  const own = serverDirectory("postgres")
  await createData(own, ["--wal-segsize=1"])
  try {
    fs.renameSync(own, shared)
  } catch (error) {
    fs.rmSync(own, { recursive: true })
    if (!fs.existsSync(shared)) throw error
  }
  return shared
}

/** Settings of `postgresql.conf`. */
export type Settings = Readonly<Record<string, string | number>>

/** Without `fsync`, a commit still survives the crash of any process. No test cuts the power. */
const forTests: Settings = {
  fsync: "off",
  shared_buffers: "32MB",
  max_connections: 300,
  max_wal_size: "256MB",
  wal_keep_size: "128MB",
  wal_retrieve_retry_interval: "100ms",
  dynamic_shared_memory_type: "mmap"
}

/** Runs statements on a connection of their own, without the driver that is tested. Returns the rows of the last one. */
export const query = async <Row = Record<string, unknown>>(
  url: string,
  sql: string,
  parameters: ReadonlyArray<unknown> = []
): Promise<Array<Row>> => {
  const client = await connect(url)
  try {
    return [await client.query(sql, [...parameters])].flat().at(-1)!.rows
  } finally {
    await client.end()
  }
}

/** A connection that a crash of its server does not turn into an uncaught error. Call `end` at the end. */
export const connect = async (url: string): Promise<Client> => {
  const client = new Client({ connectionString: url }).on("error", () => {})
  await client.connect()
  return client
}

/** The state and the parent of a process, on Linux. */
const statusOf = (pid: string): ReadonlyArray<string> => {
  try {
    return fs.readFileSync(`/proc/${pid}/stat`, "utf8").split(") ").at(-1)!.split(" ")
  } catch {
    return []
  }
}

const hasEnded = (pid: string): boolean => (statusOf(pid)[0] ?? "Z") === "Z"

/** A server with a directory of its own. It keeps its port when it is started again. */
export class PostgresServer {
  /** Change it while the server is stopped, to take the place of another one. */
  port: number
  readonly directory: string
  /** Set it while the server is stopped. */
  disk: SlowDisk | undefined
  private readonly settings: Settings
  private running: Running | undefined

  constructor(port: number, directory: string, settings: Settings) {
    this.port = port
    this.directory = directory
    this.settings = settings
  }

  /** The folder that PostgreSQL calls its data directory. */
  get data(): string {
    return path.join(this.directory, "data")
  }

  /** Connects as the owner of the database, who is no superuser. */
  get url(): string {
    return `postgres://weft@127.0.0.1:${this.port}/weft`
  }

  get superuserUrl(): string {
    return `postgres://postgres@127.0.0.1:${this.port}/weft`
  }

  get pid(): number {
    return this.running!.pid
  }

  /** Returns when the server admits clients. */
  async start(more: Settings = {}): Promise<void> {
    const listening = { port: this.port, listen_addresses: "127.0.0.1" }
    const onDisk = this.disk && { fsync: "on", wal_sync_method: "fdatasync" }
    const preload = this.disk === undefined ? [] : [`LD_PRELOAD=${this.disk.library}`]
    const args = Object.entries({
      unix_socket_directories: "",
      ...this.settings,
      ...more,
      ...onDisk,
      ...listening
    }).map(([name, value]) => `--${name}=${value}`)
    this.running = runServer("env", [...preload, postgres.program, "-D", this.data, ...args], this.directory)
    await this.admits()
  }

  /** Shuts it down cleanly. Open connections are ended. */
  async stop(): Promise<void> {
    await this.running?.end("SIGINT")
  }

  async restart(more: Settings = {}): Promise<void> {
    await this.stop()
    await this.start(more)
  }

  /** What it has logged, while it runs. */
  log(): string {
    return fs.readFileSync(this.running!.log, "utf8")
  }

  /** Kills all its processes, as by `kill -9`. The next `start` recovers from the write-ahead log. */
  async crash(): Promise<void> {
    const running = this.running!
    if (!fs.existsSync("/proc/self/stat")) return running.end("SIGQUIT")
    await running.pause()
    const children = fs.readdirSync("/proc").filter((pid) => statusOf(pid)[1] === `${running.pid}`)
    // The paused parent reaps no child, so none of these process ids can have been reused.
    for (const pid of children) process.kill(Number(pid), "SIGKILL")
    await until("the end of the server's processes", async () => children.every(hasEnded) || undefined)
    await running.end()
  }

  /** Kills the process of one connection. The server then ends all connections and recovers. Returns when it has. */
  async crashOneBackend(): Promise<void> {
    const [victim, witness] = [await connect(this.url), await connect(this.url)]
    const ended = new Promise((resolve) => witness.once("end", resolve))
    const { rows } = await victim.query("select pg_backend_pid() as pid")
    process.kill(rows[0].pid, "SIGKILL")
    await ended
    await this.admits()
  }

  /** Runs statements as the superuser. Returns the rows of the last one. */
  ask<Row = Record<string, unknown>>(sql: string, parameters?: ReadonlyArray<unknown>): Promise<Array<Row>> {
    return query<Row>(this.superuserUrl, sql, parameters)
  }

  /** Waits until a statement of the superuser returns a row. */
  async untilRow(sql: string, parameters?: ReadonlyArray<unknown>): Promise<void> {
    await until(sql, async () => (await this.ask(sql, parameters))[0], 120, this.running!)
  }

  /** A base backup of the running server, as a server that is not started. Starting it is a restore. */
  backup(options: ReadonlyArray<string> = []): Promise<PostgresServer> {
    const plain = ["-d", this.superuserUrl, "--checkpoint=fast", "--no-sync", "--no-manifest"]
    return create(this.settings, (data) => runProgram("pg_basebackup", ["-D", data, ...plain, ...options]))
  }

  /** A copy of the files of the stopped server, like a snapshot of its disk, as a server that is not started. */
  copy(): Promise<PostgresServer> {
    return create(this.settings, (data) => run("cp", ["-Rp", this.data, data]))
  }

  /** A running standby that follows this server. It is synchronous only if `synchronous_standby_names` says so. */
  async standby(): Promise<PostgresServer> {
    const standby = await this.backup(["--write-recovery-conf"])
    await standby.start()
    await standby.catchUp(this)
    return standby
  }

  /** Waits until this standby has applied all that its primary has committed. */
  async catchUp(primary: PostgresServer): Promise<void> {
    const [row] = await primary.ask<{ lsn: string }>("select pg_current_wal_flush_lsn() as lsn")
    await this.untilRow("select where pg_last_wal_replay_lsn() >= $1", [row!.lsn])
  }

  /** Makes this standby a primary. */
  async promote(): Promise<void> {
    await this.ask("select pg_promote(false)")
    await this.untilRow("select where not pg_is_in_recovery()")
  }

  /** Kills the server, and deletes its files. */
  async remove(): Promise<void> {
    await this.running?.end("SIGQUIT")
    await fs.promises.rm(this.directory, { recursive: true, force: true, maxRetries: 3 })
  }

  private async admits(): Promise<void> {
    await until(`PostgreSQL on port ${this.port}`, () => this.ask("select"), 120, this.running!)
  }
}

const create = async (settings: Settings, fill: (data: string) => Promise<unknown>): Promise<PostgresServer> => {
  const server = new PostgresServer(await freePort(), serverDirectory("postgres"), settings)
  await fill(server.data)
  return server
}

const defaultSyncMillis = Number(process.env["WEFT_POSTGRES_SYNC_MILLIS"] ?? 0)

/** A running server for tests. With `syncMillis` above 0, it has a slow `disk`. Call `remove` at the end. */
export const startPostgres = async (
  settings: Settings = {},
  syncMillis = defaultSyncMillis
): Promise<PostgresServer> => {
  const files = await template()
  const server = await create({ ...forTests, ...settings }, (data) => run("cp", ["-Rp", files, data]))
  if (syncMillis > 0) server.disk = new SlowDisk(server.directory, syncMillis)
  await server.start()
  return server
}
