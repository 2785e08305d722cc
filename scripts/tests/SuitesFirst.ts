import { statSync } from "node:fs"
import { BaseSequencer, type TestSpecification } from "vitest/node"

/** A test file of at most so many bytes probably only runs a law suite. */
const maxSuiteBytes = 1500

/**
 * Starts the law suites of each project first. In a new clone, vitest starts the smallest files last. But those run whole
 * suites and take longest, so the other cores would be idle at the end.
 */
export class SuitesFirst extends BaseSequencer {
  override async sort(files: Array<TestSpecification>): Promise<Array<TestSpecification>> {
    const rank = ({ moduleId }: TestSpecification) => Number(statSync(moduleId).size > maxSuiteBytes)
    const sorted = await super.sort(files)
    return sorted.toSorted((a, b) => a.project.name.localeCompare(b.project.name) || rank(a) - rank(b))
  }
}
