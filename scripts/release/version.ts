/** `npm run set-version -- 1.2.3`: sets Weft's version in every file that has it. Commits and installs nothing. */
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { root, type Source, sources } from "../files.ts"

const manifests = /(^|\/)package(-lock)?\.json$/

/** Another package may have the same version as Weft, so the text before a version decides. */
const occurrences: ReadonlyArray<{ readonly files: RegExp; readonly before: RegExp }> = [
  { files: manifests, before: /"name": "(weft|@weft\/[\w-]+)",\s+"version": "/ },
  { files: manifests, before: /"@weft\/[\w-]+": "/ },
  { files: /\/backend\/copies\.ts$/, before: /weftVersion: string = "/ },
  { files: /^deploy\//, before: /\bweft:/ },
  { files: /^docs\//, before: /\/weft-([a-z]+-)?/ }
]

/** Returns the file with `version` in place of Weft's. Between releases, a version ends in `-dev`. */
export const withVersion = ({ path, text }: Source, version: string): Source => {
  if (!/^(0|[1-9]\d*)(\.(0|[1-9]\d*)){2}(-dev)?$/.test(version)) {
    throw new Error(
      `The version "${version}" is not three numbers. No file was changed. Give one such as 1.2.3 or 1.2.3-dev.`
    )
  }
  const patterns = occurrences
    .filter(({ files }) => files.test(path))
    .map(({ before }) => new RegExp(`(${before.source})\\d+\\.\\d+\\.\\d+(?:-dev)?`, "g"))
  return { path, text: patterns.reduce((all, pattern) => all.replace(pattern, (_, start) => start + version), text) }
}

if (import.meta.main) {
  for (const source of sources()) {
    const { path, text } = withVersion(source, process.argv[2] ?? "")
    if (text === source.text) continue
    writeFileSync(join(root, path), text)
    console.log(`changed ${path}`)
  }
}
