/** Gives a run of the tests its own temporary directory. What killed processes and other programs leave there is removed. */
import { chmodSync, mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import type { TestProject } from "vitest/node"

export const setup = ({ config }: TestProject): (() => void) => {
  const directory = mkdtempSync(join(tmpdir(), "weft-"))
  // Root runs PostgreSQL as another user, who must reach its files.
  chmodSync(directory, 0o711)
  config.env["TMPDIR"] = directory
  return () => rmSync(directory, { recursive: true, force: true, maxRetries: 3 })
}
