/**
 * Finds names in backticks that the repository lacks: of files and of code in `docs/internals`, and of files in the
 * comments of the packages. A rename leaves such names behind. Write a name of other software without backticks.
 */
import type { Source } from "../files.ts"

const fileOrFolder = /^(?:\.\.\/)*([\w./-]+\.(?:tsx?|mjs|json|md|txt)|[\w./-]+\/)$/
const sourceFile = /^[\w./-]+\.tsx?$/
const identifier = /^[A-Za-z_][\w.]*(?=\(|$)/
const commentLine = /^\s*(\/\/|\/?\*)/

/** Returns the names on a line that must exist. */
const namesOf = (path: string, line: string): ReadonlyArray<string> => {
  const quoted = () => Array.from(line.matchAll(/`([^`]+)`/g), ([, name]) => name!)
  if (path.startsWith("docs/internals/")) return quoted()
  return path.startsWith("packages/") && commentLine.test(line) ? quoted().filter((name) => sourceFile.test(name)) : []
}

export const unknownNames = (all: ReadonlyArray<Source>): ReadonlyArray<string> => {
  const paths = all.map(({ path }) => `/${path}`).join("\n")
  // A recorded client has the names of its own version.
  const code = all.filter(({ path }) => !/\.md$|^test\/recorded\/\d/.test(path))
  const words = new Set(code.flatMap(({ path, text }) => [...new Set(`${path} ${text}`.match(/\w+/g))]))
  const isKnown = (name: string): boolean => {
    const path = fileOrFolder.exec(name)?.[1]
    if (path !== undefined) return paths.includes(`/${path}`)
    return (identifier.exec(name)?.[0].match(/\w+/g) ?? []).every((word) => words.has(word))
  }
  return all.flatMap(({ path, text }) =>
    text.split("\n").flatMap((line, i) =>
      namesOf(path, line)
        .filter((name) => !isKnown(name))
        .map((name) => `${path}:${i + 1} the repository has no \`${name}\`: write its present name`)
    )
  )
}
