/**
 * Delegates one field of a struct to `SchemaBinary`, if the fast codec does not know its format. That covers records,
 * `Unknown`, and declared types such as `URL` or `HashMap`. `NodeCodec.ts` defines its terms.
 *
 * Except in a row, the bytes of a field don't depend on the other fields. So `SchemaBinary` converts a struct that has
 * only this field. It writes a frame with a size, the envelope byte, and the field with its id. That frame is the
 * cached form, and is decoded for each reader.
 */
import * as SchemaBinary from "effect/encoding/SchemaBinary"
import { identity } from "effect/Function"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import * as Shape from "../../../core/values/Shape.ts"
import { hasReplacementCharacter } from "../../../core/values/WellFormed.ts"
import { ordererOf } from "../codec/fieldOrder.ts"
import { strictSchemaOf } from "../codec/strictRecords.ts"
import { withVisibleTags } from "../codec/visibleTags.ts"
import { decline } from "./decline.ts"
import { absent, envelopeByte, fieldOf, makeCodec, type NodeCodec, type Struct } from "./NodeCodec.ts"
import { PayloadKind } from "./numbers.ts"
import { Reader } from "./Reader.ts"
import { isTransformed, parsersOf } from "./transformations.ts"
import { varintOf } from "./Writer.ts"

/** Unlike other codecs, this one also writes and reads the id of the field. */
export const delegatedCodec = (name: string, type: SchemaAST.AST): NodeCodec => {
  // `SchemaBinary` ignores the `fieldId` of some declared types, so the struct would put such a field in the wrong place.
  const encoded = SchemaAST.toEncoded(type)
  const link = encoded._tag === "Declaration" ? Shape.linkOf(encoded) : undefined
  if (link !== undefined && encoded.context?.annotations?.[Shape.fieldIdKey] !== undefined) decline()
  const struct = Schema.Struct({ [name]: strictSchemaOf(type) })
  const binary = SchemaBinary.toCodec(struct)
  const { decode, encode } = parsersOf(withVisibleTags(binary))
  const order = isTransformed(type) ? identity : ordererOf(type)
  const emptyFrame = Uint8Array.of(1, envelopeByte)
  return makeCodec("delegated", {
    // Only a transformation can give an absent field a value.
    handlesAbsence: isTransformed(type),
    copy: (input) => {
      const frame = encode(input === absent ? {} : { [name]: input }) as Uint8Array
      // U+FFFD may have replaced a lone surrogate, which `Codec` refuses.
      if (hasReplacementCharacter(frame)) decline()
      // The frame is a view of a larger buffer, which a cached value must not keep alive.
      return frame.length === emptyFrame.length ? absent : frame.slice()
    },
    write: (writer, frame: Uint8Array) => {
      const fieldBytes = new Reader(frame, 0).varint() - 1
      writer.copy(frame, frame.length - fieldBytes)
    },
    read: (reader) => {
      const start = reader.at
      skipPayload(reader, reader.varint() % 8)
      return frameOf(reader.viewFrom(start))
    },
    handOut: (cached) => order(fieldOf(decode(cached === absent ? emptyFrame : cached) as Struct, name))
  })
}

const frameOf = (field: Uint8Array): Uint8Array => {
  const head = [...varintOf(1 + field.length), envelopeByte]
  const frame = new Uint8Array(head.length + field.length)
  frame.set(head)
  frame.set(field, head.length)
  return frame
}

/** The kinds that are not listed have no bytes. */
const skipPayload = (reader: Reader, kind: number): void => {
  switch (kind) {
    case PayloadKind.sized:
      reader.at = reader.endOf(reader.varint())
      break
    case PayloadKind.varint:
      reader.varint()
      break
    case PayloadKind.decimal:
      reader.varint()
      reader.divisor()
      break
    case PayloadKind.float64:
      reader.float64()
      break
    case PayloadKind.int32:
      reader.int32()
  }
}
