/** Copies the documentation into a package, so that the links in its README and its errors lead somewhere. */
import { cpSync, existsSync, globSync, mkdirSync, readFileSync, statSync, writeFileSync } from "node:fs"
import { join, posix } from "node:path"
import { link, withMovedLinks } from "../docs/links.ts"
import { root } from "../files.ts"

const pathsOf = (patterns: Array<string>, cwd: string): Array<string> =>
  globSync(patterns, { cwd }).map((path) => path.replaceAll("\\", "/"))

/** Returns where a file of the repository is in the package `name`. The package may lack it. */
const pathIn = (name: string, path: string): string => {
  if (path.startsWith(`packages/${name}/`)) return path.slice(`packages/${name}/`.length)
  if (path === "docs/AGENTS.md") return "AGENTS.md"
  if (/^(README|CONTRIBUTING|SECURITY)\.md$/.test(path)) return `docs/${path}`
  if (path.startsWith("apps/billing")) return path.replace("apps", "docs")
  return path.replace(/^packages\/(\w+)\/README\.md$/, "docs/packages/$1.md")
}

/** Copies the documentation to the package in `to`. A link to a file that it lacks, such as a test, becomes text. */
export const stageDocs = (name: string, to: string): void => {
  // The guide "An HTTP service" shows only parts of these files.
  const example = "apps/billing/{README.md,src/*.ts,test/*.ts,web/*}"
  const paths = pathsOf(
    ["{README,CHANGELOG,CONTRIBUTING,SECURITY}.md", "packages/*/README.md", "docs/**", "deploy/**", example],
    root
  )
  const files = paths.filter((path) => statSync(join(root, path)).isFile())
  for (const path of files) {
    mkdirSync(join(to, posix.dirname(pathIn(name, path))), { recursive: true })
    cpSync(join(root, path), join(to, pathIn(name, path)))
  }
  const copyOf = (path: string) => (existsSync(join(to, pathIn(name, path))) ? pathIn(name, path) : undefined)
  for (const path of files.filter((each) => each.endsWith(".md"))) {
    const text = readFileSync(join(root, path), "utf8")
    writeFileSync(join(to, pathIn(name, path)), withMovedLinks({ path, text }, copyOf))
  }
}

/**
 * Returns what an installed package names, but lacks: the targets of links in Markdown, pages that its code mentions,
 * and the sources of its source maps.
 */
export const brokenLinks = (installed: string): ReadonlyArray<string> =>
  pathsOf(["**/*.md", "dist/**/*.{js,map}"], installed).flatMap((path) => {
    const text = readFileSync(join(installed, path), "utf8")
    const beside = (target: string) => posix.join(posix.dirname(path), target)
    const targets: ReadonlyArray<string> = path.endsWith(".md")
      ? Array.from(text.matchAll(link), ([, , target]) => (target ? beside(target) : path))
      : path.endsWith(".map")
        ? JSON.parse(text).sources.map(beside)
        : (text.match(/docs\/[\w/-]+\.md/g) ?? [])
    const missing = targets.filter((target) => target.startsWith("..") || !existsSync(join(installed, target)))
    return missing.map((target) => `${path} names ${target}`)
  })
