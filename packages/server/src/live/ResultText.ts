/**
 * The result of a query as text, and its difference from an earlier one. The text is cut where the items of its lists
 * and the fields of its objects end. So a list travels as a difference wherever it is in the result, and a client needs
 * only to join strings.
 */
import type { Patch } from "../protocol/liveFrames.ts"

/** An item of a list is one piece, unless it has more characters than this. */
const maxItemLength = 1024

/** A shorter part of the earlier text costs more as two numbers than as a string. */
const minCopyLength = 12

const split = (json: unknown, pieces: Array<string>): void => {
  if (typeof json !== "object" || json === null) return void pieces.push(JSON.stringify(json))
  const isList = Array.isArray(json)
  const start = pieces.push(isList ? "[" : "{")
  if (isList) {
    for (const item of json) {
      if (pieces.length > start) pieces.push(",")
      const text = JSON.stringify(item) ?? "null"
      if (text.length <= maxItemLength) pieces.push(text)
      else split(item, pieces)
    }
  } else {
    for (const [name, value] of Object.entries(json)) {
      if (value === undefined) continue
      if (pieces.length > start) pieces.push(",")
      pieces.push(`${JSON.stringify(name)}:`)
      split(value, pieces)
    }
  }
  pieces.push(isList ? "]" : "}")
}

export class ResultText {
  readonly text: string
  /** Where each piece begins, and then the length of the text. */
  readonly #starts: Array<number> = [0]
  /** Readers that have the same earlier text share one patch. */
  #patches: WeakMap<ResultText, Patch> | undefined

  constructor(mark: string, json: unknown) {
    const pieces = [mark]
    split(json, pieces)
    this.text = pieces.join("")
    let length = 0
    for (const piece of pieces) this.#starts.push((length += piece.length))
  }

  get #count(): number {
    return this.#starts.length - 1
  }

  #piece(index: number): string | undefined {
    return index < 0 || index >= this.#count ? undefined : this.text.slice(this.#starts[index], this.#starts[index + 1])
  }

  /** The index of each piece, or -1 if the text has it more than once. */
  #indexes(): ReadonlyMap<string, number> {
    const indexes = new Map<string, number>()
    for (let i = 0; i < this.#count; i++) {
      const piece = this.#piece(i)!
      indexes.set(piece, indexes.has(piece) ? -1 : i)
    }
    return indexes
  }

  /** Returns the patch that makes this text of an earlier one. It costs O(n) for n characters, once for each pair. */
  patchFrom(earlier: ResultText | undefined): Patch {
    if (earlier === undefined) return [this.text]
    const patch = this.#patches?.get(earlier) ?? this.#compare(earlier)
    ;(this.#patches ??= new WeakMap()).set(earlier, patch)
    return patch
  }

  /**
   * Looks for each piece where its neighbour suggests. Only a piece that is unique may suggest a new place. Otherwise a
   * list of a few different values, such as the states of seats, would fall into many short copies.
   */
  #compare(earlier: ResultText): Patch {
    const growth = this.#count - earlier.#count
    let tail = this.#count
    while (tail > 0 && this.#piece(tail - 1) === earlier.#piece(tail - 1 - growth)) tail--
    const builder = new PatchBuilder(earlier.text)
    let indexes: ReadonlyMap<string, number> | undefined
    let shift = 0
    for (let i = 0; i < tail; i++) {
      const piece = this.#piece(i)!
      const found =
        piece === earlier.#piece(i + shift) ? i + shift : ((indexes ??= earlier.#indexes()).get(piece) ?? -1)
      if (found < 0) builder.add(piece)
      else {
        shift = found - i
        builder.copy(earlier.#starts[found]!, earlier.#starts[found + 1]!)
      }
    }
    builder.copy(earlier.#starts[tail - growth]!, earlier.text.length)
    return builder.end()
  }
}

/** Joins neighbouring copies, and neighbouring strings. */
class PatchBuilder {
  readonly #earlier: string
  readonly #patch: Array<number | string> = []
  #added = ""
  #start = 0
  #end = 0

  constructor(earlier: string) {
    this.#earlier = earlier
  }

  add(piece: string): void {
    this.#endCopy()
    this.#added += piece
  }

  copy(start: number, end: number): void {
    if (start !== this.#end) {
      this.#endCopy()
      this.#start = start
    }
    this.#end = end
  }

  end(): Patch {
    this.#endCopy()
    return this.#added === "" ? this.#patch : [...this.#patch, this.#added]
  }

  #endCopy(): void {
    if (this.#end - this.#start < minCopyLength) this.#added += this.#earlier.slice(this.#start, this.#end)
    else {
      if (this.#added !== "") this.#patch.push(this.#added)
      this.#patch.push(this.#start, this.#end)
      this.#added = ""
    }
    this.#start = this.#end
  }
}
