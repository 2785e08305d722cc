import { BaseSequencer, type TestSpecification } from "vitest/node"
import { pathOf } from "../files.ts"
import { durations } from "./durations.ts"

/** A file that takes so many seconds starts before the shorter files of all projects. So does a new file. */
const longSeconds = 30

const secondsOf = ({ moduleId }: TestSpecification): number => durations[pathOf(moduleId)] ?? longSeconds

/** A worker must load all modules again when its project changes. So the short files of a project stay together. */
const groupOf = (file: TestSpecification): string => (secondsOf(file) >= longSeconds ? "" : file.project.name)

/** Starts the longest files first, so that no core is idle at the end. */
export class LongestFirst extends BaseSequencer {
  override async sort(files: Array<TestSpecification>): Promise<Array<TestSpecification>> {
    const sorted = await super.sort(files)
    return sorted.toSorted((a, b) => groupOf(a).localeCompare(groupOf(b)) || secondsOf(b) - secondsOf(a))
  }
}
