/** `npm run test:durations`: records the durations that `.ci/run` has measured in this clone. */
import { addDurations, durations, measuredPath, readDurations, recordedPath, scaledTo } from "./tests/durations.ts"
import { isSlow } from "./tests/slowFiles.ts"

/** A quick file may take 3 s of CPU time. Beside other files, and with the modules that it loads, that is this long. */
const maxQuickSeconds = 6

const measured = scaledTo(durations, readDurations(measuredPath))
if (Object.keys(measured).length === 0) {
  console.error("No duration was measured in this clone. Nothing was recorded. Run `.ci/run` first.")
  process.exit(1)
}
addDurations(recordedPath, measured)
for (const [file, seconds] of Object.entries(measured))
  if (!isSlow(file) && seconds > maxQuickSeconds)
    console.log(`Shorten this file, or list it in longFiles.ts: ${file} (${seconds} s)`)
