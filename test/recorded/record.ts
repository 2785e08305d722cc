/**
 * `npm run record`: records each format and the client, in the folder of this version, and checks each recording. Names
 * as arguments record only these. Never run it for a version that is published.
 */
import { mkdirSync, writeFileSync } from "node:fs"
import { dirname } from "node:path"
import { gzipSync } from "node:zlib"
import { Effect, References } from "effect"
import { checkRecording, pathOf, type Recording, recordings, version } from "./recordings.ts"

const chosen = process.argv.slice(2)
for (const [name, { record }] of Object.entries<Recording>(recordings)) {
  if (chosen.length > 0 && !chosen.includes(name)) continue
  const quiet = Effect.provideService(Effect.scoped(record), References.MinimumLogLevel, "Error")
  const bytes = gzipSync(await Effect.runPromise(quiet), { level: 9 })
  mkdirSync(dirname(pathOf(version, name)), { recursive: true })
  writeFileSync(pathOf(version, name), bytes)
  await checkRecording(version, name)
  console.log(`recorded ${version}/${name}.gz: ${bytes.length} bytes`)
}
