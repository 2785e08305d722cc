/** Records each storage format and a client's traffic into a folder, and checks each recording. `record.ts` runs this. */
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { gzipSync } from "node:zlib"
import { Effect, References } from "effect"
import { root } from "../../scripts/files.ts"
import { checkRecording, type Recording, recordings } from "./recordings.ts"

const folder = process.argv[2]!
for (const [name, { record }] of Object.entries<Recording>(recordings)) {
  const quiet = Effect.provideService(Effect.scoped(record), References.MinimumLogLevel, "Error")
  const recording = Buffer.from(await Effect.runPromise(quiet))
  if (recording.includes(root)) throw new Error(`The recording ${name} has a path of this machine`)
  const bytes = gzipSync(recording, { level: 9 })
  writeFileSync(join(folder, `${name}.gz`), bytes)
  await checkRecording(folder, name)
  console.log(`recorded ${name}.gz: ${bytes.length} bytes`)
}
