/**
 * Bundles programs with the built packages, and runs them where no package is installed. `npm run check -- publish`
 * calls this.
 */
import { join } from "node:path"
import type { BuildOptions } from "esbuild"
import { startCeph, withoutCeph } from "../../packages/backends/test/services/ceph.ts"
import { startPostgres, withoutPostgres } from "../../packages/backends/test/services/postgres.ts"
import { startRedis, withoutRedis } from "../../packages/backends/test/services/redis.ts"
import { checkColdStart } from "./coldStart.ts"
import { banner, type Expected, Project } from "./Project.ts"

const ok = /^ok$/

/** The parts of `program.ts`. */
const parts = ["memory", "file", "integrity", "raft", "served", "dashboard", "worker-threads", "worker-processes"]

const formats: Readonly<Record<string, BuildOptions>> = {
  ESM: { format: "esm", banner },
  "minified CommonJS": { format: "cjs", minify: true },
  "minified ESM": { format: "esm", banner, minify: true },
  CommonJS: { format: "cjs" }
}

const unbundled = (project: Project) => [process.execPath, "--no-warnings", join(project.folder, "program.ts")]

/** Whether a server can start. If not, this prints a notice, or throws in CI. */
const has = (lacking: string | undefined): boolean => {
  if (lacking !== undefined && process.env["WEFT_REQUIRE_SERVICES"] === "1") throw new Error(lacking)
  if (lacking !== undefined) console.log(`NOT RUN on one store, because ${lacking}`)
  return lacking === undefined
}

/** Starts the servers of stores. Adds how to stop each to `stops`. Returns all that `program.ts` can do with them. */
const startServers = async (withCeph: boolean, stops: Array<() => unknown>): Promise<Expected> => {
  const expected = parts.map((part): Expected[number] => [part, ok])
  if (has(withoutRedis())) {
    const redis = await startRedis()
    stops.push(() => redis.stop().then(() => redis.remove()))
    // The store must recognize the errors of the client, whose classes a minifier renames.
    expected.push([redis.url, ok], [redis.url.replace("//", "//nobody:wrong@"), /Denied.*refuses this user/])
  }
  if (has(withoutPostgres())) {
    const postgres = await startPostgres()
    stops.push(() => postgres.remove())
    expected.push([postgres.url, ok])
  }
  if (withCeph && has(withoutCeph())) {
    const ceph = await startCeph()
    stops.push(() => ceph.remove())
    expected.push([ceph.address, ok])
  }
  return expected
}

/** Without optional packages and without the banner, a bundle has the other stores, and says what to install. */
const checkWithoutPeers = async (project: Project): Promise<boolean> =>
  project.check(
    "bundle without optional packages",
    [process.execPath, await project.bundle("smallProgram.ts", { format: "esm" })],
    [
      ["file:a.weft", ok],
      ["raft://a=127.0.0.1:0?id=a&path=a.raft", ok],
      ["redis://127.0.0.1:1", /npm install @redis\/client/],
      ["postgres://127.0.0.1:1/weft", /npm install @effect\/sql-pg/],
      ["weft://127.0.0.1:1", /npm install @weft\/server/],
      ["ceph://127.0.0.1:1/pool", /npm install koffi/]
    ]
  )

/**
 * Returns whether all checks passed, and prints a line for each. With `more`, it also tries all formats and Ceph, and
 * then runs these further checks.
 */
export const checkBundles = async (
  more?: (project: Project, expected: Expected) => Promise<boolean>
): Promise<boolean> => {
  const project = new Project()
  const stops: Array<() => unknown> = [() => project.remove()]
  try {
    project.install(["effect", "@weft/domain", "@weft/raft", "@weft/backends"])
    const results = [await checkWithoutPeers(project)]
    project.install([
      "@weft/tuplespace",
      "@weft/server",
      "@effect/platform-node",
      "@effect/sql-pg",
      "@redis/client",
      "koffi"
    ])
    const expected = await startServers(more !== undefined, stops)
    results.push(await checkColdStart(project), await project.check("without a bundle", unbundled(project), expected))
    for (const [name, options] of Object.entries(formats).slice(0, more === undefined ? 2 : undefined)) {
      const bundle = await project.bundle("program.ts", options, more === undefined ? [] : ["koffi"])
      results.push(await project.check(`bundle as ${name}`, [process.execPath, bundle], expected))
    }
    return ((await more?.(project, expected)) ?? true) && results.every(Boolean)
  } finally {
    for (const stop of stops) await stop()
  }
}
