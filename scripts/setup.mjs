/**
 * Prepares a new clone: installs the packages of the lock file. This file is plain JavaScript, so that an old Node gets as
 * far as its refusal. Prints nothing and takes a few milliseconds if everything is ready.
 */
import { spawnSync } from "node:child_process"
import { createHash } from "node:crypto"
import { existsSync, readFileSync, statSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { fileURLToPath } from "node:url"

const MIN_NODE = 26

/** `npm ci` runs this script again. That run does nothing, because its failure would look like one of npm. */
const IS_NESTED = "SETUP_IS_RUNNING"

const root = fileURLToPath(new URL("..", import.meta.url))
const lockFile = join(root, "package-lock.json")
const installed = join(root, "node_modules", ".package-lock.json")
const stamp = join(root, "node_modules", ".weft-lock-hash")

const fail = (...lines) => {
  for (const line of lines) console.error(line)
  process.exit(1)
}

const lockHash = () => createHash("sha256").update(readFileSync(lockFile)).digest("hex")

/** Compares contents, because git may change the lock file's time without changing its bytes. */
const isInstalled = () => {
  if (!existsSync(installed)) return false
  if (statSync(installed).mtimeMs >= statSync(lockFile).mtimeMs) return true
  return existsSync(stamp) && readFileSync(stamp, "utf8") === lockHash()
}

/** The npm that runs this script, if any, because the first one on the path may be another. */
const npm = (args) => {
  const cli = process.env["npm_execpath"]
  const options = { cwd: root, stdio: "inherit", env: { ...process.env, [IS_NESTED]: "1" } }
  return cli !== undefined && /\.c?js$/.test(cli)
    ? spawnSync(process.execPath, [cli, ...args], options)
    : spawnSync("npm", args, { ...options, shell: process.platform === "win32" })
}

const install = () => {
  console.error("weft: installing the packages of package-lock.json (npm ci), once per clone ...")
  const result = npm(["ci", "--no-audit", "--no-fund", "--loglevel=error"])
  if (result.error !== undefined) {
    fail(
      `weft: npm could not be started: ${result.error.message}`,
      "Install npm 10 or later, then run the command again."
    )
  }
  if (result.status !== 0) {
    fail(
      `weft: npm ci ended with exit code ${result.status ?? result.signal}; nothing was started.`,
      "Read npm's message above: most often the registry cannot be reached or the disk is full.",
      "Your data is not affected. Fix the problem, then run the command again; `npm ci` alone shows more."
    )
  }
  writeFileSync(stamp, lockHash())
}

const { node } = process.versions
if (Number.parseInt(node) < MIN_NODE)
  fail(
    `weft: this is Node ${node}, so install Node ${MIN_NODE} or later from https://nodejs.org and run the command again.`
  )

if (process.env[IS_NESTED] === undefined && !isInstalled()) install()
