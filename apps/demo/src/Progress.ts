/** Formats the progress of the program. Pure. */
import type { Member } from "./Fleet.ts"

/** The contents of completed batches. A batch counts once, for the process that completed it. */
export interface Work {
  readonly files: number
  readonly words: number
}

export const total = (parts: ReadonlyArray<Work | undefined>): Work => ({
  files: parts.reduce((sum, part) => sum + (part?.files ?? 0), 0),
  words: parts.reduce((sum, part) => sum + (part?.words ?? 0), 0)
})

export interface Progress {
  readonly filesDone: number
  readonly filesTotal: number
  readonly words: number
  readonly commits: number
  readonly conflicts: number
  readonly seconds: number
  /** Worker processes, if there are any. Their figures add up to those above. */
  readonly members: ReadonlyArray<Member & Work>
  readonly kills: number
  readonly renames: number
  /** Batches done by another worker after the first one had died. */
  readonly takenOver: number
}

const BAR_WIDTH = 24
const MEMBER_BAR_WIDTH = 8
const eighths = ["", "▏", "▎", "▍", "▌", "▋", "▊", "▉"]

export const integer = (value: number): string => Math.round(value).toLocaleString("en-US")

export const plural = (count: number, noun: string): string => `${integer(count)} ${noun}${count === 1 ? "" : "s"}`

/** A bar of `width` characters, filled in steps of an eighth. */
export const bar = (share: number, width: number): string => {
  const filled = Math.round(Math.min(1, Math.max(0, share)) * width * 8)
  const full = "█".repeat(filled >> 3) + eighths[filled & 7]!
  return full.padEnd(width, "░")
}

/** Conflicts, kills and renames, if there were any. */
const events = ({ conflicts, kills, renames, takenOver }: Progress): ReadonlyArray<string> => [
  conflicts > 0 ? plural(conflicts, "conflict") : "",
  kills > 0 ? plural(kills, "kill") : "",
  takenOver > 0 ? `${integer(takenOver)} taken over` : "",
  renames > 0 ? plural(renames, "rename") : ""
]

export const line = (progress: Progress): string => {
  const { commits, filesDone, filesTotal, words } = progress
  const share = filesTotal === 0 ? 1 : filesDone / filesTotal
  return [
    `${bar(share, BAR_WIDTH)} ${integer(filesDone)}/${integer(filesTotal)} files`,
    `${integer(words)} words`,
    plural(commits, "commit"),
    ...events(progress)
  ]
    .filter((part) => part !== "")
    .join("  ")
}

const marks: Readonly<Record<Member["state"], string>> = {
  ended: "✓",
  killed: "✗",
  starting: "…",
  waiting: "·",
  working: "▶"
}

/** One process: its share of the files, its figures, how often it died, and its current file. */
const memberLine = ({ dead, files, pid, state, tally, words }: Member & Work, all: number): string =>
  [
    `  ${marks[state]} ${String(pid).padStart(7)} ${bar(all === 0 ? 0 : files / all, MEMBER_BAR_WIDTH)}`,
    `${integer(files).padStart(5)} files  ${integer(words).padStart(9)} words`,
    `${integer(tally.commits).padStart(6)} commits`,
    ...(dead.length > 0 ? [`† ${dead.length}`] : []),
    ...(state === "working" ? [tally.at] : [])
  ].join("  ")

/** One line for the run, and one for each process. */
export const view = (progress: Progress): ReadonlyArray<string> => {
  const all = total(progress.members).files
  return [line(progress), ...progress.members.map((member) => memberLine(member, all))]
}
