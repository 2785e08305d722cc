/**
 * Tests whether a Schema with transformations sees all of a value that a newer release has written.
 *
 * The test decodes the value, encodes it again, and compares the bytes. But a transformation need not round-trip
 * exactly: it may encrypt with a random IV, or normalize. So each one is *replayed*. Its decoding is recorded, and
 * encoding the recorded output returns the recorded input. If a field was dropped in between, even inside encrypted
 * JSON text, the value matches no recording, and the bytes differ.
 *
 * A transformation whose decoded side the newer release has changed may itself drop the new part. It is not replayed,
 * and so it has to be deterministic.
 */
import * as Effect from "effect/Effect"
import type * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import type * as SchemaAST from "effect/SchemaAST"
import * as SchemaGetter from "effect/SchemaGetter"
import * as SchemaParser from "effect/SchemaParser"
import * as SchemaTransformation from "effect/SchemaTransformation"
import { isSameValue, looksSame } from "../../../backend/content.ts"
import * as Shape from "../../../core/values/Shape.ts"
import { areSameBytes } from "../../../core/values/Value.ts"
import { schemaNumberOf } from "../../../core/values/ValueCodec.ts"
import { changed, copy, rewriteAll } from "../astCopies.ts"
import { Codec, type Format, formatOf } from "../codec/Codec.ts"

/**
 * How much of a value this process sees. `undecidable`: the bytes differ, but the cause may be a nondeterministic
 * transformation that is not replayed.
 */
export type Visibility = "whole" | "part" | "undecidable"

type Transformation = SchemaTransformation.Transformation<unknown, unknown, unknown, unknown>

interface Step {
  readonly encoded: Option.Option<unknown>
  readonly decoded: Option.Option<unknown>
}

/** What the transformations have done with one value. */
class Recording {
  isDeterministic = true
  private readonly steps = new Map<Transformation, Array<Step>>()

  add(transformation: Transformation, step: Step): void {
    if (!this.steps.has(transformation)) this.steps.set(transformation, [])
    this.steps.get(transformation)!.push(step)
  }

  /** Each step is used once and in order, because two fields may have the same plaintext. */
  take(transformation: Transformation, decoded: Option.Option<unknown>): Step | undefined {
    const steps = this.steps.get(transformation) ?? []
    const index = steps.findIndex((step) => isSameValue(step.decoded, decoded, "asStored"))
    return index < 0 ? undefined : steps.splice(index, 1)[0]
  }
}

/**
 * Carries the recording in the parse options, which Effect passes to each transformation. As a service, the recording
 * would make a synchronous Schema need a fiber.
 */
interface Options extends SchemaAST.ParseOptions {
  readonly recording?: Recording
}

const replaying = (original: Transformation): Transformation =>
  new SchemaTransformation.Transformation(
    SchemaGetter.transformOptionalEffect((encoded, options: Options) =>
      Effect.mapEager(SchemaGetter.run(original.decode, encoded, options), (decoded) => {
        options.recording?.add(original, { encoded, decoded })
        return decoded
      })
    ),
    SchemaGetter.transformOptionalEffect((decoded, options: Options) => {
      const step = options.recording?.take(original, decoded)
      return step === undefined ? SchemaGetter.run(original.encode, decoded, options) : Effect.succeed(step.encoded)
    })
  )

/** Wraps a transformation that is not replayed. It encodes twice, to detect nondeterminism. */
const encodingTwice = (original: Transformation): Transformation =>
  new SchemaTransformation.Transformation(
    original.decode,
    SchemaGetter.transformOptionalEffect((decoded, options: Options) => {
      const encode = () => SchemaGetter.run(original.encode, decoded, options)
      return Effect.flatMapEager(encode(), (first) =>
        Effect.mapEager(encode(), (second) => {
          if (options.recording && !looksSame(first, second, "exact")) options.recording.isDeterministic = false
          return first
        })
      )
    })
  )

type Located = readonly [path: string, coded: Shape.ShapeOf<"coded">]

/** Lists the transformations in a shape. The members of a union and the elements of an array share a path. */
const transformationsIn = (shape: Shape.Shape, path = ""): ReadonlyArray<Located> => {
  const inAll = (parts: ReadonlyArray<Shape.Shape>) => parts.flatMap((part) => transformationsIn(part, path))
  switch (shape.t) {
    case "coded": {
      const { encoded, type } = shape
      // A class has the bytes of its struct, and a release may turn one into the other.
      if (encoded.t === "struct" && Shape.isClassShape(shape)) return transformationsIn(encoded, path)
      return [[path, shape], ...transformationsIn(type, `${path}<`), ...transformationsIn(encoded, `${path}>`)]
    }
    case "struct":
      return [
        ...Object.entries(shape.fields).flatMap(([name, field]) => transformationsIn(field.shape, `${path}.${name}`)),
        ...inAll(shape.index.flat())
      ]
    case "array":
      return inAll([...shape.elements.map((element) => element.shape), ...shape.rest])
    case "union":
    case "declared":
      return inAll(shape.of)
    default:
      return []
  }
}

/** Returns the transformations of a Schema that may decode to something else in a newer shape. */
const changedTransformations = (schema: Schema.Constraint, newer: Shape.Shape): ReadonlySet<unknown> => {
  const { links, shape } = Shape.withLinks(schema)
  const [own, newerOnes] = [transformationsIn(shape), transformationsIn(newer)]
  const typesAt = (all: ReadonlyArray<Located>, path: string) =>
    [...new Set(all.flatMap(([at, { type }]) => (at === path ? [JSON.stringify(type)] : [])))].sort().join()
  const isChanged = ([path]: Located) => {
    const types = typesAt(newerOnes, path)
    // A recursive type changes with the ancestor to which it refers.
    return types !== typesAt(own, path) || types.includes('"t":"ref"')
  }
  return new Set(own.filter(isChanged).map(([, coded]) => links.get(coded)!.transformation))
}

/** Returns a format that decodes the bytes of a value to the result of the test. */
const testOf = ({ fromBytes, schema, toBytes }: Format): Format => {
  const decode = SchemaParser.decodeUnknownEffect(schema)
  const encode = SchemaParser.encodeUnknownEffect(schema)
  const test = ({ bytes, encoded }: { readonly bytes: Uint8Array; readonly encoded: unknown }) => {
    const recording = new Recording()
    const options: Options = { recording }
    const compare = (again: unknown): Visibility => {
      if (areSameBytes(toBytes(again, schemaNumberOf(bytes)), bytes)) return "whole"
      return recording.isDeterministic ? "part" : "undecidable"
    }
    return Effect.flatMapEager(decode(encoded, options), (decoded) =>
      Effect.mapEager(encode(decoded, options), compare)
    )
  }
  const getters = { decode: SchemaGetter.transformEffect(test), encode: SchemaGetter.forbiddenEncoding }
  return {
    schema: Schema.Any.pipe(Schema.decodeTo(Schema.Any, getters)),
    fromBytes: (bytes) => ({ bytes, encoded: fromBytes(bytes) }),
    toBytes
  }
}

const codecs = new WeakMap<Shape.Shape, WeakMap<Codec<any>, Codec<Visibility>>>()

/**
 * Returns the test as a codec, so that it can wait and use services as any other codec does. `whole` is the Schema of
 * the collection, and `newer` its shape in the newer release. `codec` encodes `whole`, or the part of it that is stored
 * in one cell.
 */
export const replayCodec = (codec: Codec<any>, whole: Schema.Constraint, newer: Shape.Shape): Codec<Visibility> => {
  const known = codecs.get(newer) ?? new WeakMap<Codec<any>, Codec<Visibility>>()
  if (known.has(codec)) return known.get(codec)!
  const notReplayed = changedTransformations(whole, newer)
  const wrap = (link: SchemaAST.Link) => {
    const original = link.transformation
    if (original._tag === "Middleware") return link
    return copy(link, { transformation: notReplayed.has(original) ? encodingTwice(original) : replaying(original) })
  }
  const ast = rewriteAll(codec.schema.ast, (node) => changed(node, { encoding: node.encoding?.map(wrap) }))
  const schema = Schema.make<Schema.Top>(ast)
  const test = testOf(codec.customFormat?.(schema) ?? formatOf(schema, codec.shape))
  const made = new Codec<Visibility>(test.schema, !codec.mayNeedEffect, undefined, () => test)
  codecs.set(newer, known.set(codec, made))
  return made
}
