/** Runs before each test file of a short run. */
import { beforeEach } from "vitest"
import { isInShortRun } from "./shortRun.ts"

beforeEach(({ skip, task }) => skip(!isInShortRun(task.file.name, task.name), "only with .ci/run --all"))
