/**
 * A store does not open under an Effect that reads or writes values in another format.
 */
import { execFile } from "node:child_process"
import { existsSync, mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { promisify } from "node:util"
import { describe, expect, it } from "vitest"
import { isFullScale } from "@weft/domain/testing/scale"

const openWith = async (from: string, to: string) => {
  const folder = mkdtempSync(join(tmpdir(), "weft-format-"))
  try {
    const path = join(folder, "data.weft")
    const script = join(import.meta.dirname, "alteredEffectWorker.ts")
    const { stdout } = await promisify(execFile)(process.execPath, [script, path, from, to])
    return { ...(JSON.parse(stdout) as object), hasFile: existsSync(path) }
  } finally {
    rmSync(folder, { recursive: true })
  }
}

/**
 * What is replaced in Effect's source, and what the error must say. With the first replacement, values still
 * round-trip, so only a comparison of bytes detects it.
 */
const alterations = [
  ["dateTimeZoned: 16,", "dateTimeZoned: 21,", "it writes unions"],
  ["Duration.nanos(r.zigzag())", "Duration.nanos(r.zigzag() * 1000n)", "it reads unions"],
  ["const RUN_MAX_FIELDS = 30", "const RUN_MAX_FIELDS = 29", "it writes arrays"],
  ["const ENVELOPE = 0x20", "const ENVELOPE = 0x30", "it writes structs"],
  ["0x811C9DC5", "0x811C9DC6", "it writes structs"],
  ["const DECIMAL_SCALE_MAX = 8", "const DECIMAL_SCALE_MAX = 1", "it writes tuples"],
  ["const INTERN_KEYS = 3", "const INTERN_KEYS = 0", "arrays and records"],
  ["return value / POW10[scale]", "return value * POW10[scale]", "it reads tuples"]
] as const

describe("the format of the installed Effect", { timeout: 120_000 }, () => {
  it("is accepted if only its messages differ", async () => {
    expect(await openWith("no leftover bytes", "nothing left")).toEqual({ tag: "opened", hasFile: true })
  })

  it.each(alterations.slice(0, isFullScale ? undefined : 2))("is refused if %s becomes %s", async (from, to, why) => {
    const message: unknown = expect.stringContaining(why)
    expect(await openWith(from, to)).toEqual({ tag: "UnsupportedEffect", message, hasFile: false })
  })
})
