/** `npm run test:durations`: records the durations that `.ci/run --all` has measured in this clone. */
import { addDurations, measuredPath, readDurations, recordedPath } from "./tests/durations.ts"
import { budgetSeconds, roundsFor } from "./tests/shortRun.ts"
import { isSlow } from "./tests/slowFiles.ts"

/** A quick file may take 5 s of CPU time. With coverage, and beside other files, that is about so many seconds. */
const maxQuickSeconds = 15

const measured = readDurations(measuredPath)
if (Object.keys(measured).length === 0) {
  console.error("No duration was measured in this clone. Nothing was recorded. Run `.ci/run --all` first.")
  process.exit(1)
}
addDurations(recordedPath, measured)
for (const [file, seconds] of Object.entries(measured))
  if (!isSlow(file) && seconds > maxQuickSeconds) console.log(`Too long for a quick file: ${file} (${seconds} s)`)
const sums = roundsFor(readDurations(recordedPath)).map(({ seconds }) => Math.round(seconds))
console.log(`The slow files make ${sums.length} rounds of ${sums.join(", ")} s (budgetSeconds is ${budgetSeconds}).`)
