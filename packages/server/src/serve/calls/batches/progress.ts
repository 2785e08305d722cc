/** The outcome of a group, which grows with each of its commits (`runGroup.ts`), and the text in which it is stored. */
import { decrypt, encrypt } from "../secrets.ts"

/** `open`: further calls may run. `complete`: all have run. `stopped`: the others never run as part of this group. */
export type State = "open" | "complete" | "stopped"

export interface Progress {
  readonly state: State
  /** The JSON of each call's result or declared error, for the calls that have run. These are always the first ones. */
  readonly results: ReadonlyArray<string>
  /** What each of these calls has taken, for a requeue. The calls after the last take have no element. */
  readonly taken: ReadonlyArray<string>
}

export const notBegun: Progress = { state: "open", results: [], taken: [] }

const marks: Readonly<Record<State, string>> = { open: ">", complete: ".", stopped: "|" }

/** Returns the stored outcome of a group after a stop. */
export const stoppedText = (text: string): string =>
  text.startsWith(marks.open) ? marks.stopped + text.slice(1) : text

const encrypted = "*"

/** The mark of the state, and then a line for each result. JSON has no line break. With a `secret`, they are encrypted. */
export const toText = ({ results, state }: Progress, secret: string | undefined): string => {
  const lines = results.length === 0 ? "" : `\n${results.join("\n")}`
  return marks[state] + (secret === undefined ? lines : encrypted + encrypt(secret, lines))
}

/** The outcome of a single call has no mark. If a client uses its id again, that group does nothing. */
export const fromText = (text: string, secret: string): Omit<Progress, "taken"> => {
  const state = (["open", "complete", "stopped"] as const).find((each) => text.startsWith(marks[each]))
  if (state === undefined) return { state: "stopped", results: [] }
  const lines = text[1] === encrypted ? decrypt(secret, text.slice(2)) : text
  return { state, results: lines.split("\n").slice(1) }
}
