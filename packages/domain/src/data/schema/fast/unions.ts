/**
 * The fast codec for unions. `NodeCodec.ts` defines its terms.
 *
 * Effect tries the members in order, and takes the first that accepts a value. This codec tries none: it picks the only
 * member that could accept the value. It does that by the value's type, and among structs by a *tag*: a required field
 * with a single literal. It declines a union in which type and tags don't determine the member.
 */
import * as BigDecimal from "effect/BigDecimal"
import * as DateTime from "effect/DateTime"
import { hash32 } from "effect/encoding/Fnv1a"
import * as Option from "effect/Option"
import * as SchemaAST from "effect/SchemaAST"
import { linkOf } from "../../../core/values/Shape.ts"
import { declaredLayoutOf } from "./declarations.ts"
import { decline } from "./decline.ts"
import { type Layout, makeCodec, type NodeCodec, type CodecOf, type Position, readUpTo } from "./NodeCodec.ts"
import { literalsCodec } from "./primitives.ts"
import { tagsOf } from "./structs.ts"

type AST = SchemaAST.AST
type Tags = ReadonlyMap<PropertyKey, SchemaAST.LiteralValue>

/** The *selector* of each layout: the byte that is stored before a member without tags. */
const selectors: Readonly<Record<Layout, number | undefined>> = {
  boolean: 1,
  null: 2,
  undefined: 3,
  number: 4,
  int: 4,
  string: 5,
  bytes: 6,
  bigint: 7,
  date: 8,
  struct: 9,
  array: 11,
  option: 12,
  decimal: 15,
  union: undefined,
  delegated: undefined
}

/** The selectors of the declared types. Their values are objects, so a struct might accept them, too. */
const declaredSelectors = [selectors.bytes, selectors.date, selectors.option, selectors.decimal]

/** The byte before a struct with tags. A hash of the tags follows. */
const taggedSelector = 10

const selectorOf = (value: unknown): number | undefined => {
  if (typeof value === "string") return selectors.string
  if (typeof value !== "object") return selectors[typeof value as Layout]
  if (value === null) return selectors.null
  if (Array.isArray(value)) return selectors.array
  if (value instanceof Date || DateTime.isDateTime(value)) return selectors.date
  if (value instanceof Uint8Array) return selectors.bytes
  if (BigDecimal.isBigDecimal(value)) return selectors.decimal
  return Option.isOption(value) ? selectors.option : selectors.struct
}

interface Member {
  readonly codec: NodeCodec
  /**
   * What `selectorOf` returns for the member's cached forms, and for the values that the application passes in. The two
   * differ if the member has a transformation.
   */
  readonly selector: number
  readonly inputSelector: number
  readonly tags: Tags
  readonly tagsHash: number
}

export const unionCodec = (ast: SchemaAST.Union | SchemaAST.Enum, position: Position, codecOf: CodecOf): NodeCodec => {
  const nodes = [...new Set(nodesOf(ast))]
  if (nodes.some(hasUnusualTag)) decline()
  const literals = Map.groupBy(
    nodes.filter(isBareLiteral).map(({ literal }) => literal),
    (literal) => typeof literal
  )
  const others = nodes.filter((node) => !isBareLiteral(node))
  const members = Array.from(literals.values(), (same) => memberOf(literalsCodec(same)))
  // A single member without tags has no selector.
  if (members.length === 1 && others.length === 0) return members[0]!.codec
  if (members.length === 0 && others.length === 1 && tagsOf(others[0]!).size === 0 && !isTaggedTuple(others[0]!))
    return codecOf(others[0]!, position)
  for (const node of others) members.push(memberOf(codecOf(node, "member"), node))
  const [memberForInput, memberForCached] = [chooserOf(members, "inputSelector"), chooserOf(members, "selector")]
  const bySelector = new Map(members.filter(({ tags }) => tags.size === 0).map((each) => [each.selector, each]))
  const byHash = new Map(members.filter(({ tags }) => tags.size > 0).map((each) => [each.tagsHash, each]))
  const handOut = (cached: unknown) => {
    const own = memberForCached(cached).codec.handOut
    return own === undefined ? cached : own(cached)
  }
  return makeCodec("union", {
    copy: (input) => memberForInput(input).codec.copy(input),
    write: (writer, cached) => {
      const { codec, selector, tags, tagsHash } = memberForCached(cached)
      writer.byte(tags.size === 0 ? selector : taggedSelector)
      if (tags.size > 0) writer.int32(tagsHash)
      codec.write(writer, cached)
    },
    read: (reader, end) => {
      const selector = reader.byte()
      const member = selector === taggedSelector ? byHash.get(reader.int32()) : bySelector.get(selector)
      return readUpTo(reader, end, (member ?? decline()).codec)
    },
    handOut: members.every(({ codec }) => codec.handOut === undefined) ? undefined : handOut
  })
}

const isBare = (ast: AST): boolean => ast.checks === undefined && ast.encoding === undefined

const isBareLiteral = (ast: AST): ast is SchemaAST.Literal => ast._tag === "Literal" && isBare(ast)

/** A literal in a tuple is a tag, too. Such a member is left to `SchemaBinary`. */
export const isTaggedTuple = (ast: AST): boolean => {
  const encoded = SchemaAST.toEncoded(ast)
  return encoded._tag === "Arrays" && encoded.elements.some(SchemaAST.isLiteral)
}

/** Whether a struct has a tag that `tagsOf` misses: a symbol, or a declared type that is stored as a literal. */
const hasUnusualTag = (ast: AST): boolean => {
  const encoded = SchemaAST.toEncoded(ast)
  const fields = encoded._tag === "Objects" ? encoded.propertySignatures : []
  return fields.some(({ type }) => type._tag !== "Literal" && isStoredAsConstant(type))
}

const isStoredAsConstant = (encoded: AST): boolean => {
  const link = encoded._tag === "Declaration" ? linkOf(encoded) : undefined
  if (link !== undefined) return isStoredAsConstant(SchemaAST.toEncoded(link.to))
  return encoded._tag === "Literal" || encoded._tag === "UniqueSymbol"
}

/** Returns the members of a union, including those of nested unions. `SchemaBinary` flattens them in the same way. */
const nodesOf = (ast: SchemaAST.Union | SchemaAST.Enum): ReadonlyArray<AST> => {
  if (ast._tag === "Enum") return ast.enums.map(([, value]) => new SchemaAST.Literal(value))
  if (ast.encodingChecks !== undefined || ast.options?.mode === "oneOf") return decline()
  return ast.types.flatMap((type) => {
    const encodedTag = SchemaAST.toEncoded(type)._tag
    if (encodedTag !== "Union" && encodedTag !== "Enum") return [type]
    return isBare(type) ? nodesOf(type as typeof ast) : decline()
  })
}

const memberOf = (codec: NodeCodec, ast?: AST): Member => {
  if (ast !== undefined && isTaggedTuple(ast)) decline()
  const selector = selectors[codec.layout] ?? decline()
  const inputSelector = ast?._tag === "Declaration" ? selectors[declaredLayoutOf(ast)]! : selector
  if ((selector === selectors.struct) !== (inputSelector === selectors.struct)) decline()
  const tags: Tags = ast === undefined ? new Map() : tagsOf(ast)
  return { codec, selector, inputSelector, tags, tagsHash: hashOf(tags) }
}

/** Returns a function that finds the only member that may accept a value. */
const chooserOf = (members: ReadonlyArray<Member>, by: "selector" | "inputSelector"): ((value: any) => Member) => {
  const structs = members.filter((member) => member[by] === selectors.struct)
  const bySelector: Array<Member | undefined> = []
  for (const member of members) {
    const selector = member[by]
    if (selector !== selectors.struct && bySelector[selector] !== undefined) decline()
    if (structs.length > 0 && declaredSelectors.includes(selector)) decline()
    bySelector[selector] = member
  }
  if (structs.length < 2) return (value) => bySelector[selectorOf(value) ?? decline()] ?? decline()
  const byTag = (name: PropertyKey) => new Map<unknown, Member>(structs.map((each) => [each.tags.get(name), each]))
  const isDistinct = (name: PropertyKey) => byTag(name).size === structs.length && !byTag(name).has(undefined)
  const name = [...structs[0]!.tags.keys()].find(isDistinct) ?? decline()
  const tagged = byTag(name)
  return (value) => {
    const selector = selectorOf(value) ?? decline()
    return (selector === selectors.struct ? tagged.get(value[name]) : bySelector[selector]) ?? decline()
  }
}

const literalTypes = ["string", "number", "boolean", "bigint"]

/** Hashes the name, the type and the text of each tag, in the order of the names' bytes. */
const hashOf = (tags: Tags): number => {
  const utf8 = new TextEncoder()
  const sized = (text: string) => {
    const bytes = utf8.encode(text)
    return [0, 8, 16, 24].map((shift) => (bytes.length >> shift) & 0xff).concat(...bytes)
  }
  const names = Array.from(tags.keys(), String)
  // Only with surrogates does the order of UTF-16 differ from that of UTF-8.
  if (names.some((name) => /[^\0-\ud7ff]/.test(name))) decline()
  const bytes = names.toSorted().flatMap((name) => {
    const literal = tags.get(name)
    return [1, ...sized(name), 1 + literalTypes.indexOf(typeof literal), ...sized(String(literal))]
  })
  return hash32(Uint8Array.from(bytes)) | 0
}
