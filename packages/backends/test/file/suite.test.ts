/**
 * Runs the contract's suite on the file store: with both journals, and with very frequent flushes and small limits, so
 * that it forgets.
 */
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { afterAll } from "@effect/vitest"
import { Effect, Layer } from "effect"
import { BackendSuite } from "@weft/domain/testing"
import * as FileBackend from "../../src/FileBackend.ts"

const directory = fs.mkdtempSync(path.join(os.tmpdir(), "weft-suite-"))
afterAll(() => fs.rmSync(directory, { recursive: true, force: true }))

// The store shortens its log only now and then, so it forgets commits later than the laws expect.
const { recentCommits: _, ...small } = BackendSuite.smallLimits

let files = 0
for (const [name, more] of [
  ["wal", { journal: "wal" }],
  ["rollback", { journal: "rollback" }],
  ["wal, flushed every few cells, small limits", { journal: "wal", flushCells: 2, limits: small }]
] as const) {
  BackendSuite.suite(`file, ${name}`, {
    methods: ["effect"],
    layer: () => {
      const options = { path: path.join(directory, `${++files}.weft`), ...more }
      return {
        layer: FileBackend.layer(options),
        reopen: Layer.fresh(FileBackend.layer(options)),
        newEpoch: Layer.unwrap(Effect.as(FileBackend.raiseEpoch(options), Layer.fresh(FileBackend.layer(options))))
      }
    }
  })
}
