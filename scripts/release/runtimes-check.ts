/**
 * `npm run check:runtimes`: runs `test/bundle/program.ts` in each format of bundle, also on Ceph, and then with Bun and
 * Deno. These two must be on the path. The table in docs/guide/deployment.md is its result.
 * `--built` skips the build.
 */
import { execFileSync } from "node:child_process"
import { join } from "node:path"
import { checkBundles } from "../../test/bundle/checks.ts"
import { build } from "../build.ts"

/** How to start each runtime, and the parts that do not work there, or need one that does not. */
const runtimes = {
  bun: { command: ["bun", "--no-install"], lacks: /^(file|backup|raft|page|worker|ceph)/ },
  deno: { command: ["deno", "run", "--allow-all", "--node-modules-dir=manual"], lacks: /^raft/ }
}

const passed =
  (process.argv.includes("--built") || (await build())) &&
  (await checkBundles(async (project, expected) => {
    const results = []
    for (const [name, { command, lacks }] of Object.entries(runtimes)) {
      const version = /\d+\.\d+\.\d+/.exec(execFileSync(name, ["--version"], { encoding: "utf8" }))
      const parts = expected.filter(([part]) => !lacks.test(part))
      const title = `${name} ${version}: ${[...new Set(parts.map(([part]) => part.split("://")[0]))].join(", ")}`
      results.push(await project.check(title, [...command, join(project.folder, "program.ts")], parts))
    }
    return results.every(Boolean)
  }))
process.exitCode = passed ? 0 : 1
