/** Rewrites the links of a document that is copied elsewhere: into a package, or into the site. */
import { existsSync } from "node:fs"
import { join, posix } from "node:path"
import { root, type Source } from "../files.ts"

/** A link or an image in Markdown: its text, its path, and its anchor. The first choice skips code. */
export const link = /```.*?```|`[^`\n]*`|!?\[((?:[^[\]]|\[[^\]]*\])*)\]\((?![a-z]+:)([^)#\s]*)(#[^)\s]*)?\)/gs

/**
 * `locatePartition` says where the copy of a file of the repository is. A link to a file without a copy, such as a test,
 * becomes text. A link that is wrong in the repository stays, so that the check of the copies reports it.
 */
export const withMovedLinks = ({ path, text }: Source, targetOf: (path: string) => string | undefined): string =>
  text.replace(link, (whole: string, words: string, target?: string) => {
    if (!target) return whole
    const source = posix.join(posix.dirname(path), target)
    if (!existsSync(join(root, source))) return whole
    const moved = targetOf(source)
    if (moved === undefined) return words
    return whole.replace(`](${target}`, `](${posix.relative(posix.dirname(targetOf(path)!), moved)}`)
  })
