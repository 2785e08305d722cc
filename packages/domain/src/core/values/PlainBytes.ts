/**
 * Writes plain values as bytes, in the format of Effect's `SchemaBinary`. Plain values are structs, arrays and tuples
 * of numbers, strings, booleans and literals.
 */
import { Kind, type Node } from "./PlainNode.ts"
import { codecBytes, headerBytes } from "./ValueCodec.ts"

/** Most bytes of a value that is encoded here. Beyond it, copying costs more than this encoder saves. */
export const maxFrameBytes = 4096
const utf8 = new TextEncoder()
const buffer = new Uint8Array(maxFrameBytes)
const bufferView = new DataView(buffer.buffer)
const maxInteger = 2 ** 48 - 1
/** `SchemaBinary` begins each value with its size and this byte. */
export const envelopeByte = 0x20
/** Most bytes of a tag and a number, or of a tag and a size. */
const maxScalarBytes = 24

/** Returns the number of bytes of a value, or -1 if it is too large. Leaves its body in the scratch buffer. */
export const sizeOf = (node: Node, value: unknown): number => {
  const body = headerBytes + 2
  return endSizedPart(
    headerBytes,
    node.kind === Kind.tuple
      ? putTuple(node.elements, value as ReadonlyArray<unknown>, body)
      : putStruct(node, value as Record<string, unknown>, body)
  )
}

/** Encodes a value that is not too large, with its header. */
export const bytesOf = (node: Node, value: unknown, schema: number): Uint8Array =>
  buffer.slice(0, putValue(node, value, schema))

/** Like `bytesOf`, but writes the bytes into `target`. */
export const writeTo = (node: Node, value: unknown, schema: number, target: Uint8Array, at: number): void => {
  const end = putValue(node, value, schema)
  if (end > maxLoopBytes) target.set(buffer.subarray(0, end), at)
  else for (let i = 0; i < end; i++) target[at + i] = buffer[i]!
}

/** For up to so many bytes, a loop is faster than making a view. */
const maxLoopBytes = 96

const putValue = (node: Node, value: unknown, schema: number): number => {
  buffer[headerBytes + 1] = envelopeByte
  const end = sizeOf(node, value)
  buffer[0] = codecBytes.binary
  buffer[1] = schema >> 8
  buffer[2] = schema & 255
  return end
}

/**
 * Ends a part whose size is stored in one byte at `at`. Parts start and end at offsets of the scratch buffer. -1 means
 * too large.
 */
const endSizedPart = (at: number, end: number): number => {
  const size = end - at - 1
  if (size < 0x80) {
    if (end >= 0) buffer[at] = size
    return end
  }
  if (end >= maxFrameBytes) return -1
  buffer.copyWithin(at + 2, at + 1, end)
  buffer[at] = (size & 0x7f) | 0x80
  buffer[at + 1] = size >>> 7
  return end + 1
}

/**
 * Each `put` function writes a value at an offset of the buffer. It returns the offset after the value, or -1 if the
 * value is too large.
 */
const putStruct = ({ byId }: Node, value: Record<string, unknown>, at: number): number => {
  for (let i = 0; i < byId.length && at >= 0; i++) {
    const { isOptional, name, node, tag } = byId[i]!
    const part = value[name]
    if (part === undefined && isOptional) continue
    if (at + maxScalarBytes > maxFrameBytes) return -1
    const start = at
    for (let j = 0; j < tag.length; j++) buffer[at++] = tag[j]!
    at = putField(node, part, start, at)
  }
  return at
}

/** The kind of a payload, stored in the lowest bits of its tag. */
export const PayloadKind = { sized: 0, varint: 1, fixed64: 2, false: 3, true: 4, decimal: 5 } as const

/** `tag` is the offset of the tag's first byte. */
const putField = (node: Node, value: unknown, tag: number, at: number): number => {
  switch (node.byteKind) {
    case Kind.int:
      buffer[tag]! |= PayloadKind.varint
      return putNumber(value as number, at)
    case Kind.number:
      return putAnyNumber(value as number, tag, at)
    case Kind.boolean:
      buffer[tag]! |= value === true ? PayloadKind.true : PayloadKind.false
      return at
    case Kind.string:
      return endSizedPart(at, putString(value as string, at + 1))
    case Kind.array:
      return endSizedPart(at, putArray(node.element!, value as ReadonlyArray<unknown>, at + 1))
    default:
      return endSizedPart(at, putStruct(node, value as Record<string, unknown>, at + 1))
  }
}

const putUvarint = (n: number, at: number): number => {
  for (; n >= 0x80; n = n < 0x8000_0000 ? n >>> 7 : Math.floor(n / 0x80)) buffer[at++] = (n & 0x7f) | 0x80
  buffer[at] = n
  return at + 1
}

const putNumber = (n: number, at: number): number =>
  n < 0 || (n === 0 && 1 / n < 0) ? putUvarint(-n * 2 + 1, at) : putUvarint(n * 2, at)

const putAnyNumber = (n: number, tag: number, at: number): number => {
  if (Number.isInteger(n) && n >= -maxInteger && n <= maxInteger) {
    buffer[tag]! |= PayloadKind.varint
    return putNumber(n, at)
  }
  const scale = scaleOf(n)
  if (scale > 0) {
    buffer[tag]! |= PayloadKind.decimal
    return putUvarint(scale, putNumber(Math.round(n * powers[scale]!), at))
  }
  buffer[tag]! |= PayloadKind.fixed64
  bufferView.setFloat64(at, n, true)
  return at + 8
}

export const powers = [1, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8] as const
const maxMantissa = 2 ** 41 - 1

/** Number of decimal digits with which a number is short and exact, or 0. */
const scaleOf = (n: number): number => {
  for (let scale = 1; scale < powers.length; scale++) {
    const power = powers[scale]!
    const mantissa = Math.round(n * power)
    if (!(mantissa >= -maxMantissa && mantissa <= maxMantissa)) return 0
    if (mantissa / power === n) return scale
  }
  return 0
}

const putString = (s: string, at: number): number => {
  const { length } = s
  if (at + 3 * length + maxScalarBytes > maxFrameBytes) return -1
  if (length > maxLoopBytes) return putUtf8(s, at)
  for (let i = 0; i < length; i++) {
    const c = s.charCodeAt(i)
    if (c > 0x7f) return putUtf8(s, at)
    buffer[at + i] = c
  }
  return at + length
}

const putUtf8 = (s: string, at: number): number =>
  s.isWellFormed() ? at + utf8.encodeInto(s, buffer.subarray(at)).written : -1

const putArray = (element: Node, values: ReadonlyArray<unknown>, at: number): number => {
  at = putUvarint(values.length, at)
  for (let i = 0; i < values.length && at >= 0; i++) {
    if (at + maxScalarBytes > maxFrameBytes) return -1
    const value = values[i]
    if (element.kind === Kind.string) at = endSizedPart(at, putString(value as string, at + 1))
    else if (element.kind === Kind.int) at = putNumber(value as number, at)
    else buffer[at++] = value === true ? 1 : 0
  }
  return at
}

const putTuple = (elements: ReadonlyArray<Node>, values: ReadonlyArray<unknown>, at: number): number => {
  for (let i = 0; i < elements.length && at >= 0; i++) {
    if (at + maxScalarBytes > maxFrameBytes) return -1
    const value = values[i]
    switch (elements[i]!.byteKind) {
      case Kind.int:
        at = putNumber(value as number, at)
        break
      case Kind.boolean:
        buffer[at++] = value === true ? 1 : 0
        break
      case Kind.string:
        at = endSizedPart(at, putString(value as string, at + 1))
        break
      default:
        // In a tuple a number has no tag, because its size tells how it is written. `putAnyNumber` puts its tag into
        // the byte at `at`, which `endSizedPart` then overwrites with the size.
        at = endSizedPart(at, putAnyNumber(value as number, at, at + 1))
    }
  }
  return at
}
