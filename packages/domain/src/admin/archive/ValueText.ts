/**
 * Converts the stored values of one schema to JSON and back, without the application that wrote them.
 *
 * A value is written as JSON only if importing that JSON gives the same bytes. Any other value is written as its bytes.
 * So an export loses nothing, also if the Schema has a type that only its application knows, or the value is from before
 * `maxValueDepth`.
 */
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import type { Key } from "../../core/keys/Key.ts"
import { areSameBytes, Value } from "../../core/values/Value.ts"
import { headerBytes, withSchemaNumber } from "../../core/values/ValueCodec.ts"
import { hasMetadata, withoutMetadata } from "../../core/values/ValueMetadata.ts"
import { codecOf } from "../../data/collections/base/Collection.ts"
import { DocNode } from "../../data/collections/doc/DocNode.ts"
import * as FastParser from "../../data/schema/fast/FastParser.ts"
import { typeTagKey } from "../../data/schema/json/forms.ts"
import * as JsonCodec from "../../data/schema/json/JsonCodec.ts"
import { depthTestOf, findExcess, maxJsonDepth, tooDeep } from "../../data/schema/codec/valueLimits.ts"
import type { Codec } from "../../data/schema/codec/Codec.ts"
import { restoreSchema } from "../../data/schema/newer/restoreSchema.ts"
import type { Description } from "../../data/schema/registry/SchemaCells.ts"
import { checkDates, hasDates } from "./misreadings.ts"

/** The keys that lead to a leaf of a `DDoc`. Empty for all other kinds. */
export type Path = ReadonlyArray<string>

/** Returns the codec of the cell at a path, or `undefined` if the Schema has no such part. */
export type CodecAt = (path: Path) => CellSchema | undefined

interface CellSchema {
  readonly schema: Schema.Constraint
  readonly codec: Codec<unknown>
}

/** Divides a Schema into cells, as the kind of its collection does. */
export const codecsOf = (kind: string, schema: Schema.Constraint): CodecAt => {
  if (kind === "DDoc") {
    const root = new DocNode(schema.ast)
    return (path) => {
      const node = path.reduce<DocNode | undefined>((above, key) => above?.child(key), root)
      return node?.codec !== undefined || node?.isOptional === true ? node.cell : undefined
    }
  }
  const whole = { schema, codec: codecOf(schema) }
  return () => whole
}

/** A value as its bytes, with schema number 0. */
const StoredBytes = Schema.Struct({
  [typeTagKey]: Schema.Literal("stored"),
  value: Schema.Uint8ArrayFromBase64.check(
    Schema.makeFilter((bytes) => bytes.length >= headerBytes && !hasMetadata(bytes), { expected: "a stored value" })
  )
})

const encodeBytes = Schema.encodeSync(StoredBytes)
const decodeBytes = Schema.decodeUnknownSync(StoredBytes)

const contentOf = ({ bytes }: Value): Uint8Array =>
  withSchemaNumber(hasMetadata(bytes) ? withoutMetadata(bytes) : bytes, 0)

/** The form in which every value can be exported. */
export const asBytes = (stored: Value): Schema.Json => encodeBytes({ [typeTagKey]: "stored", value: contentOf(stored) })

/** Whether a value was exported as its bytes. */
export const isBytes = (json: unknown): boolean => (json as Schema.JsonObject | null)?.[typeTagKey] === "stored"

interface Converter {
  readonly toJson: (value: unknown) => Schema.Json
  readonly fromJson: (json: unknown) => unknown
  readonly hasDates: boolean
}

export class ValueText {
  /** Whether the Schema that was restored from the store has all checks of the application's own Schema. */
  readonly isExact: boolean
  /** Whether the Schema allows values beyond `maxValueDepth`. */
  readonly mayBeTooDeep: boolean
  private readonly codecAt: CodecAt
  private readonly converters = new Map<CellSchema, Converter>()

  constructor({ kind, value }: Description) {
    const restored = Option.liftThrowable(() => {
      const { isExact, schema } = restoreSchema(value!)
      return { isExact, mayBeTooDeep: depthTestOf(schema.ast) !== undefined, codecAt: codecsOf(kind, schema) }
    })()
    this.isExact = Option.exists(restored, ({ isExact }) => isExact)
    this.mayBeTooDeep = Option.exists(restored, ({ mayBeTooDeep }) => mayBeTooDeep)
    this.codecAt = Option.isSome(restored) ? restored.value.codecAt : () => undefined
  }

  private converterOf(cell: CellSchema): Converter {
    const known = this.converters.get(cell)
    if (known !== undefined) return known
    // A restored Schema needs no services.
    const json = JsonCodec.of(cell.schema as Schema.Codec<unknown, unknown>)
    const converter = {
      toJson: FastParser.encodeSync(json),
      fromJson: FastParser.decodeSync(json, { onExcessProperty: "error" }),
      hasDates: hasDates(cell.schema.ast)
    }
    this.converters.set(cell, converter)
    return converter
  }

  /** Returns the JSON of a value, without its metadata. */
  toJson(stored: Value, path: Path, key: Key): Schema.Json {
    const bytes = contentOf(stored)
    const cell = this.codecAt(path)
    const readable =
      cell &&
      Result.try(() => {
        const { fromJson, toJson } = this.converterOf(cell)
        const value = cell.codec.decode(new Value(bytes), key)
        cell.codec.checkDepth(value, key)
        const json = toJson(value)
        const again = isBytes(json) ? undefined : cell.codec.encode(fromJson(json), 0, key).bytes
        return again !== undefined && areSameBytes(again, bytes) ? json : undefined
      })
    const json = readable && Result.getOrUndefined(readable)
    return json === undefined ? asBytes(stored) : json
  }

  /**
   * Returns the bytes of a value, with schema number 0. Throws an error that says why the JSON does not match the
   * schema, or `StoreError` (`LimitExceeded`) if the value is too deep.
   */
  fromJson(json: unknown, path: Path, key: Key, limitsDepth: boolean): Uint8Array {
    if (isBytes(json)) return decodeBytes(json).value
    const cell = this.codecAt(path)
    if (cell === undefined) throw new TypeError("its Schema has no such part, or only its application can encode it")
    const checksDepth = limitsDepth && this.mayBeTooDeep
    if (checksDepth && findExcess(Schema.Json.ast, json, maxJsonDepth, Infinity) !== undefined) throw tooDeep("A value")
    const converter = this.converterOf(cell)
    const value = converter.fromJson(json)
    if (checksDepth) cell.codec.checkDepth(value, key)
    if (converter.hasDates) checkDates(json, converter.toJson(value))
    return cell.codec.encode(value, 0, key).bytes
  }
}
