/**
 * Extracts the TypeScript code from documents. Pure.
 *
 * - ```` ```ts ````: compiled.
 * - ```` ```ts run ````: also run. Its output must equal the values after `// =>`, in order.
 * - ```` ```ts run postgres ````: run with `DATABASE_URL`, the address of an empty database.
 * - ```` ```ts continues ````: compiled together with the previous blocks.
 * - ```` ```ts sketch ````: ignored.
 *
 * A block whose first line is a name such as `// shop.mts` becomes that file, so other blocks can import it.
 */

export interface Block {
  /** Path of the document from the root of the repository. */
  readonly document: string
  /** First line of the code in the document, for messages. */
  readonly line: number
  /** The code at its original lines. All other lines are blank. */
  readonly code: string
  readonly isRun: boolean
  readonly needsPostgres: boolean
  readonly expected: ReadonlyArray<string>
}

interface Fence {
  readonly words: ReadonlyArray<string>
  readonly first: number
  readonly lines: ReadonlyArray<string>
}

/** Code blocks of a document whose language is `ts`. As in Markdown, an unclosed block extends to the end. */
const fences = (text: string): ReadonlyArray<Fence> => {
  const lines = text.split("\n")
  const found: Array<Fence> = []
  for (let at = 0; at < lines.length; at++) {
    const open = /^(\s*)(```+)(\S*)\s*(.*)$/.exec(lines[at]!)
    if (open === null) continue
    const close = new RegExp(`^\\s*${open[2]}\\s*$`)
    const end = lines.findIndex((line, index) => index > at && close.test(line))
    const last = end === -1 ? lines.length : end
    if (open[3] === "ts" || open[3] === "typescript") {
      found.push({ words: open[4]!.split(/\s+/).filter(Boolean), first: at + 1, lines: lines.slice(at + 1, last) })
    }
    at = last
  }
  return found
}

const known = new Set(["run", "postgres", "continues", "sketch"])

/** The expected output: the values after `// =>`. */
export const expectedOf = (code: string): ReadonlyArray<string> =>
  code.split("\n").flatMap((line) => {
    const match = /\/\/ => ?(.*)$/.exec(line)
    return match === null ? [] : [match[1]!.trimEnd()]
  })

/** The code at its original lines, combined with the blocks that it continues. */
const atOriginalLines = (fence: Fence, before: string): string => {
  const above = before === "" ? [] : before.split("\n")
  const padding = Array.from({ length: Math.max(0, fence.first - above.length) }, () => "")
  return [...above, ...padding, ...fence.lines].join("\n")
}

/** Blocks to compile, in order. Throws on an unknown word after `ts`, because it could disable a check unnoticed. */
export const blocksOf = (document: string, text: string): ReadonlyArray<Block> => {
  const blocks: Array<Block> = []
  for (const fence of fences(text)) {
    const unknown = fence.words.find((word) => !known.has(word))
    if (unknown !== undefined) {
      throw new Error(`${document}:${fence.first}: "${unknown}" after \`\`\`ts; known are ${[...known].join(", ")}`)
    }
    if (fence.words.includes("sketch")) continue
    const previous = fence.words.includes("continues") ? blocks.at(-1) : undefined
    const code = atOriginalLines(fence, previous?.code ?? "")
    const isRun = fence.words.includes("run")
    const needsPostgres = fence.words.includes("postgres")
    blocks.push({ document, line: fence.first + 1, code, isRun, needsPostgres, expected: expectedOf(code) })
  }
  return blocks
}

export interface Link {
  readonly line: number
  readonly target: string
}

/** Links of a document to files of this repository, without `#part`. */
export const linksOf = (text: string): ReadonlyArray<Link> =>
  text.split("\n").flatMap((line, index) =>
    Array.from(line.matchAll(/\]\(([^)\s]+)\)/g), (match) => match[1]!)
      .filter((target) => !/^(?:[a-z]+:|#)/.test(target))
      .map((target) => ({ line: index + 1, target: target.replace(/#.*$/, "") }))
  )
