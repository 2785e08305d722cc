import * as fs from "node:fs"
import * as path from "node:path"
import { afterAll } from "@effect/vitest"
import { temporaryDirectory } from "../../packages/backends/test/services/kit.ts"

/** Returns a function that names a new file at each call. The files are removed after the tests of the calling module. */
export const newFiles = (): (() => string) => {
  const directory = temporaryDirectory("tuples")
  afterAll(() => fs.rmSync(directory, { recursive: true, force: true }))
  let files = 0
  return () => path.join(directory, `${++files}.weft`)
}
