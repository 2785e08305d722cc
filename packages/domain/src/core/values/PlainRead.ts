/**
 * Reads the structs that `PlainBytes.ts` writes. It declines all other bytes, such as those with a field that the
 * Schema does not have. The result is valid, and deeply frozen.
 */
import { maxFrameBytes, envelopeByte, PayloadKind, powers } from "./PlainBytes.ts"
import { isValidLeaf, Kind, type Node } from "./PlainNode.ts"
import { codecBytes, headerBytes } from "./ValueCodec.ts"
import { codecByteOf, contentEnd } from "./ValueMetadata.ts"

/** For a string of up to so many bytes, a loop is faster than `TextDecoder`. V8 would keep longer ones in pieces. */
const maxLoopBytes = 12

const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true })

/** Returns the fields of a struct, or `undefined` if it declines. Ignores metadata. Throws if a string is not UTF-8. */
export const readStruct = (node: Node, bytes: Uint8Array): unknown => {
  const end = contentEnd(bytes)
  if (codecByteOf(bytes) !== codecBytes.binary || end > maxFrameBytes) return undefined
  const reader = new Reader(bytes)
  if (reader.endOfPart() !== end || bytes[reader.at++] !== envelopeByte) return undefined
  return reader.struct(node, end)
}

/** The parts of a struct or an array were validated when they were read. */
const isValid = (node: Node, value: unknown): boolean =>
  node.kind === Kind.literal ? Object.is(value, node.literal) : typeof value === "object" || isValidLeaf(node, value)

/** A struct with optional fields has no template that gives them the order of the Schema. */
const inOrder = (declared: Node["fields"], found: Record<string, unknown>): Record<string, unknown> => {
  const ordered: Record<string, unknown> = {}
  for (const { name } of declared) if (found[name] !== undefined) ordered[name] = found[name]
  return ordered
}

/** Each method returns `undefined` or NaN if it declines. */
class Reader {
  private readonly bytes: Uint8Array
  at = headerBytes

  constructor(bytes: Uint8Array) {
    this.bytes = bytes
  }

  /** Reads a size, and returns where the part of that size ends. */
  endOfPart(): number {
    const size = this.uvarint()
    return this.at + size
  }

  struct({ byId, fields: declared, template }: Node, end: number): unknown {
    const bytes = this.bytes
    const fields: Record<string, unknown> = { ...template }
    let hasOptional = false
    for (const { isOptional, name, node, tag } of byId) {
      hasOptional ||= isOptional
      const { at } = this
      let isThere = at < end && (bytes[at]! & ~7) === tag[0]
      for (let i = 1; isThere && i < tag.length; i++) isThere = bytes[at + i] === tag[i]
      if (!isThere && isOptional) continue
      if (!isThere) return undefined
      this.at += tag.length
      const value = this.field(node, bytes[at]! & 7)
      if (value === undefined || Number.isNaN(value) || !isValid(node, value)) return undefined
      fields[name] = value
    }
    if (this.at !== end) return undefined
    return Object.freeze(hasOptional ? inOrder(declared, fields) : fields)
  }

  private field(node: Node, payload: number): unknown {
    switch (node.byteKind) {
      case Kind.int:
        return payload === PayloadKind.varint ? this.integer() : undefined
      case Kind.number:
        if (payload === PayloadKind.varint) return this.integer()
        return payload === PayloadKind.decimal ? this.decimal() : undefined
      case Kind.boolean:
        return payload === PayloadKind.true ? true : payload === PayloadKind.false ? false : undefined
      case Kind.string:
        return payload === PayloadKind.sized ? this.string() : undefined
      case Kind.struct:
        return payload === PayloadKind.sized ? this.struct(node, this.endOfPart()) : undefined
      case Kind.array:
        return payload === PayloadKind.sized ? this.array(node.element!, this.endOfPart()) : undefined
      default:
        return undefined
    }
  }

  private array(element: Node, end: number): unknown {
    const { kind } = element
    const length = this.uvarint()
    // Each element has at least one byte.
    if (!(end <= this.bytes.length && length <= end - this.at)) return undefined
    const items: Array<unknown> = []
    while (items.length < length) {
      const item = kind === Kind.string ? this.string() : kind === Kind.int ? this.integer() : this.boolean()
      if (item === undefined || Number.isNaN(item) || !isValidLeaf(element, item)) return undefined
      items.push(item)
    }
    return this.at === end ? Object.freeze(items) : undefined
  }

  private boolean(): boolean | undefined {
    const byte = this.bytes[this.at++]
    return byte === 1 ? true : byte === 0 ? false : undefined
  }

  private string(): string | undefined {
    const end = this.endOfPart()
    if (!(end <= this.bytes.length)) return undefined
    const start = this.at
    this.at = end
    return this.shortAscii(start, end) ?? utf8.decode(this.bytes.subarray(start, end))
  }

  private shortAscii(start: number, end: number): string | undefined {
    if (end - start > maxLoopBytes) return undefined
    const bytes = this.bytes
    for (let at = start; at < end; at++) if (bytes[at]! > 0x7f) return undefined
    let text = ""
    let at = start
    // Each `+=` copies the text so far.
    for (; at + 3 <= end; at += 3) text += String.fromCharCode(bytes[at]!, bytes[at + 1]!, bytes[at + 2]!)
    for (; at < end; at++) text += String.fromCharCode(bytes[at]!)
    return text
  }

  private decimal(): number {
    const mantissa = this.integer()
    const scale = this.uvarint()
    return scale > 0 && scale < powers.length ? mantissa / powers[scale]! : Number.NaN
  }

  private integer(): number {
    const n = this.uvarint()
    return n % 2 === 0 ? n / 2 : -((n - 1) / 2)
  }

  /** Takes up to seven bytes, which is always exact. */
  private uvarint(): number {
    let n = 0
    for (let scale = 1; scale < 2 ** 49 && this.at < this.bytes.length; scale *= 0x80) {
      const byte = this.bytes[this.at++]!
      n += (byte & 0x7f) * scale
      if (byte < 0x80) return n
    }
    return Number.NaN
  }
}
