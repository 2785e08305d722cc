/** Which lines of the sources a change has touched, and which tests are nearest to them. */
import { basename, dirname } from "node:path/posix"

/** Lines count from 1, and `last` is included. */
export interface Lines {
  readonly file: string
  readonly first: number
  readonly last: number
}

/** Returns the new and changed lines in the output of `git diff --unified=0 --no-prefix`. */
export const changedLines = (diff: string): ReadonlyArray<Lines> =>
  diff.split(/^diff --git /m).flatMap((part) => {
    const file = /^\+\+\+ (.+)$/m.exec(part)?.[1]
    if (file === undefined) return []
    return Array.from(part.matchAll(/^@@ \S+ \+(\d+)(?:,(\d+))? @@/gm), ([, start, count = "1"]) => ({
      file,
      first: Number(start),
      last: Number(start) + Number(count) - 1
    })).filter(({ first, last }) => first <= last)
  })

const subjectOf = (file: string): string => basename(file).split(".")[0]!.toLowerCase()

/** Returns the tests of a source file's package that have its name, or else those of the nearest folder that has any. */
export const nearestTests = (source: string, tests: ReadonlyArray<string>): ReadonlyArray<string> => {
  const home = `${source.split("/src/")[0]}/test`
  const named = tests.filter((test) => test.startsWith(home) && subjectOf(test) === subjectOf(source))
  if (named.length > 0) return named
  for (let folder = dirname(source.replace("/src/", "/test/")); folder.startsWith(home); folder = dirname(folder)) {
    const found = tests.filter((test) => dirname(test) === folder)
    if (found.length > 0) return found
  }
  return []
}
