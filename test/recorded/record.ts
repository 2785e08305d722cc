/**
 * `npm run record`: creates the fixtures for the tests of backward compatibility. It records each storage format and a
 * client's traffic, in the folder of this version, and checks each recording. Names as arguments record only these.
 * Never run it for a version that is published.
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
  const recording = Buffer.from(await Effect.runPromise(quiet))
  // Failed jobs and steps store their stack frames.
  if (recording.includes(import.meta.dirname))
    throw new Error(`The recording ${name} has a path of this machine. Use npm run record, which captures no stacks.`)
  const bytes = gzipSync(recording, { level: 9 })
  mkdirSync(dirname(pathOf(version, name)), { recursive: true })
  writeFileSync(pathOf(version, name), bytes)
  await checkRecording(version, name)
  console.log(`recorded ${version}/${name}.gz: ${bytes.length} bytes`)
}
