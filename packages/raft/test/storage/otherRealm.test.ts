/** Under jsdom, the global `Uint8Array` is of another realm than the bytes that SQLite returns. */
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { runInNewContext } from "node:vm"
import { expect, it, onTestFinished, vi } from "vitest"
import { openInline } from "../../src/SqliteLogStorage.ts"

it("a sound log opens with the Uint8Array of another realm", async () => {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), "weft-realm-"))
  onTestFinished(() => {
    vi.unstubAllGlobals()
    fs.rmSync(directory, { recursive: true })
  })
  const restored = async () => {
    const log = openInline({ path: path.join(directory, "log") })
    await new Promise<void>((resolve) => log.close(() => resolve()))
    return JSON.stringify(log.restored)
  }
  await restored()
  const expected = await restored()
  vi.stubGlobal("Uint8Array", runInNewContext("Uint8Array"))
  expect(await restored()).toBe(expected)
})
