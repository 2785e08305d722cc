/**
 * Makes keys sort by their value. A store sorts the encoded parts, and a Schema's own encoding may have another order:
 * as text, 100 comes before 9. So a part whose type has a known order is stored in a form with that order, whatever its
 * Schema encodes it to.
 *
 * `Key.ts` calls `sortable` to rewrite the Schema of a key in that way. `unorderedParts` finds the parts whose order is
 * not known, so that a range which relies on it can be refused.
 */
import * as BigDecimal from "effect/BigDecimal"
import * as Effect from "effect/Effect"
import { memoize } from "effect/Function"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import * as SchemaGetter from "effect/SchemaGetter"
import * as SchemaParser from "effect/SchemaParser"
import * as SchemaTransformation from "effect/SchemaTransformation"
import { changed, copy, mapOrSame } from "../astCopies.ts"
import { isStamp, isString, membersOf, schemaOf, typeIdOf } from "./keyParts.ts"

type AST = SchemaAST.AST

const complement = (digits: string): string => digits.replace(/\d/g, (digit) => String(9 - Number(digit)))

/**
 * A decimal as its sign, its exponent and its digits. For a negative decimal, the exponent is negated and each digit is
 * complemented. Its digits then end with a character above all digits, so that -1.2 sorts after -1.25.
 */
const Decimal = Schema.Tuple([Schema.Int, Schema.Int, Schema.String.check(Schema.isPattern(/^\d+~?$/))]).pipe(
  Schema.decodeTo(
    Schema.BigDecimal,
    SchemaTransformation.transform({
      decode: ([sign, exponent, text]) => {
        const digits = sign < 0 ? complement(text.slice(0, -1)) : text
        return BigDecimal.make(BigInt(sign) * BigInt(digits), digits.length - (sign === 0 ? 1 : sign * exponent))
      },
      encode: (decimal): readonly [number, number, string] => {
        const { scale, value } = BigDecimal.normalize(decimal)
        const digits = String(value).replace("-", "")
        if (value === 0n) return [0, 0, digits]
        return value > 0n ? [1, digits.length - scale, digits] : [-1, scale - digits.length, `${complement(digits)}~`]
      }
    })
  )
)

/** The encodings that keep the order of a declared type. The first one is the default. */
const orderedEncodings: Readonly<Record<string, ReadonlyArray<Schema.Constraint>>> = {
  "effect/schema/Date": [Schema.DateFromMillis],
  "effect/schema/DateTimeUtc": [Schema.DateTimeUtcFromMillis],
  "effect/schema/Duration": [Schema.DurationFromMillis, Schema.DurationFromNanos],
  "effect/schema/BigDecimal": [Decimal]
}

/** Whether the values of a Schema have a known order. Its transformations don't count. */
export const hasOrder = (ast: AST): boolean => {
  switch (ast._tag) {
    case "Declaration":
      return typeIdOf(ast) in orderedEncodings || typeIdOf(ast) === "effect/schema/Uint8Array" || isStamp(ast)
    case "Union":
      return ast.types.every(hasOrder)
    case "Arrays":
      return [...ast.elements, ...ast.rest].every(hasOrder)
    default:
      return ["Null", "Boolean", "Number", "BigInt", "String", "TemplateLiteral", "Literal", "Enum"].includes(ast._tag)
  }
}

/**
 * Returns a transformation that encodes a key with the Schema's own encoding, and decodes it again. That encoding is
 * not what is stored, but it may normalize the key, for example to lower case, and that must still happen.
 */
const normalizing = (ast: AST) => {
  const [encode, decode] = [SchemaParser.encodeEffect(schemaOf(ast)), SchemaParser.decodeEffect(schemaOf(ast))]
  return SchemaTransformation.makeTransformation({
    decode: SchemaGetter.passthrough(),
    encode: SchemaGetter.transformEffect((key: unknown) => Effect.flatMapEager(encode(key), decode))
  })
}

const rewrite = (ast: AST): AST => {
  const links = orderedEncodings[typeIdOf(ast)]?.map((form) => form.ast.encoding![0])
  if (ast.encoding !== undefined) {
    const last = ast.encoding.at(-1)!
    const isKnown = links?.some(({ transformation }) => transformation === last.transformation) === true
    if (isKnown && ast.encoding.length === 1 && last.to.encoding === undefined) return ast
    if (!hasOrder(ast))
      return copy(ast, { encoding: [...ast.encoding.slice(0, -1), changed(last, { to: rewrite(last.to) })] })
    const type = SchemaAST.toType(ast)
    return copy(type, { encoding: [new SchemaAST.Link(rewrite(type), normalizing(ast))] })
  }
  switch (ast._tag) {
    case "Declaration":
      // An optional element of a tuple must be optional on both sides.
      return links
        ? copy(ast, { encoding: [copy(links[0]!, { to: copy(links[0]!.to, { context: ast.context }) })] })
        : ast
    case "Union":
      return changed(ast, { types: mapOrSame(ast.types, rewrite) })
    case "Arrays":
      return changed(ast, { elements: mapOrSame(ast.elements, rewrite), rest: mapOrSame(ast.rest, rewrite) })
    case "Suspend":
      return new SchemaAST.Suspend(() => rewriteOnce(ast.thunk()), ast.annotations, ast.checks, undefined, ast.context)
    default:
      return ast
  }
}

/** `rewrite` with a cache. A recursive Schema must come back to the same node, or its shape would have no end. */
const rewriteOnce: (ast: AST) => AST = memoize(rewrite)

/** Returns a Schema of the same keys, whose encoded form is what the store gets. */
export const sortable = ({ ast }: Pick<Schema.Constraint, "ast">): Schema.Codec<unknown, unknown> =>
  schemaOf(rewriteOnce(ast))

/**
 * Whether a part is stored as text although it is of another type, such as a version or an IP address. The order of the
 * text is rarely that of the values. If such a type encodes to numbers or tuples instead, their order is assumed to be
 * the right one.
 */
const isUnordered = (ast: AST, seen = new Set<AST>()): boolean => {
  if (seen.has(ast) || hasOrder(ast)) return false
  seen.add(ast)
  if (ast.encoding === undefined) {
    const parts = ast._tag === "Arrays" ? [...ast.elements, ...ast.rest] : membersOf(ast)
    return parts.some((part) => isUnordered(part, seen))
  }
  const { to } = ast.encoding.at(-1)!
  return isUnordered(to, seen) || (typeIdOf(ast) !== "effect/schema/Option" && membersOf(to).some(isString))
}

/** Returns the members of a union in the form that decides their order. */
const sortedMembersOf = (ast: AST): ReadonlyArray<AST> =>
  membersOf(ast).flatMap((member) => {
    if (member.encoding === undefined) return [member]
    return sortedMembersOf(hasOrder(member) ? SchemaAST.toType(member) : member.encoding.at(-1)!.to)
  })

const numericTypeOf = (ast: AST): string | undefined => {
  const literal = ast._tag === "Literal" ? typeof ast.literal : undefined
  if (ast._tag === "Enum") return ast.enums.some(([, value]) => typeof value === "number") ? "number" : undefined
  if (ast._tag === "Number" || literal === "number") return "number"
  if (ast._tag === "BigInt" || literal === "bigint") return "bigint"
  return typeIdOf(ast) === "effect/schema/BigDecimal" ? "decimal" : undefined
}

/**
 * Finds the parts in which a key of `first` and a key of `second` can have different numeric types. The store sorts by
 * type first, so 5 comes before 1n. Returns how many leading parts a prefix must specify to rule that out: 0 if it
 * can't happen, and `Infinity` if no prefix is enough.
 *
 * `outer` has the pairs of tuples that enclose these two Schemas. It stops the recursion for a recursive Schema.
 */
const mixedParts = (first: AST, second: AST, outer: ReadonlyArray<readonly [AST, AST]> = []): number => {
  const between = (a: AST, b: AST): number => {
    if (a._tag !== "Arrays" || b._tag !== "Arrays") {
      const types = [numericTypeOf(a), numericTypeOf(b)]
      return types.includes(undefined) || types[0] === types[1] ? 0 : Infinity
    }
    if (outer.some((pair) => pair[0] === a && pair[1] === b)) return 0
    const length = Math.max(a.elements.length, b.elements.length)
    let parts = 0
    for (let i = 0; i <= length; i++) {
      const [p, q] = [a, b].map(({ elements, rest }) => elements[i] ?? Schema.Union(rest.map(schemaOf)).ast) as [
        AST,
        AST
      ]
      if (mixedParts(p, q, [...outer, [a, b]]) > 0) parts = i < length ? i + 1 : Infinity
      // If the two tuples have different literals here, these decide their order, and later parts don't matter.
      if (p._tag === "Literal" && q._tag === "Literal" && p.literal !== q.literal) break
    }
    return parts
  }
  const others = sortedMembersOf(second)
  return sortedMembersOf(first).reduce((most, a) => others.reduce((n, b) => Math.max(n, between(a, b)), most), 0)
}

/**
 * Returns how many leading parts a prefix must specify, so that the keys with that prefix sort by value. Usually 0.
 * `Infinity` if no prefix is enough.
 */
export const unorderedParts = (ast: AST): number =>
  Math.max(
    mixedParts(ast, ast),
    ...membersOf(ast).map((member) => {
      if (!isUnordered(member)) return 0
      if (member._tag !== "Arrays" || member.encoding !== undefined) return Infinity
      const lacksOrder = (part: AST) => isUnordered(part)
      return member.rest.some(lacksOrder) ? Infinity : member.elements.findLastIndex(lacksOrder) + 1
    })
  )
