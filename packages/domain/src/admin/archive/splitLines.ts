/** Divides the text of an import into the lines of its steps, in bounded memory. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import { defaults, type Limits } from "../../core/commits/Limits.ts"

/** Characters of the lines that one step has, unless it is a single line. */
const maxStepCharacters = 4_000_000

/**
 * The memory that one line may take, apart from names. JSON needs up to six characters for a byte of a value. An export
 * writes a value as bytes if it would need much more.
 */
export const maxLineBytes = ({ valueBytes }: Limits): number => Math.max(8 * valueBytes, 2 * shortLineCharacters)

/** Every store accepts a line of this length. */
export const shortLineCharacters = 8 * 1024 * 1024

/** Stands for a line that is too long. It is the last one. */
export const tooLong: unique symbol = Symbol.for("@weft/domain/lineTooLong")

export type Text = string | typeof tooLong

/** The longest string of V8. No export has a longer line. */
const maxCharacters = 2 ** 29 - 24

/** A string that may be a name. A chunk may begin inside a string, so what stands between two strings is excluded. */
const name = /"([^",:{}[\]][^"]{0,9999})":?/g

class Splitter {
  private readonly maxLines: number
  private readonly maxBytes: number
  /** The beginning of a line whose end has not come yet. */
  private open = ""
  private openBytes = 0
  /**
   * The strings of the first line, which describes the Schemas. A stored value does not repeat the names of its fields
   * and its literals, but an export of an earlier release does, however long that makes a line.
   */
  private names: ReadonlySet<string> | undefined = undefined
  /** Whether the last chunk has ended with CR. An LF that follows belongs to it. */
  private isAfterReturn = false
  private step: Array<Text> = []
  private characters = 0
  private steps: Array<ReadonlyArray<Text>> = []

  constructor(maxLines: number, maxBytes: number) {
    this.maxLines = maxLines
    this.maxBytes = maxBytes
  }

  /** Returns the steps that a chunk completes. */
  add(chunk: string): ReadonlyArray<ReadonlyArray<Text>> {
    if (chunk === "") return []
    const parts = (this.isAfterReturn && chunk.startsWith("\n") ? chunk.slice(1) : chunk).split(/\r\n?|\n/)
    this.isAfterReturn = chunk.endsWith("\r")
    for (const [i, part] of parts.entries()) {
      this.openBytes += this.bytesOf(part)
      if (this.openBytes > this.maxBytes || this.open.length + part.length > maxCharacters)
        return [...this.steps, [...this.step, tooLong]]
      this.open += part
      if (i < parts.length - 1) this.endLine()
    }
    return this.steps.splice(0)
  }

  end(): ReadonlyArray<ReadonlyArray<Text>> {
    if (this.open !== "") this.endLine()
    this.endStep()
    return this.steps
  }

  private bytesOf(part: string): number {
    const isLong = this.open.length + part.length > shortLineCharacters / 8
    const rest = isLong ? part.replaceAll(name, (all, text) => (this.names?.has(text) === true ? "" : all)) : part
    return /[\u0100-\uffff]/.test(rest) ? 2 * rest.length : rest.length
  }

  private endLine(): void {
    if (this.names === undefined && this.open.trim() !== "") this.names = new Set(this.open.split('"'))
    if (this.characters + this.open.length > maxStepCharacters) this.endStep()
    this.step.push(this.open)
    this.characters += this.open.length
    this.open = ""
    this.openBytes = 0
    if (this.step.length === this.maxLines) this.endStep()
  }

  private endStep(): void {
    if (this.step.length > 0) this.steps.push(this.step)
    this.step = []
    this.characters = 0
  }
}

/** `Stream.splitLines` would collect a line of any length. The reader must stop at `tooLong`. */
export const splitIntoSteps = <E, R>(
  text: Stream.Stream<string, E, R>,
  maxLines: number,
  maxBytes: number
): Stream.Stream<ReadonlyArray<Text>, E, R> =>
  Stream.suspend(() => {
    const splitter = new Splitter(maxLines, maxBytes)
    return Stream.concat(
      Stream.flattenIterable(Stream.map(text, (chunk) => splitter.add(chunk))),
      Stream.suspend(() => Stream.fromIterable(splitter.end()))
    )
  })

/** Returns the first line that is not empty, or `undefined` if there is none of an acceptable length. */
export const firstLineOf = <E, R>(text: Stream.Stream<string, E, R>): Effect.Effect<string | undefined, E, R> =>
  Stream.flattenIterable(splitIntoSteps(text, 1, maxLineBytes(defaults))).pipe(
    Stream.filter((line) => line === tooLong || line.trim() !== ""),
    Stream.runHead,
    Effect.map((first) => (Option.isSome(first) && first.value !== tooLong ? first.value : undefined))
  )
