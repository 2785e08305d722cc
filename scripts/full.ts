/** `npm run test:full [-- files]`: runs the tests at full size (`WEFT_SCALE=full`), one file at a time. */
import { runProgram } from "./programs.ts"

const TEST_HOURS_MAX = 2

const timeout = `--testTimeout=${TEST_HOURS_MAX * 3_600_000}`
const { status } = runProgram(
  "vitest",
  ["run", "--no-file-parallelism", "--silent=false", timeout, ...process.argv.slice(2)],
  { stdio: "inherit", env: { ...process.env, WEFT_SCALE: "full" } }
)
process.exitCode = status ?? 1
