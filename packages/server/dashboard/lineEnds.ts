/** A browser turns each line end of a text into `\n`. This keeps the real ones while a person edits the text. Pure. */

const lineEnd = /\r\n|\r|\n/g

/** Returns a text as a browser holds it. */
export const withNewlines = (text: string): string => text.replaceAll(lineEnd, "\n")

/** Returns `edited` with the line ends that it had `before`. A new line ends with CRLF if a `stored` one does. */
export const withLineEnds = (edited: string, before: string, stored: string): string => {
  const [lines, oldLines, oldEnds] = [edited.split("\n"), before.split(lineEnd), before.match(lineEnd) ?? []]
  const unchanged = lines.findIndex((line, i) => line !== oldLines[i] || i === oldEnds.length || i === lines.length - 1)
  const added = Array<string>(Math.max(0, lines.length - oldLines.length)).fill(stored.includes("\r\n") ? "\r\n" : "\n")
  const ends = oldEnds
    .slice(0, unchanged)
    .concat(added, oldEnds.slice(unchanged + Math.max(0, oldLines.length - lines.length)))
  // Around an empty line, CR and LF would merge into one line end.
  const endOf = (i: number) => (lines[i] === "" && ends[i - 1] === "\r" && ends[i] === "\n" ? "\r\n" : (ends[i] ?? ""))
  return lines.map((line, i) => line + endOf(i)).join("")
}
