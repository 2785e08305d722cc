/** Under jsdom, the global `Uint8Array` is of another realm than the bytes that SQLite returns. */
import { spawnSync } from "node:child_process"
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { expect, it, onTestFinished } from "vitest"

const program = `
  Object.assign(globalThis, { Uint8Array: (await import("node:vm")).runInNewContext("Uint8Array") })
  const { openInline } = await import(${JSON.stringify(new URL("../../src/storage/openSqliteLog.ts", import.meta.url))})
  for (const state of ["new", "existing"]) {
    await new Promise((resolve) => openInline({ path: "log" }).close(resolve))
    console.log(state)
  }`

it("an intact log opens with the Uint8Array of another realm", () => {
  const cwd = fs.mkdtempSync(path.join(os.tmpdir(), "weft-realm-"))
  onTestFinished(() => fs.rmSync(cwd, { recursive: true }))
  const { stderr, stdout } = spawnSync(process.execPath, ["--input-type=module", "-e", program], {
    cwd,
    encoding: "utf8"
  })
  expect(stdout, stderr).toBe("new\nexisting\n")
})
