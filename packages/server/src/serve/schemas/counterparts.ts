/**
 * Decides which part of a client's shape corresponds to a part of the server's own shape. `Pairing.ts` asks this at
 * each union and each transformation. A shape describes a Schema as data, and `coded` is that of a transformation.
 *
 * For example, the client has the union `{ id } | { id, total } | { url }`, and the server `{ id, total, note }`. The
 * third member can't read these values, because they have no `url`. So `readersOf` returns the second member, which
 * shares two names with the server's, and then the first.
 */
import type { Shape, ShapeOf } from "@weft/domain/core/values/Shape"
import { childrenOf, type Layouts } from "@weft/domain/core/values/ShapeLayout"

export const isPrimitive = ({ t }: Shape): boolean => t === "leaf" || t === "literal"

/** Whether two shapes differ at most in their checks and in the primitives of their unions. */
export const haveSameFields = (a: Shape, b: Shape): boolean => fieldsText(a) === fieldsText(b)

const fieldsText = (shape: Shape): string =>
  JSON.stringify(shape, (key, part) => {
    if (key === "checks" && Array.isArray(part)) return undefined
    return part?.t === "union" ? part.of.filter((member: Shape) => !isPrimitive(member)) : part
  })

/** The names of all fields, at any depth. */
const namesIn = (shape: Shape): ReadonlyArray<string> => [
  ...(shape.t === "struct" ? Object.keys(shape.fields) : []),
  ...childrenOf(shape).flatMap(namesIn)
]

/** Shows a declared type of the application as a transformation to its JSON, as `JsonCodec` treats it. */
export const asCoded = (shape: Shape): Shape =>
  shape.t === "declared" && shape.of.length === 0 && shape.encoded !== undefined
    ? { t: "coded", type: { ...shape, encoded: undefined }, encoded: shape.encoded }
    : shape

/** Returns the members of the client's union that may read values of `own`. The first shares the most field names. */
export const readersOf = (layouts: Layouts, own: Shape, union: Shape): ReadonlyArray<Shape> => {
  const mayRead = (member: Shape) =>
    layouts.stored(member).some((read) => layouts.stored(own).some((sent) => layouts.mayAccept(read, sent)))
  const names = new Set(namesIn(own))
  const shared = (member: Shape) => new Set(namesIn(member).filter((name) => names.has(name))).size
  return layouts
    .members(union)
    .filter(mayRead)
    .sort((a, b) => shared(b) - shared(a))
    .map(asCoded)
}

/**
 * Returns the side of a transformation that shows the fields which the client lacks, so that its write can keep them.
 * `type` is the decoded side. That is the one for `fromJsonString(Struct(...))`, whose encoded side is only a string.
 */
export const sideWithFields = (own: ShapeOf<"coded">, client: ShapeOf<"coded">): "type" | "encoded" => {
  // The shape of a class, or of another declared type without parameters, has fields only on its encoded side.
  if (own.type.t === "declared" && own.type.of.length === 0) return "encoded"
  // If neither side has new fields, the decoded one is safer, because a cipher encodes a value differently each time.
  if (haveSameFields(own.type, client.type)) return haveSameFields(own.encoded, client.encoded) ? "type" : "encoded"
  // The decoded sides differ. An encoded side such as JSON text shows no fields.
  if (namesIn(own.encoded).length === 0) return "type"
  // The client may have another name for an encoded field. On the decoded side, that field would look unknown to it.
  const names = new Set(namesIn(own.type))
  return namesIn(client.type).every((name) => names.has(name)) ? "type" : "encoded"
}
