/**
 * The back-references in an array of structs, as Effect's `SchemaBinary` writes them. The fast codecs of this folder
 * must produce and read the same bytes.
 *
 * Each struct of the array is a *row*. If a row repeats something of an earlier row, the format stores only the number
 * of that value. So the encoder and the decoder keep tables of what they have seen. The table of the array has the
 * rows' sets of fields. The table of each field has that field's strings.
 */
import { decline } from "./decline.ts"
import type { Reader } from "./Reader.ts"
import type { Writer } from "./Writer.ts"

/** `SchemaBinary` stops looking for repeats in a field after this many strings without a repeat. */
const maxWithoutRepeat = 64

/** Up to this many values, a linear search is faster than a `Map`. */
const maxLinearSearch = 16

export class RowTable {
  readonly values: Array<unknown> = []
  private numbers: Map<unknown, number> | undefined = undefined
  private fields: Array<RowTable | undefined> | undefined = undefined
  private hasRepeat = false

  ofField(index: number): RowTable {
    return ((this.fields ??= [])[index] ??= new RowTable())
  }

  /** Returns the number of an earlier value. Otherwise adds the value, and returns -1. */
  findOrAdd(value: unknown): number {
    const { numbers, values } = this
    const found = numbers === undefined ? values.indexOf(value) : (numbers.get(value) ?? -1)
    if (found >= 0) return found
    numbers?.set(value, values.length)
    if (values.push(value) === maxLinearSearch) this.numbers = new Map(values.map((each, i) => [each, i]))
    return -1
  }

  /** Writes `2 * size` and the string, or an odd number that refers to an earlier string. */
  writeString(writer: Writer, text: string): void {
    const found = this.hasRepeat || this.values.length <= maxWithoutRepeat ? this.findOrAdd(text) : -1
    if (found >= 0) {
      this.hasRepeat = true
      writer.varint(2 * found + 1)
    } else {
      const sizeAt = writer.beginSized()
      writer.string(text)
      writer.endSized(sizeAt, 2)
    }
  }

  readString(reader: Reader): unknown {
    const code = reader.varint()
    if (code % 2 === 1) return this.values[(code - 1) / 2] ?? decline()
    const text = reader.string(reader.endOf(code / 2))
    this.values.push(text)
    return text
  }
}
