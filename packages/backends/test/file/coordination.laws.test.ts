/** Runs the coordination suite on the file store. */
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { afterAll } from "@effect/vitest"
import { Effect, Layer } from "effect"
import * as Coordination from "@weft/domain/Coordination"
import * as CoordinationSuite from "@weft/domain/test/CoordinationSuite"
import { provideCoordinationStore } from "@weft/domain/test/internal/provideStore"
import * as FileBackend from "../../src/FileBackend.ts"
import { StoreCalls } from "@weft/domain/test/internal/StoreCalls"
import { longLeaseStore } from "@weft/domain/test/timeouts"

const directory = fs.mkdtempSync(path.join(os.tmpdir(), "weft-coordination-"))
afterAll(() => fs.rmSync(directory, { recursive: true, force: true }))

const calls = new StoreCalls()
let stores = 0
CoordinationSuite.suite("coordination in a file", {
  settle: calls.settle,
  coordination: () =>
    provideCoordinationStore(
      Coordination.make(),
      longLeaseStore(calls.counted(FileBackend.layer({ path: path.join(directory, `${++stores}.weft`) })))
    )
})

CoordinationSuite.deadSessionSuite("coordination on a file", {
  processes: Effect.suspend(() => {
    const file = path.join(directory, `${++stores}.weft`)
    // Two layers are two stores on the one file, as of two processes.
    const layer = () => Layer.build(longLeaseStore(FileBackend.layer({ path: file })))
    return Effect.all([layer(), layer()])
  })
})
