/** Chooses the files of the repository that are pages of the site, and makes their links lead to each other. */
import { globSync, readFileSync } from "node:fs"
import { join } from "node:path"
import { withMovedLinks } from "../docs/links.ts"
import { root, type Source } from "../files.ts"

const documents = [
  "{README,CHANGELOG,CONTRIBUTING,SECURITY}.md",
  "docs/**/*.md",
  "{packages/*,apps/billing,bench,bench/results}/README.md"
]

/** Files that the guide shows only in part, and that a reader needs whole. */
const listings = ["apps/billing/{src,test,web}/*", "deploy/*"]

/** Returns the path of a file's page. A name such as `main.ts.html` would be taken for a download. */
const targetOf = (path: string): string =>
  /\.(md|png|jpg|svg)$/.test(path)
    ? path.replace(/^docs\//, "").replace(/README\.md$/, "index.md")
    : `${path.replaceAll(".", "-")}.md`

const languages: Readonly<Record<string, string>> = { Dockerfile: "docker", service: "ini" }

const listing = (path: string, code: string): string => {
  const extension = path.split(/[./]/).at(-1)!
  return `---\nsearch: false\n---\n\n# ${path}\n\n\`\`\`\`${languages[extension] ?? extension}\n${code}\`\`\`\`\n`
}

const pathsOf = (patterns: Array<string>): Array<string> =>
  globSync(patterns, { cwd: root })
    .map((path) => path.replaceAll("\\", "/"))
    .toSorted()

export const pagesOfRepository = (): ReadonlyArray<Source> => {
  const paths = pathsOf([...documents, ...listings])
  const shown = new Set([...paths, ...pathsOf(["docs/images/*"])])
  return paths.map((path) => {
    const text = readFileSync(join(root, path), "utf8")
    if (!path.endsWith(".md")) return { path: targetOf(path), text: listing(path, text) }
    const moved = withMovedLinks({ path, text }, (each) => (shown.has(each) ? targetOf(each) : undefined))
    // VitePress takes an image without a leading dot for a package.
    const plain = moved.replace(/(?<=!\[[^\]]*\]\()(?=\w+\/)/g, "./")
    // The first page gives the room of its outline to its programs.
    return { path: targetOf(path), text: path === "README.md" ? `---\naside: false\n---\n\n${plain}` : plain }
  })
}
