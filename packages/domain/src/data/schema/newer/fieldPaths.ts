/**
 * Names the fields of a Schema by their paths, such as `value.address.country`, and finds these fields in a value. The
 * elements of a container share a path. A struct's `_tag` tells the members of a union apart. Other members share their
 * paths, so each of their fields also has *conditional* paths, such as `value.cents if type is "refund"`.
 */
import { memoize } from "effect/Function"
import { isObjectKeyword } from "effect/Predicate"
import * as Result from "effect/Result"
import { partsOf } from "../../../backend/content.ts"
import { murmur3 } from "../../../core/keys/murmur3.ts"
import type { Field, Shape, ShapeOf } from "../../../core/values/Shape.ts"
import { childrenOf } from "../../../core/values/ShapeLayout.ts"

/** `owner` is the path of the field's struct, and `base` that path without the struct's tag. */
type Located = readonly [field: Field, path: string, owner: string, base: string, struct: ShapeOf<"struct">]

/** Lists the fields of a shape, at any depth. */
export const pathsIn = (shape: Shape, path: string): ReadonlyArray<Located> => {
  if (shape.t !== "struct") return childrenOf(shape).flatMap((child) => pathsIn(child, path))
  const tag = shape.fields["_tag"]?.shape
  const own = tag?.t === "literal" ? `${path}(${tag.value})` : path
  return [
    ...Object.entries(shape.fields).flatMap(([name, field]): ReadonlyArray<Located> => [
      [field, `${own}.${name}`, own, path, shape],
      ...pathsIn(field.shape, `${own}.${name}`)
    ]),
    ...shape.index.flatMap(([, entry]) => pathsIn(entry, own))
  ]
}

/** Lists the parts of a shape that have its own path. */
const partsAtRoot = (shape: Shape): ReadonlyArray<Shape> => [
  shape,
  ...(shape.t === "struct" ? shape.index.map(([, entry]) => entry) : childrenOf(shape)).flatMap(partsAtRoot)
]

const hasFields = (shape: Shape): boolean => pathsIn(shape, "").length > 0

const literalText = (value: unknown): string => (typeof value === "string" ? JSON.stringify(value) : String(value))

const conditionOf = (name: string, literal: string): string => ` if ${name} is ${literal}`

/** Lists the conditional paths, each with that of its struct. */
const conditionalPathsIn = (all: ReadonlyArray<Located>): NeededFields =>
  [...Map.groupBy(all, ([, , owner]) => owner).values()]
    .filter((fields) => fields.some(([, , , , struct]) => struct !== fields[0]![4]))
    .flat()
    .flatMap(([, path, owner, , { fields }]) =>
      Object.entries(fields)
        .flatMap(([name, { shape }]) =>
          (shape.t === "union" ? shape.of : [shape]).flatMap((it) =>
            it.t === "literal" ? conditionOf(name, it.value) : []
          )
        )
        .map((condition) => [path + condition, owner + condition] as const)
    )

export interface FieldPaths {
  /** The path of each field, with that of its struct. */
  readonly owners: ReadonlyMap<string, string>
  readonly conditional: ReadonlyMap<string, string>
  /** The paths at which a struct may be: with and without its tag, and with each condition. */
  readonly structs: ReadonlySet<string>
  /** The paths of records, and those at which a transformation makes a text of a struct. */
  readonly records: ReadonlySet<string>
  readonly texts: ReadonlySet<string>
  readonly isRecursive: boolean
  /** Equal for Schemas with the same fields. */
  readonly digest: number
}

export const fieldPathsOf: (shape: Shape) => FieldPaths = /* @__PURE__ */ memoize((shape: Shape) => {
  const all = pathsIn(shape, "value")
  const owners = new Map(all.map(([, path, owner]) => [path, owner]))
  const conditional = new Map(conditionalPathsIn(all))
  const places = [[shape, "value"] as const, ...all.map(([field, path]) => [field.shape, path] as const)]
  const pathsWith = (test: (part: Shape) => boolean) =>
    new Set(places.flatMap(([each, path]) => (partsAtRoot(each).some(test) ? path : [])))
  return {
    owners,
    conditional,
    records: pathsWith((part) => part.t === "struct" && part.index.length > 0 && Object.keys(part.fields).length === 0),
    texts: pathsWith((part) => part.t === "coded" && hasFields(part.type) && !hasFields(part.encoded)),
    structs: new Set([...all.flatMap(([, , owner, base]) => [owner, base]), ...conditional.values()]),
    isRecursive: JSON.stringify(shape).includes('"t":"ref"'),
    digest: murmur3([...owners.keys(), ...conditional.keys()].sort().join())
  }
})

/** Stands for the value of a field inside a text that is not JSON, such as a ciphertext. */
const unseen: unique symbol = Symbol.for("@weft/unseen")

/**
 * Returns a value as plain data, without the fields that are `undefined`, and those for which `keeps` returns `false`.
 * With `isEncoded`, it also looks into the texts of structs.
 */
export const filterFields = (
  shape: Shape,
  root: unknown,
  isEncoded: boolean,
  keeps: (path: string, value: unknown, struct: object) => boolean
): unknown => {
  const { isRecursive, owners, records, structs, texts } = fieldPathsOf(shape)
  const visit = (value: unknown, path: string, above: ReadonlyArray<string>, isEntry = false): unknown => {
    const isText = typeof value === "string" || value instanceof Uint8Array
    if (isText && isEncoded && texts.has(path)) {
      const json: unknown = Result.getOrUndefined(Result.try(() => JSON.parse(String(value))))
      if (isObjectKeyword(json)) return ["JSON", visit(json, path, above)]
      for (const [field, owner] of owners) if (owner === path || owner.startsWith(`${path}(`)) keeps(field, unseen, {})
    }
    if (!isObjectKeyword(value) || isText) return value
    const [kind, parts] = partsOf(value, "asStored")
    if (kind === "Opaque") return value
    if (kind !== "Struct") return [kind, ...Array.from(parts, (part) => visit(part, path, above, isEntry))]
    // A record shares its path with its entries, and a key may have the name of one of their fields.
    if (!isEntry && records.has(path) && Object.values(value).every(isObjectKeyword))
      return Object.fromEntries(Object.entries(value).map(([key, entry]) => [key, visit(entry, path, above, true)]))
    const tag: unknown = Reflect.get(value, "_tag")
    const tagText = `(${literalText(tag)})`
    // The paths of a recursive Schema end where it refers to an ancestor, and continue at that ancestor.
    const bases = isRecursive ? [...new Set([path, ...above])] : [path]
    const base = bases.find((at) => structs.has(at + tagText) || structs.has(at)) ?? path
    const own = structs.has(base + tagText) ? base + tagText : base
    const fields = Object.entries(value).flatMap(([name, field]) => {
      // Any other name is the key of a record.
      const at = owners.has(`${own}.${name}`) ? `${own}.${name}` : own
      return field === undefined || (at !== own && !keeps(at, field, value)) ? [] : [[name, visit(field, at, bases)]]
    })
    return Object.fromEntries(fields)
  }
  return visit(root, "value", [])
}

/** The fields that a server's client must know to run some work, each with the path of its struct. */
export type NeededFields = ReadonlyArray<readonly [path: string, owner: string]>

/** Returns a field of a struct as it is needed: its path, and its conditional paths whose conditions hold. */
export const neededAs = ({ conditional, owners }: FieldPaths, path: string, struct: object): NeededFields => [
  [path, owners.get(path)!],
  ...(conditional.size === 0 ? [] : Object.entries(struct)).flatMap(([name, value]): NeededFields => {
    const each = isObjectKeyword(value) ? "" : path + conditionOf(name, literalText(value))
    return conditional.has(each) ? [[each, conditional.get(each)!]] : []
  })
]

/** Returns a field that a Schema would drop. It drops none where it has no struct, as with `Schema.Unknown`. */
export const findLacking = ({ conditional, owners, structs }: FieldPaths, needed: NeededFields): string | undefined =>
  needed.find(([path, owner]) => structs.has(owner) && !owners.has(path) && !conditional.has(path))?.[0]
