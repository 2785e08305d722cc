/**
 * The fast codec for `Schema.Array`, `Schema.NonEmptyArray`, and tuples of a fixed length. `NodeCodec.ts` defines its
 * terms.
 */
import * as SchemaAST from "effect/SchemaAST"
import { isShortInteger, maxMantissa, NumbersMode, powers, scaleOf, toSigned, toUnsigned } from "./numbers.ts"
import { decline } from "./decline.ts"
import { isSharedByRows, makeCodec, type NodeCodec, type CodecOf, type Position, readSized } from "./NodeCodec.ts"
import type { Reader } from "./Reader.ts"
import { RowTable } from "./RowTable.ts"
import type { Writer } from "./Writer.ts"

/** Writes and reads the elements of an array, without their count. */
interface Elements {
  readonly write: (writer: Writer, items: ReadonlyArray<any>, table: RowTable | undefined) => void
  readonly read: (reader: Reader, count: number, table: RowTable | undefined) => ReadonlyArray<unknown>
}

export const arrayCodec = (ast: SchemaAST.Arrays, position: Position, codecOf: CodecOf): NodeCodec => {
  const { elements, rest } = ast
  if (elements.some((each) => SchemaAST.isOptional(each) || SchemaAST.isOptional(SchemaAST.toEncoded(each)))) decline()
  const isTuple = rest.length === 0
  if (!isTuple && (rest.length > 1 || elements.some((each) => each !== rest[0]))) decline()
  const codecs = isTuple ? elements.map((each) => codecOf(each, "alone")) : [codecOf(rest[0]!, "element")]
  const codecAt = (i: number) => codecs[isTuple ? i : 0]!
  const isImmutable =
    !ast.isMutable &&
    codecs.every(({ handOut }) => handOut === undefined) &&
    elements.every(({ context }) => !context?.isMutable)
  const finish = (items: ReadonlyArray<unknown>) => (isImmutable ? Object.freeze(items) : items)
  const checkCount = (count: number) =>
    count === elements.length || (count > elements.length && !isTuple) ? count : decline()
  const { read, write } = elementsOf(ast, position, codecAt)
  const handOut = (items: ReadonlyArray<unknown>) =>
    items.map((item, i) => {
      const own = codecAt(i).handOut
      return own === undefined ? item : own(item)
    })
  return makeCodec("array", {
    copy: (input) => {
      if (!Array.isArray(input)) return decline()
      return finish(arrayOf(checkCount(input.length), (i) => codecAt(i).copy(input[i])))
    },
    write: (writer, items: ReadonlyArray<unknown>, table) => {
      if (!isTuple) writer.varint(items.length)
      write(writer, items, table)
    },
    read: (reader, end, table) => {
      const count = isTuple ? elements.length : checkCount(reader.varint())
      // A corrupt count must not allocate more than the bytes can fill.
      return isTuple || count <= end - reader.at ? finish(read(reader, count, table)) : decline()
    },
    handOut: isImmutable ? undefined : handOut
  })
}

/** Makes an array in a tenth of the time of `Array.from`. Unlike `push`, it leaves no unused room in a cached array. */
const arrayOf = (length: number, itemAt: (i: number) => unknown): ReadonlyArray<unknown> => {
  const items = Array<unknown>(length)
  for (let i = 0; i < length; i++) items[i] = itemAt(i)
  return items
}

const elementsOf = (
  { elements, rest }: SchemaAST.Arrays,
  position: Position,
  codecAt: (i: number) => NodeCodec
): Elements => {
  if (rest.length === 0) return oneByOne(codecAt, false)
  const codec = codecAt(0)
  if (elements.length === 0 && codec.layout === "number" && !codec.isLiteral) return packedNumbers(codec)
  if (elements.length === 0 && position === "rowField" && isSharedByRows(codec)) return internedStrings(codec)
  return oneByOne(codecAt, codec.layout === "struct")
}

/** The elements of these layouts have no size before them, because their bytes tell where they end. */
const isSelfDelimiting = ({ layout }: NodeCodec): boolean =>
  layout === "int" || layout === "boolean" || layout === "date" || layout === "null" || layout === "undefined"

const oneByOne = (codecAt: (i: number) => NodeCodec, areRows: boolean): Elements => ({
  write: (writer, items) => {
    const table = areRows ? new RowTable() : undefined
    for (let i = 0; i < items.length; i++) {
      const codec = codecAt(i)
      const sizeAt = isSelfDelimiting(codec) ? undefined : writer.beginSized()
      codec.write(writer, items[i], table)
      if (sizeAt !== undefined) writer.endSized(sizeAt)
    }
  },
  read: (reader, count) => {
    const table = areRows ? new RowTable() : undefined
    return arrayOf(count, (i) => {
      const codec = codecAt(i)
      return isSelfDelimiting(codec) ? codec.validate(codec.read(reader, reader.at)) : readSized(reader, codec, table)
    })
  }
})

const internedStrings = (codec: NodeCodec): Elements => ({
  write: (writer, items, table) => items.forEach((text) => table!.writeString(writer, text)),
  read: (reader, count, table) => arrayOf(count, () => codec.validate(table!.readString(reader)))
})

const isShortDecimal = (n: number): boolean => (Number.isInteger(n) ? Math.abs(n) <= maxMantissa : scaleOf(n) > 0)

/** Writes a decimal as one varint. The lowest four bits are its scale, and the others its digits. */
const writeDecimal = (writer: Writer, n: number): void => {
  const scale = Number.isInteger(n) ? 0 : scaleOf(n)
  writer.varint(toUnsigned(Math.round(n * powers[scale]!)) * 16 + scale)
}

const readDecimal = (reader: Reader): number => {
  const code = reader.varint()
  return toSigned(Math.floor(code / 16)) / (powers[code % 16] ?? decline())
}

/**
 * An array of numbers begins with a byte that selects one encoding for all of them: the shortest that can represent
 * each.
 */
const packedNumbers = (codec: NodeCodec): Elements => ({
  write: (writer, numbers: ReadonlyArray<number>) => {
    const { decimal, float64, varint } = NumbersMode
    const mode = numbers.every(isShortInteger) ? varint : numbers.every(isShortDecimal) ? decimal : float64
    writer.byte(mode)
    for (const n of numbers) {
      if (mode === varint) writer.integer(n)
      else if (mode === decimal) writeDecimal(writer, n)
      else writer.float64(n)
    }
  },
  read: (reader, count) => {
    const { decimal, float64, varint } = NumbersMode
    const mode = reader.byte()
    if (mode !== varint && mode !== decimal && mode !== float64) decline()
    return arrayOf(count, () =>
      codec.validate(mode === varint ? reader.integer() : mode === decimal ? readDecimal(reader) : reader.float64())
    )
  }
})
