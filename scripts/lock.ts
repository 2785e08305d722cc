/**
 * `npm run lock`: rewrites the lock files of the repository and of the benchmarks, and completes them.
 *
 * npm omits optional packages that the registry does not have, which happens with mirrors that carry only some
 * platforms. `npm ci` then rejects the lock file on every platform. So this script adds the missing packages, with the
 * version that their owner pins and the platform in their name. npm fetches them only on that platform. The added
 * entries have no integrity hash. Installs nothing.
 */
import { readFileSync, utimesSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { root } from "./files.ts"
import { runProgram } from "./programs.ts"

interface Entry {
  readonly version?: string
  readonly optional?: boolean
  readonly os?: ReadonlyArray<string>
  readonly cpu?: ReadonlyArray<string>
  readonly libc?: ReadonlyArray<string>
  readonly optionalDependencies?: Readonly<Record<string, string>>
}

interface Lock {
  readonly packages: Readonly<Record<string, Entry>>
}

const systems = ["darwin", "linux", "win32", "android", "freebsd", "openbsd", "netbsd", "openharmony", "sunos", "aix"]
const processors = "arm64 x64 ia32 ppc64 riscv64 s390x loong64 mips64el wasm32 arm".split(" ")

/** Derives the platform from a package name, for example `@oxfmt/binding-linux-riscv64-musl`. */
const platform = (name: string): Pick<Entry, "os" | "cpu" | "libc"> | undefined => {
  const words = name.split(/[-/]/)
  const os = systems.find((system) => words.includes(system))
  const cpu = processors.find((processor) => words.includes(processor))
  if (cpu === undefined || (os === undefined && cpu !== "wasm32")) return undefined
  const libc = words.some((word) => word.startsWith("musl")) ? ["musl"] : words.includes("gnu") ? ["glibc"] : undefined
  return { cpu: [cpu], ...(os === undefined ? {} : { os: [os] }), ...(os === "linux" && libc ? { libc } : {}) }
}

const missing = (lock: Lock): ReadonlyArray<readonly [string, Entry]> =>
  Object.values(lock.packages).flatMap((owner) =>
    Object.entries(owner.optionalDependencies ?? {}).flatMap(([name, version]) => {
      const target = platform(name)
      const isEntered = Object.keys(lock.packages).some((path) => path.endsWith(`node_modules/${name}`))
      if (isEntered || target === undefined || !/^\d/.test(version)) return []
      return [[`node_modules/${name}`, { version, optional: true, ...target }] as const]
    })
  )

for (const folder of [".", "bench"]) {
  const options = { cwd: join(root, folder), stdio: "inherit" } as const
  const { status } = runProgram("npm", ["install", "--package-lock-only", "--ignore-scripts"], options)
  if (status !== 0) process.exit(status ?? 1)

  const file = join(root, folder, "package-lock.json")
  const lock = JSON.parse(readFileSync(file, "utf8")) as Lock
  const added = missing(lock)
  const entries = [...Object.entries(lock.packages), ...added].toSorted(([a], [b]) => a.localeCompare(b, "en"))
  writeFileSync(file, `${JSON.stringify({ ...lock, packages: Object.fromEntries(entries) }, null, 2)}\n`)
  console.log(`${folder}/package-lock.json: ${entries.length} packages, ${added.length} entered for other platforms`)
  for (const [path] of added) console.log(`  ${path.replace("node_modules/", "")}`)
}
if (process.argv.includes("--installed")) {
  const now = new Date()
  utimesSync(join(root, "node_modules", ".package-lock.json"), now, now)
}
