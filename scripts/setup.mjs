/**
 * Prepares a new clone: installs the packages of the lock file, and makes sure that the next scripts find a Node that
 * can run TypeScript. If it can't get such a Node, it installs nothing. This file is plain JavaScript, because it must
 * run on the system's Node. Prints nothing and takes a few milliseconds if everything is ready.
 */
import { spawnSync } from "node:child_process"
import { createHash } from "node:crypto"
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync
} from "node:fs"
import { homedir } from "node:os"
import { delimiter, dirname, join, resolve } from "node:path"
import { fileURLToPath } from "node:url"

const MIN_NODE = 26

/** The build of Node that is installed beside an older one. */
const OWN_NODE = "nodejs=26.10.0"

/** `npm ci` runs this script again. That run does nothing, because its failure would look like one of npm. */
const IS_NESTED = "SETUP_IS_RUNNING"

const isWindows = process.platform === "win32"
const nodeName = isWindows ? "node.exe" : "node"

const root = fileURLToPath(new URL("..", import.meta.url))
const lockFile = join(root, "package-lock.json")
const installed = join(root, "node_modules", ".package-lock.json")
const stamp = join(root, "node_modules", ".weft-lock-hash")
/** Comes first on the path of npm's scripts. */
const localNode = join(root, "node_modules", ".bin", nodeName)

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
  const node = process.env["npm_node_execpath"]
  // Do not run npm with the Node inside node_modules, because it is about to be replaced.
  const options = { cwd: root, stdio: "inherit", env: { ...process.env, [IS_NESTED]: "1" } }
  return cli !== undefined && /\.c?js$/.test(cli) && node && !node.startsWith(join(root, "node_modules"))
    ? spawnSync(node, [cli, ...args], options)
    : spawnSync("npm", args, { ...options, shell: isWindows })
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

/** Returns what `--version` prints, or `undefined` if the program is missing or fails. */
const versionOf = (program) => {
  const { status, stdout } = spawnSync(program, ["--version"], { encoding: "utf8" })
  return status === 0 ? stdout.trim().replace(/^v/, "") : undefined
}

const isSupported = (version = "0") => Number.parseInt(version) >= MIN_NODE

/** Leaves out the Node in node_modules, which an install deletes. */
const nodesOnPath = () =>
  (process.env["PATH"] ?? "")
    .split(delimiter)
    .map((folder) => resolve(folder, nodeName))
    .filter((node) => !node.startsWith(join(root, "node_modules")) && existsSync(node))

/** The Nodes of nvm, fnm, Volta, asdf, mise and Homebrew. Each has a folder for each version. */
const managedNodes = () => {
  const home = (variable, byDefault) => process.env[variable] ?? join(homedir(), byDefault)
  const folders = [
    join(home("NVM_DIR", ".nvm"), "versions/node"),
    home("NVM_HOME", "AppData/Local/nvm"),
    join(home("FNM_DIR", ".local/share/fnm"), "node-versions"),
    join(home("VOLTA_HOME", ".volta"), "tools/image/node"),
    join(home("ASDF_DATA_DIR", ".asdf"), "installs/nodejs"),
    join(home("MISE_DATA_DIR", ".local/share/mise"), "installs/node"),
    join(home("HOMEBREW_PREFIX", ".linuxbrew"), "opt")
  ]
  return folders
    .flatMap((folder) => (existsSync(folder) ? readdirSync(folder).map((version) => join(folder, version)) : []))
    .flatMap((version) => [version, join(version, "installation")])
    .map((prefix) => join(prefix, isWindows ? "" : "bin", nodeName))
    .filter((node) => existsSync(node))
}

const advice = `Install Node ${MIN_NODE} from https://nodejs.org, then run the command again.`

const useNode = (node) => {
  mkdirSync(dirname(localNode), { recursive: true })
  rmSync(localNode, { force: true })
  // On Windows, only an administrator may make a link.
  if (isWindows) copyFileSync(node, localNode)
  else symlinkSync(node, localNode)
}

/** Installs conda-forge's Node into node_modules. Returns its path from the folder of `localNode`. */
const downloadNode = () => {
  const folder = join(root, "node_modules", ".node")
  rmSync(folder, { recursive: true, force: true })
  const args = ["create", "--yes", "--quiet", "--prefix", folder, "--override-channels", "--channel", "conda-forge"]
  const isDone = () =>
    spawnSync("micromamba", [...args, OWN_NODE], { stdio: ["ignore", "ignore", "inherit"] }).status === 0
  // A download may fail once.
  if (!isDone() && !isDone()) fail(`weft: micromamba could not install ${OWN_NODE}. Nothing was started.`, advice)
  return join("..", ".node", "bin", "node")
}

const prepare = () => {
  const [first = process.execPath, ...others] = nodesOnPath()
  const version = versionOf(first)
  if (isSupported(version)) {
    if (!isInstalled()) install()
    return
  }
  const problem = `weft: this is Node ${version}, and Weft needs Node ${MIN_NODE} or later.`
  const newer = [...others, ...managedNodes()].find((node) => isSupported(versionOf(node)))
  if (newer === undefined && (isWindows || versionOf("micromamba") === undefined)) fail(problem, advice)
  console.error(`${problem} This clone will use ${newer ?? `conda-forge's ${OWN_NODE}`}.`)
  if (!isInstalled()) install()
  useNode(newer ?? downloadNode())
}

const isReady = () => isInstalled() && (isSupported(process.versions.node) || isSupported(versionOf(localNode)))

if (process.env[IS_NESTED] === undefined && !isReady()) prepare()
