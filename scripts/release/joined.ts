/**
 * Joins the compiled modules of a package into a few files, for Node. Node needs about a millisecond to find, read and
 * link a module, and `@weft/domain` alone has 300. Bundlers get the single modules, because a bundler can leave out a
 * module that a program does not use, but little of a joined file.
 */
import { existsSync, globSync, readFileSync } from "node:fs"
import { dirname, join, relative } from "node:path"
import { parseSync } from "oxc-parser"
import { build, type OutputChunk } from "rolldown"

/** Where Node finds a compiled module such as `./dist/src/Tx.js`. */
export const joinedPath = (compiled: string): string => compiled.replace(/^\.\/dist\//, "./dist/node/")

/** Returns these files, and those of their package that they import, but not by `import()`. */
export const withImports = (files: ReadonlyArray<string>): ReadonlySet<string> => {
  const found = new Set(files)
  for (const file of found) {
    const { staticExports, staticImports } = parseSync(file, readFileSync(file, "utf8")).module
    for (const { moduleRequest } of [...staticImports, ...staticExports.flatMap(({ entries }) => entries)]) {
      if (moduleRequest?.value.startsWith(".") === true) found.add(join(dirname(file), moduleRequest.value))
    }
  }
  return found
}

/** Lets the source maps of the joined files name the TypeScript sources. */
const withMap = (file: string) =>
  existsSync(`${file}.map`) ? { code: readFileSync(file, "utf8"), map: readFileSync(`${file}.map`, "utf8") } : null

/**
 * A module in two files would have its state and its classes twice. Files that import each other would run their
 * modules in an order that depends on the entry, so a module could use a constant before it is set.
 */
const checkChunks = (chunks: ReadonlyArray<OutputChunk>): void => {
  const modules = chunks.flatMap(({ moduleIds }) => moduleIds)
  const twice = modules.find((id, i) => modules.indexOf(id) !== i)
  if (twice !== undefined) throw new Error(`${twice} is in two joined files.`)
  const importsOf = new Map(chunks.map(({ fileName, imports }) => [fileName, imports]))
  for (const { fileName, imports } of chunks) {
    const reached = new Set(imports)
    for (const file of reached) for (const next of importsOf.get(file) ?? []) reached.add(next)
    if (reached.has(fileName)) throw new Error(`The joined file ${fileName} imports itself through other files.`)
  }
}

/**
 * Writes a file for each of the `entries` of the package in `folder`. Modules that the same entries need share a file.
 * That would give a package with many entries as many files, so all that the entries in `together` need is one file.
 */
export const joinModules = async (
  folder: string,
  entries: ReadonlyArray<string>,
  together: ReadonlyArray<string>
): Promise<void> => {
  const dist = join(folder, "dist")
  const filesOf = (patterns: ReadonlyArray<string>) =>
    globSync(patterns.map((pattern) => join(folder, pattern.replace("*", "**/*"))))
  const main = withImports(filesOf(together))
  const { output } = await build({
    input: Object.fromEntries(filesOf(entries).map((file) => [relative(dist, file).replace(/\.js$/, ""), file])),
    platform: "node",
    external: (name, _importer, isResolved) => !isResolved && !name.startsWith(".") && !name.startsWith(dist),
    treeshake: false,
    plugins: [{ name: "source maps", load: withMap }],
    output: {
      dir: join(folder, joinedPath("./dist/")),
      chunkFileNames: "[name]-[hash].js",
      codeSplitting: { groups: [{ name: "main", test: (file) => main.has(file) }] },
      comments: false,
      minifyInternalExports: false,
      sourcemap: true,
      sourcemapExcludeSources: true
    }
  })
  checkChunks(output.filter((file) => file.type === "chunk"))
}
