/**
 * Keeps the result of a live query as text, and computes its *patch*: the difference from an earlier result, which is
 * all that a client gets. The text is a status prefix, for a value or an error, and then JSON. It is cut into
 * *pieces* where the items of its lists and the fields of its objects end. So a list travels as a difference wherever
 * it is in the result, and a client needs only to join strings.
 */
import type { Patch } from "../../protocol/live/liveFrames.ts"

/** An item of a list is one piece, unless it has more characters than this. */
const maxItemLength = 1024

/**
 * A patch copies a part of the earlier text only if it has at least this many characters. A shorter part costs less as
 * a string than as two numbers.
 */
const minCopyLength = 12

/** The memory overhead of a piece, in bytes. */
const pieceBytes = 40

const split = (json: unknown, pieces: Array<string>, texts?: Items["texts"]): void => {
  if (typeof json !== "object" || json === null) return void pieces.push(JSON.stringify(json))
  const isList = Array.isArray(json)
  const start = pieces.push(isList ? "[" : "{")
  if (isList) {
    for (let i = 0; i < json.length; i++) {
      if (pieces.length > start) pieces.push(",")
      const text = texts?.[i] ?? JSON.stringify(json[i]) ?? "null"
      if (text.length <= maxItemLength) pieces.push(text)
      else split(json[i], pieces)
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

/** The first searches scan the list. Building a `Map` of it pays off only after this many. */
const maxSearches = 8

/** Returns a function that finds the index of a value, or -1 if the list has it more than once or not at all. */
const finderOf = <A>(list: ReadonlyArray<A>): ((value: A) => number) => {
  let searches = 0
  let indexes: Map<A, number> | undefined
  return (value) => {
    if (++searches <= maxSearches) {
      const index = list.indexOf(value)
      return index < 0 || list.includes(value, index + 1) ? -1 : index
    }
    if (indexes === undefined) {
      indexes = new Map()
      for (const [i, each] of list.entries()) indexes.set(each, indexes.has(each) ? -1 : i)
    }
    return indexes.get(value) ?? -1
  }
}

/** What is known of the items of a result that is a list. */
export interface Items {
  /** Each item before its encoding. It is `undefined` for an item that is not immutable, whose text can't be reused. */
  readonly values: ReadonlyArray<unknown>
  /**
   * The text of each item that an earlier result has encoded already. For the others it is `undefined`, and they are
   * taken from the result's JSON.
   */
  readonly texts: ReadonlyArray<string | undefined>
}

/** A counter that gives each `ResultText` a unique number. */
let nextNumber = 0

export class ResultText {
  /** Set if this is a redacted error: the original, and its text for the subscribers who may see it. */
  details: { readonly error: unknown; readonly text: ResultText } | undefined = undefined
  private readonly number = nextNumber++
  /** Texts share the pieces of unchanged items. So a new text needs little memory, and is compared quickly. */
  private readonly pieces: Array<string>
  /** Where each piece begins, and then the length of the text. */
  private readonly starts: Array<number> = [0]
  /** `Items.values`, if each item is one piece. */
  private readonly values: ReadonlyArray<unknown>
  /**
   * The patches that were computed for this text, by the `number` of the earlier text. So subscribers that have the
   * same earlier text share one patch. They are held weakly, because no limit of memory counts them.
   */
  private patches: Map<number, WeakRef<Patch>> | undefined

  constructor(statusPrefix: string, json: unknown, items?: Items) {
    const pieces = (this.pieces = [statusPrefix])
    split(json, pieces, items?.texts)
    this.values = items !== undefined && pieces.length === pieceOfItem(items.values.length) ? items.values : []
    let length = 0
    for (const piece of pieces) this.starts.push((length += piece.length))
  }

  get statusPrefix(): string {
    return this.pieces[0]!
  }

  get length(): number {
    return this.starts.at(-1)!
  }

  /** An upper bound of its memory, in bytes. */
  get bytes(): number {
    return 2 * this.length + pieceBytes * this.pieces.length
  }

  /** Costs O(n) each time. */
  get text(): string {
    return this.pieces.join("")
  }

  equals(other: ResultText | undefined): boolean {
    if (other === undefined || other.length !== this.length) return false
    return other === this || this.pieces.every((piece, i) => piece === other.pieces[i])
  }

  /**
   * Returns the text of each of these objects that is also an item of this result, so that it need not be encoded
   * again.
   */
  textsOf(values: ReadonlyArray<unknown>): Items["texts"] {
    const own = this.values
    const find = finderOf(own)
    let next = 0
    return values.map((value) => {
      const index = value === undefined ? -1 : own[next] === value ? next : find(value)
      if (index < 0) return undefined
      next = index + 1
      return this.pieces[pieceOfItem(index)]
    })
  }

  /** Returns the patch that turns an earlier text into this one. It costs O(n) for n characters, once for each pair. */
  patchFrom(earlier: ResultText | undefined): Patch {
    if (earlier === undefined) return [this.text]
    let patch = this.patches?.get(earlier.number)?.deref()
    if (patch === undefined)
      (this.patches ??= new Map()).set(earlier.number, new WeakRef((patch = this.compare(earlier))))
    return patch
  }

  /**
   * Computes the patch. It first assumes that each piece has moved as far as the previous piece. If that fails, it
   * searches the earlier text, and copies the piece only if it occurs there exactly once. Otherwise a list with few
   * distinct values, such as the states of seats, would be split into many short copies.
   */
  private compare(earlier: ResultText): Patch {
    const [pieces, old] = [this.pieces, earlier.pieces]
    const growth = pieces.length - old.length
    let tail = pieces.length
    while (tail > 0 && pieces[tail - 1] === old[tail - 1 - growth]) tail--
    const builder = new PatchBuilder()
    const find = finderOf(old)
    let offset = 0
    for (let i = 0; i < pieces.length; i++) {
      const piece = pieces[i]!
      const found = i >= tail ? i - growth : piece === old[i + offset] ? i + offset : find(piece)
      if (found < 0) builder.add(piece)
      else {
        offset = found - i
        builder.copy(piece, earlier.starts[found]!)
      }
    }
    return builder.end()
  }
}

/**
 * Returns the index of the piece that has an item of a list. The pieces are the prefix, `[`, item 0, `,`, item 1, and
 * so on.
 */
const pieceOfItem = (index: number): number => 2 + 2 * index

/** Joins neighbouring copies, and neighbouring strings. */
class PatchBuilder {
  private readonly patch: Array<number | string> = []
  private added = ""
  /** The text of the present copy, while that is short. */
  private copied = ""
  private start = 0
  private lastEnd = 0

  add(piece: string): void {
    this.endCopy()
    this.added += piece
  }

  /** `start`: where the earlier text has the piece. */
  copy(piece: string, start: number): void {
    if (start !== this.lastEnd) {
      this.endCopy()
      this.start = start
    }
    this.lastEnd = start + piece.length
    if (this.lastEnd - this.start < minCopyLength) this.copied += piece
  }

  end(): Patch {
    this.endCopy()
    return this.added === "" ? this.patch : [...this.patch, this.added]
  }

  private endCopy(): void {
    if (this.lastEnd - this.start < minCopyLength) this.added += this.copied
    else {
      if (this.added !== "") this.patch.push(this.added)
      this.patch.push(this.start, this.lastEnd)
      this.added = ""
    }
    this.copied = ""
    this.start = this.lastEnd
  }
}
