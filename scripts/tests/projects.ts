/** The vitest projects. `NAME.chaos.test.ts` belongs to `chaos`, and so on. All other test files are `quick` or `long`. */
import { longFiles } from "./longFiles.ts"
import { filesEndingIn, slowProjects } from "./slowFiles.ts"

/** Some slow tests take half a minute on a quiet machine, and six times as long on a busy one. */
const testTimeout = 600_000

/**
 * A quick test that uses an installed program would pass in CI, and fail on a new machine. So quick tests find no
 * program on the path, and the code that starts servers refuses them (`packages/backends/test/services/kit.ts`).
 */
const onlyNode = { PATH: "/nonexistent", WEFT_ONLY_NODE: "1" }

const slow = slowProjects.map((name) => ({
  name,
  include: name === "long" ? [...longFiles] : filesEndingIn(`.${name}.test.ts`),
  testTimeout
}))

export const projects = [
  { name: "quick", include: filesEndingIn(".test.ts"), exclude: slow.flatMap(({ include }) => include), env: onlyNode },
  ...slow
]

/** What `.ci/run` runs for each change. */
export const projectsOfCi = ["quick", "long", "integration", "simulation"]
