/** Says why typed text was not read, and where in the value it is. */
import type { Conventions } from "./Notation.ts"

export type Path = ReadonlyArray<string | number>

interface Details {
  readonly path?: Path | undefined
  readonly text?: string | undefined
  readonly option?: keyof Conventions | undefined
  readonly isMismatch?: boolean | undefined
}

/** A message quotes at most this many characters. */
const maxQuoted = 60

/** Not an `Error`, because a file may have a million of them, and each would capture a stack. */
export class Refusal {
  /** The cause and its cure. If there is a `text`, this continues a sentence that begins with it. */
  readonly reason: string
  readonly path: Path
  /** What was typed. Never a secret. */
  readonly text: string | undefined
  /** The convention that would settle what the text means. */
  readonly option: keyof Conventions | undefined
  /** Whether the input is of another type than the Schema's, rather than a bad spelling of that type. */
  readonly isMismatch: boolean

  constructor(reason: string, { isMismatch = false, option, path = [], text }: Details = {}) {
    this.reason = reason
    this.path = path
    this.text = text
    this.option = option
    this.isMismatch = isMismatch
  }

  /** The cause, without the path and without a full stop. */
  get cause(): string {
    if (this.text === undefined) return this.reason
    const shown = this.text.length > maxQuoted ? `${this.text.slice(0, maxQuoted)}…` : this.text
    return `${JSON.stringify(shown)} ${this.reason}`
  }

  /** The path and the cause. */
  get message(): string {
    return this.path.length === 0 ? this.cause : `${this.path.join(".")}: ${this.cause}`
  }

  under(step: string | number): Refusal {
    return this.with(this.reason, { path: [step, ...this.path] })
  }

  withoutText(): Refusal {
    return this.text === undefined ? this : this.with(`The secret ${this.reason}`, { text: undefined })
  }

  private with(reason: string, changes: Details): Refusal {
    const { isMismatch, option, path, text } = this
    return new Refusal(reason, { isMismatch, option, path, text, ...changes })
  }
}
