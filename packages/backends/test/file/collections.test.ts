/** Runs the collection suite on the file store. */
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { afterAll } from "@effect/vitest"
import * as CollectionSuite from "@weft/domain/testing/CollectionSuite"
import * as FileBackend from "../../src/FileBackend.ts"

// In memory where there is such a file system: no law is about the disk, and each commit would wait for it.
const parent = fs.existsSync("/dev/shm") ? "/dev/shm" : os.tmpdir()
const directory = fs.mkdtempSync(path.join(parent, "weft-collections-"))
afterAll(() => fs.rmSync(directory, { recursive: true, force: true }))

let files = 0
for (const journal of ["wal", "rollback"] as const) {
  CollectionSuite.suite(`file, ${journal}`, {
    layer: () => FileBackend.layer({ path: path.join(directory, `${++files}.weft`), journal }),
    steps: 120
  })
}
