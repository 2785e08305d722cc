/** Opens the stores that `sampleStore.ts` records. The process that used them was killed. */
import { execFileSync } from "node:child_process"
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import * as zlib from "node:zlib"
import { describe, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import { Sessions } from "@weft/domain"
import { checkSample } from "./sampleChecks.ts"
import * as Sample from "./sampleStore.ts"

const recorder = path.join(import.meta.dirname, "sampleStore.ts")

describe("a recorded store", () => {
  for (const [name, layer] of Object.entries(Sample.layers)) {
    it.live(`${name}: has all of its data, and releases what a dead process had`, () =>
      Effect.gen(function* () {
        const directory = yield* Effect.acquireRelease(
          Effect.sync(() => fs.mkdtempSync(path.join(os.tmpdir(), "weft-recorded-"))),
          (made) => Effect.sync(() => fs.rmSync(made, { recursive: true }))
        )
        const file = path.join(directory, "desk.weft")
        const recorded = path.join(directory, "recorded.txt")
        execFileSync(process.execPath, ["--no-warnings", recorder, name, recorded])
        const text = fs.readFileSync(recorded, "latin1")
        fs.writeFileSync(file, zlib.gunzipSync(Buffer.from(text, "base64")))
        // The recorder has merged the log into the file, so the store opens only if an operator accepts it without a log.
        if (name === "file") fs.writeFileSync(`${file}-accept`, "")
        yield* checkSample.pipe(Effect.provide(layer(file)), Effect.provideService(Sessions.Lease, Sample.lease))
      }).pipe(Effect.scoped)
    )
  }
})
