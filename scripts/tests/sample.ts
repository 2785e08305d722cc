/** Runs before each test file of a short run. */
import { beforeEach } from "vitest"
import { roundAt, roundNumber } from "./shortRun.ts"

const { hasTest } = roundAt(roundNumber)

beforeEach(({ skip, task }) => skip(!hasTest(task.file.name, task.name), "in another round"))
