/**
 * Finds the commit of these sources. The build replaces this module by one that has the result
 * (`scripts/release/embedded.ts`), so an installed package runs no git.
 */
import { spawnSync } from "node:child_process"
import { join } from "node:path"
import { weftVersion } from "@weft/domain/internal/copies"

/** `git archive` writes the commit here (`.gitattributes`). npm builds a GitHub URL from such an archive. */
const archived = "$Format:%H$"

/** Returns `undefined` for sources that were copied without their repository. */
export const sourceCommit = (): string | undefined => {
  if (!archived.startsWith("$")) return archived
  // A search for the repository might find that of a project around the sources.
  const repository = join(import.meta.dirname, "../../../../.git")
  const { status, stdout } = spawnSync("git", ["--git-dir", repository, "rev-parse", "HEAD"], { encoding: "utf8" })
  return status === 0 ? stdout.trim() : undefined
}

/** The version, with the commit as SemVer's build metadata: `1.2.3+0123abcde`. */
export const builtVersion = (): string => `${weftVersion}+${sourceCommit()?.slice(0, 9) ?? "unknown"}`
