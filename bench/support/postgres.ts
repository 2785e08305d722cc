/** Finds PostgreSQL's programs, and starts a server with its default settings. So each commit is synced. */
import { execFileSync } from "node:child_process"
import { chownSync, existsSync, globSync } from "node:fs"
import { delimiter, join } from "node:path"
import { type Needed, Running } from "../../packages/backends/test/services/kit.ts"

export const POSTGRES_USER = "bench"

/** Debian puts the programs of the server beside the PATH, in a folder for each version. The newest comes first. */
const debianFolders = globSync("/usr/lib/postgresql/*/bin").toSorted((a, b) =>
  b.localeCompare(a, "en", { numeric: true })
)

const folder =
  process.env["PG_BIN"] ??
  [...(process.env["PATH"] ?? "").split(delimiter), ...debianFolders].find((each) =>
    existsSync(join(each, "initdb"))
  ) ??
  ""

export const postgres: Needed = { program: join(folder, "postgres"), packages: ["postgresql"] }

/** PostgreSQL refuses to run as root. */
const nobody = { uid: 65_534, gid: 65_534 }

/** Creates a database in an empty directory and starts its server. Does not wait until the server is ready. */
export const startPostgres = (directory: string, port: number): Running => {
  const user = process.getuid?.() === 0 ? nobody : undefined
  if (user !== undefined) chownSync(directory, user.uid, user.gid)
  const data = join(directory, "postgres")
  const create = ["-D", data, "-U", POSTGRES_USER, "-A", "trust", "--no-sync", "--no-locale"]
  execFileSync(join(folder, "initdb"), create, { ...user, cwd: directory, stdio: ["ignore", "ignore", "inherit"] })
  // Without the last setting, the server would log each serialization failure.
  const args = ["-D", data, "-p", `${port}`, "-k", data, "-h", "127.0.0.1", "-c", "log_min_messages=fatal"]
  return new Running(postgres.program, args, directory, user)
}
