/**
 * Converts values to JSON and back without changing them. Use it wherever a value passes through JSON.
 *
 * `Schema.toCodecJson` writes bigints, bytes and dates as strings, and `undefined` as `null`. In a union, the first
 * member that matches then wins, so `"007"` comes back as `7n`. This module writes the same JSON, except where that
 * would be ambiguous. There it adds a type tag that names the member: `{"$weft":"bigint","value":"7"}`.
 *
 * It does so by rewriting the Schema. Effect still validates and converts values, and formats the errors.
 */
import { memoize } from "effect/Function"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import * as SchemaTransformation from "effect/SchemaTransformation"
import * as Secrets from "../../../core/values/Secrets.ts"
import { changed, copy, mapOrSame, rewriteAll } from "../astCopies.ts"
import { secretsOf } from "../codec/redacted.ts"
import { withAllRecordsStrict } from "../codec/strictRecords.ts"
import { formerRules, fromFormerTags, type TagNames } from "./formerTags.ts"
import {
  currentRules,
  escape,
  type Form,
  formOf,
  formsOf,
  isMistakenFor,
  isRecord,
  isTypeTag,
  type Rules,
  typeTagForm,
  typeTagKey,
  unescape
} from "./forms.ts"
import { isPlain, unknownFromJson } from "./unknownJson.ts"
import { zonedJson } from "./zonedJson.ts"

type AST = SchemaAST.AST

/** A Schema with the type and the services of `S`, which encodes to JSON. */
export type JsonCodec<S extends Schema.Constraint> = Schema.Codec<
  S["Type"],
  Schema.Json,
  S["DecodingServices"],
  S["EncodingServices"]
>

/**
 * Returns the JSON codec of a Schema. What it encodes survives `JSON.stringify`, and decodes to an equal value.
 * Encoding fails with `SchemaError` for a value that has no JSON, such as a function where the Schema is `Unknown`.
 */
export const of = <S extends Schema.Constraint>(schema: S): JsonCodec<S> => codecOf(schema, forText)

/**
 * Like `of`, for JSON that is stored without its Schema. It also tags bigints, dates and the like outside of unions.
 * So the JSON keeps its meaning when the Schema gains a member. JSON with secrets gets a label that says where they
 * are, so that tools can hide them. Any Schema reads it with and without that label.
 */
export const stored = <S extends Schema.Constraint>(schema: S): JsonCodec<S> => {
  const secretsIn = secretsOf(schema)
  const label = SchemaTransformation.transform<Schema.Json, Schema.Json>({
    decode: Secrets.unlabelled,
    encode: (json) => Secrets.labelled(json, secretsIn(json))
  })
  return Schema.make(SchemaAST.decodeTo(Schema.Unknown.ast, codecOf(schema, forStorage).ast, label))
}

/**
 * Like `of`, for JSON that SQL has made. A `timestamp` has no zone there, and a `Date` would use the local zone of
 * whichever process reads it. This reads it in UTC, as `DateTime` does.
 */
export const fromSql = <S extends Schema.Constraint>(schema: S): JsonCodec<S> => codecOf(schema, forSql)

/** Like `of`, but writes records as 634d63edc did (`formerTags.ts`). Only to match a hash that it has stored. */
export const former = <S extends Schema.Constraint>(schema: S): JsonCodec<S> => codecOf(schema, forFormerText)

/**
 * Returns a Schema for RPCs that is safe under any serialization, since the user chooses that. It encodes values to
 * JSON even if the serialization is binary. `SchemaBinary` of Effect 4.2 sends no types, so a peer with another
 * Schema would misread its bytes without an error.
 */
export const unambiguous = <S extends Schema.Constraint>(
  schema: S
): Schema.Codec<S["Type"], unknown, S["DecodingServices"], S["EncodingServices"]> =>
  Schema.make(opaque(forText.rewrite(withAllRecordsStrict(schema.ast))))

const codecOf = <S extends Schema.Constraint>(schema: S, rewriter: Rewriter): JsonCodec<S> =>
  Schema.toCodecJson(Schema.make<Schema.Codec<S["Type"], unknown>>(rewriter.rewrite(withAllRecordsStrict(schema.ast))))

type Purpose = "text" | "storage" | "sql" | "former text"

/** Rewrites a Schema so that its JSON is unambiguous. Returns the same node if nothing below it changes. */
class Rewriter {
  private readonly purpose: Purpose

  constructor(purpose: Purpose) {
    this.purpose = purpose
  }

  readonly rewrite = memoize((ast: AST): AST => this.node(ast))

  private node(ast: AST): AST {
    const date = this.purpose === "sql" && effectTypeOf(ast) === "Date" ? dateInUtc(ast) : undefined
    if (date !== undefined) return date
    if (ast.encoding !== undefined) {
      const last = ast.encoding.at(-1)!
      const link = this.link(last)
      return link === last ? ast : copy(ast, { encoding: [...ast.encoding.slice(0, -1), link] })
    }
    if (isUntyped(ast)) return encodedAs(ast, Schema.Json.ast, unknownFromJson)
    if (this.purpose === "storage" && isStringified(ast)) return withTypeTag(ast, nameOf(ast))
    switch (ast._tag) {
      case "Number":
        return encodedAs(ast, NumberJson.ast, numberFromJson)
      case "Objects": {
        const struct = changed(ast, {
          propertySignatures: mapOrSame(ast.propertySignatures, (field) => changed(field, this.typeOf(field))),
          indexSignatures: mapOrSame(ast.indexSignatures, (entry) => changed(entry, this.typeOf(entry)))
        })
        return ast.indexSignatures.length === 0 ? struct : this.record(struct)
      }
      case "Arrays":
        return changed(ast, {
          elements: mapOrSame(ast.elements, this.rewrite),
          rest: mapOrSame(ast.rest, this.rewrite)
        })
      case "Union":
        return this.union(ast)
      case "Suspend":
        return new SchemaAST.Suspend(
          () => this.rewrite(ast.thunk()),
          ast.annotations,
          ast.checks,
          undefined,
          ast.context
        )
      case "Declaration":
        return this.declaration(ast)
      default:
        return ast
    }
  }

  private record(ast: AST): AST {
    return this.purpose === "former text" ? ast : escaped(ast)
  }

  private typeOf({ type }: { readonly type: AST }) {
    return { type: this.rewrite(type) }
  }

  private link(link: SchemaAST.Link): SchemaAST.Link {
    return changed(link, { to: this.rewrite(link.to) })
  }

  private declaration(ast: SchemaAST.Declaration): AST {
    if (ast.typeParameters.length > 0 || effectTypeOf(ast) !== undefined) {
      const declared = changed(withExactZone(ast), { typeParameters: mapOrSame(ast.typeParameters, this.rewrite) })
      // A type such as `Headers` is a record only in JSON. A secret is written as its value, which is escaped already.
      return effectTypeOf(ast) !== "Redacted" && formsOf(ast).every(isRecord) ? this.record(declared) : declared
    }
    // A declared type of the user's own may encode to a union, which may need type tags. So its encoded side is
    // rewritten, too.
    const linkOf = ast.annotations?.["toCodecJson"] ?? ast.annotations?.["toCodec"]
    const link: SchemaAST.Link | undefined = typeof linkOf === "function" ? linkOf([]) : undefined
    return link === undefined ? ast : copy(ast, { encoding: [this.link(link)] })
  }

  private union(ast: SchemaAST.Union): AST {
    const given = membersOf(ast, new Set())
    const hasStrings = given.some((member) => !isNumber(member) && formsOf(member).some(isString))
    // NaN and the infinities are written as strings, such as "NaN". If the union also has strings, these numbers become
    // a member of their own, which gets a type tag.
    const members = hasStrings ? given.flatMap(splitNumber) : given
    const isAlwaysTagged = (member: AST) => this.purpose === "storage" && isStringified(member)
    const formerNames = () => tagNamesOf(members, isAlwaysTagged, formerRules)
    if (this.purpose === "former text") return this.taggedUnion(ast, members, formerNames())
    const names = tagNamesOf(members, isAlwaysTagged, currentRules)
    const union = this.taggedUnion(ast, members, names)
    if (!members.some((member) => formsOf(member).some(isRecord))) return union
    const link = fromFormerTags(union, members, formerNames(), names)
    return link === undefined ? union : opaque(union, UnionJson, link)
  }

  private taggedUnion(ast: SchemaAST.Union, members: ReadonlyArray<AST>, names: TagNames): AST {
    // Two things can go wrong in a union. An *ambiguous* member has JSON that looks like another's, and gets a type
    // tag. A *greedy* member would accept a value that is meant for a later one, and is restricted by `exactly`.
    const greedy = new Set(members.filter((member, i) => mayShadow(member, members.slice(i + 1))))
    if (names.size + greedy.size === 0) return changed(ast, { types: mapOrSame(ast.types, this.rewrite) })
    const unambiguous = (member: AST): AST => {
      const name = names.get(member)
      if (name !== undefined) return withTypeTag(isStringified(member) ? member : this.rewrite(member), name)
      const rewritten = this.rewrite(member)
      return names.size > 0 && acceptsTypeTag(member) ? opaque(rewritten, ownJsonOf(member, members)) : rewritten
    }
    const types = members.map((member, i) =>
      greedy.has(member) ? exactly(unambiguous(member), members.slice(i + 1)) : unambiguous(member)
    )
    return greedy.size > 0 || members.some(isUntyped) ? opaque(copy(ast, { types })) : copy(ast, { types })
  }
}

/**
 * Splits a number Schema into two: the numbers that JSON has, and NaN, the infinities and -0. Returns any other Schema
 * unchanged.
 */
const splitNumber = (ast: AST): ReadonlyArray<AST> => {
  if (!isNumber(ast)) return [ast]
  const [ordinary, special] = [isOrdinary, isSpecial].map((check) =>
    copy(ast, { checks: [check, ...(ast.checks ?? [])] })
  )
  return [ordinary!, encodedAs(special!, SpecialNumber.ast, numberFromJson)]
}

const forText = new Rewriter("text")
const forStorage = new Rewriter("storage")
const forFormerText = new Rewriter("former text")
const forSql = new Rewriter("sql")

/**
 * Makes a date read a timestamp without a zone as UTC. Returns `undefined` for a date that is not encoded as a string.
 */
const dateInUtc = (ast: AST): AST | undefined => {
  const links = ast.encoding ?? Schema.toCodecJson(Schema.make<Schema.Top>(ast)).ast.encoding
  if (links?.at(-1)?.to._tag !== "String") return undefined
  const withZone = SchemaTransformation.transform<string, string>({
    decode: (text) => text.replace(/^(\d{4}-\d\d-\d\d)[T ]([\d:.]+)$/, "$1T$2Z"),
    encode: (text) => text
  })
  return copy(ast, { encoding: [...links, new SchemaAST.Link(inPlaceOf(ast, Schema.String.ast), withZone)] })
}

/**
 * Returns the members of a union that need a type tag. A member whose values are their own JSON never gets one. Any
 * other member gets a type tag if its JSON could be taken for that of an untagged member.
 */
const ambiguousOf = (
  members: ReadonlyArray<AST>,
  isAlwaysTagged: (member: AST) => boolean,
  rules: Rules
): ReadonlySet<AST> => {
  const ambiguous = new Set(members.filter(isAlwaysTagged))
  const plain = members.filter(isOwnJson).flatMap((member) => (isNumber(member) ? [] : rules.formsOf(member)))
  if (members.some(isNumber)) plain.push({ type: "number" })
  const others = members.filter((member) => !isOwnJson(member) && !ambiguous.has(member))
  for (const member of others) {
    const forms = rules.formsOf(member)
    const isAmbiguous = member.encoding?.[0].transformation === numberFromJson || overlap(forms, plain, rules)
    if (isAmbiguous) ambiguous.add(member)
    else plain.push(...forms)
  }
  if (ambiguous.size === 0) return ambiguous
  // Once the union has type tags, a member whose JSON could be taken for one needs a type tag itself.
  return new Set([...ambiguous, ...others.filter((member) => overlap(rules.formsOf(member), [typeTagForm], rules))])
}

/** Names the type tags of a union. Members with the same name are numbered in their order. */
const tagNamesOf = (members: ReadonlyArray<AST>, isAlwaysTagged: (member: AST) => boolean, rules: Rules): TagNames => {
  const ambiguous = ambiguousOf(members, isAlwaysTagged, rules)
  const byName = Map.groupBy(
    members.filter((each) => ambiguous.has(each)),
    (member) => nameOf(member)
  )
  return new Map(
    [...byName].flatMap(([name, same]) => same.map((member, i) => [member, i === 0 ? name : `${name} ${i + 1}`]))
  )
}

/**
 * Whether a member would accept the type tag of another, as a struct without required fields does. Its own JSON must
 * not get a type tag for that reason. Otherwise stored JSON would become unreadable when a field becomes optional.
 */
const acceptsTypeTag = (member: AST): boolean => !isOwnJson(member) && overlap([typeTagForm], formsOf(member))

/**
 * Returns the JSON that such a member may read. That has no type tag, and does not look like another member's. Their
 * JSON may have been stored without a type tag while the member still had a required field.
 */
const ownJsonOf = (member: AST, members: ReadonlyArray<AST>): Schema.Top => {
  const own = objectFormsOf(member).flatMap(({ fields }) => [...fields!.keys()])
  const forms = members.flatMap(objectFormsOf)
  const isForeign = (json: object) => {
    if (typeTagKey in json && "value" in json) return true
    const unknown = Object.keys(json).filter((name) => !own.includes(name))
    const owners = forms.filter(({ fields }) => unknown.some((name) => fields!.has(name)))
    // A later release may have added a field of that name to this member, beside those that it has now.
    const hasOwnFields = unknown.length < Object.keys(json).length
    return owners.some((form) => !hasOwnFields || isMistakenFor(formOf(json), form))
  }
  return Schema.Json.check(
    Schema.makeFilter((json) => !(Predicate.isObject(json) && isForeign(json)), {
      expected: "a value without a type tag, and without fields of other members"
    })
  )
}

const objectFormsOf = (ast: AST): ReadonlyArray<Form> =>
  formsOf(ast).filter((form) => form.type === "object" && form !== typeTagForm)

/**
 * Whether a member of a union may accept a value that is meant for a later member. A struct would then silently drop
 * the fields that it does not know.
 */
const mayShadow = (member: AST, later: ReadonlyArray<AST>): boolean => {
  if (!["Objects", "Arrays", "Suspend", "Declaration"].includes(member._tag) || isUntyped(member)) return false
  const forms = formsOf(member).filter(({ type }) => type === "object" || type === "array" || type === "any")
  const acceptsAnyObject = member._tag !== "Declaration" && overlap([{ type: "object" }], forms)
  const mayBeObject = ({ _tag }: AST) => ["Declaration", "Suspend", "Union"].includes(_tag)
  return later.some((other) => overlap(formsOf(other), forms) || (acceptsAnyObject && mayBeObject(other)))
}

/** Returns a test for whether a Schema accepts a value, and knows all its fields. */
const exactGuardOf = (ast: AST): ((value: unknown) => boolean) => {
  const parse = Schema.decodeUnknownOption(Schema.make<Schema.Codec<unknown>>(ast), { onExcessProperty: "error" })
  return (value) => Option.isSome(parse(value))
}

const PlainObject = Schema.declare((value): value is object => isPlain(value))

/** Makes each struct and record in a Schema refuse instances of classes. Of a `Date` or a `Map`, it would keep `{}`. */
const withoutInstances = (root: AST): AST =>
  rewriteAll(SchemaAST.toType(root), (ast) =>
    ast._tag === "Objects" ? encodedAs(ast, PlainObject.ast, SchemaTransformation.passthrough()) : ast
  )

const classGuardOf = memoize((ast: AST) => exactGuardOf(withoutInstances(ast)))

/**
 * Restricts a member of a union to the values that it keeps completely. A value with further fields then falls through
 * to the later members. So does a value with an instance inside, if only a later member keeps its class.
 */
const exactly = (ast: AST, later: ReadonlyArray<AST>): AST => {
  const keepsFields = exactGuardOf(SchemaAST.toType(ast))
  const isKept = (value: unknown): value is unknown =>
    (!isStruct(ast) || isPlain(value)) &&
    (classGuardOf(ast)(value) || (keepsFields(value) && !later.some((other) => classGuardOf(other)(value))))
  return encodedAs(
    Schema.declare(isKept, { expected: "a value without unknown fields" }).ast,
    ast,
    SchemaTransformation.passthrough()
  )
}

/**
 * Hides the parts of a Schema, so that its encoded side is just JSON. Containers such as `Option` convert the encoded
 * side a second time. If they saw the members of a union, they would choose one again, perhaps another.
 */
const opaque = (ast: AST, encoded: Schema.Top = Schema.Json, link = SchemaTransformation.passthrough<any>()): AST =>
  SchemaAST.decodeTo(inPlaceOf(ast, encoded.ast), Schema.toCodecJson(Schema.make<Schema.Top>(ast)).ast, link)

/**
 * Gives a record a type tag if it has the key `$weft`, and makes it refuse all other type tags, even outside a union.
 * So its JSON stays the same when it joins one, and it never reads another member's type tag as its entries.
 */
const escaped = (record: AST): AST => opaque(record, RecordJson, recordFromJson)

/**
 * Counts as `Schema.Json`, but leaves the entries to the record's parser. Testing them twice would double its time.
 * It accepts only plain objects, or it would take other members' values when a container converts a union again.
 */
const RecordJson = Schema.declare(isPlain, { ...Schema.Json.ast.annotations, expected: "object" }).check(
  Schema.makeFilter((json) => !isTypeTag(json) || json[typeTagKey] === "literal", {
    expected: "a record, not the type tag of another value"
  })
)

const recordFromJson = SchemaTransformation.transform<Schema.Json, Schema.Json>({ decode: unescape, encode: escape })

const isJson = Schema.is(Schema.Json)

/** Like `RecordJson`, for a union with a record. */
const UnionJson = Schema.declare(
  (json): json is Schema.Json => (isPlain(json) && !isTypeTag(json)) || isJson(json),
  Schema.Json.ast.annotations
)

const overlap = (written: ReadonlyArray<Form>, read: ReadonlyArray<Form>, rules = currentRules): boolean =>
  written.some((form) => read.some((other) => rules.isMistakenFor(form, other)))

/** The members of a union, also those of the unions in it. */
const membersOf = (union: SchemaAST.Union, seen: Set<AST>): ReadonlyArray<AST> =>
  union.types.flatMap((member) => {
    let ast = member
    while (ast._tag === "Suspend" && isBare(ast)) ast = ast.thunk()
    if (seen.has(ast)) return []
    seen.add(ast)
    if (ast._tag === "Union" && isBare(ast)) return membersOf(ast, seen)
    // A recursive member (`Schema.suspend`) that has parts stays wrapped. One of its parts may be this same union, and
    // the rewrite would never end. Only a member without parts is unwrapped.
    return [
      ast._tag === "Objects" || ast._tag === "Arrays" || ast.encoding !== undefined || hasParameters(ast) ? member : ast
    ]
  })

const isStruct = (ast: AST): boolean => (ast._tag === "Suspend" ? isStruct(ast.thunk()) : ast._tag === "Objects")
const isBare = (ast: AST): boolean => ast.encoding === undefined && ast.checks === undefined
const hasParameters = (ast: AST): boolean => ast._tag === "Declaration" && ast.typeParameters.length > 0
const isNumber = (ast: AST): boolean => ast._tag === "Number" && ast.encoding === undefined
const isString = ({ type }: Form): boolean => type === "string" || type === "any"

const effectTypeOf = (ast: AST): string | undefined =>
  (ast.annotations?.["representation"] as { readonly id?: string } | undefined)?.id?.replace("effect/schema/", "")

/** Whether the Schema does not say what is inside a value. */
const isUntyped = (ast: AST): boolean =>
  ast.encoding === undefined &&
  (["Unknown", "Any", "ObjectKeyword"].includes(ast._tag) ||
    (ast._tag === "Declaration" && ["Json", "MutableJson"].includes(effectTypeOf(ast) ?? "")))

/** Whether a value is its own JSON. */
const isOwnJson = (ast: AST): boolean =>
  isUntyped(ast) ||
  (ast.encoding === undefined &&
    (["String", "TemplateLiteral", "Number", "Boolean", "Null", "Enum", "Never"].includes(ast._tag) ||
      (ast._tag === "Literal" && typeof ast.literal !== "bigint")))

/** Whether a value is written as a string or `null` although it is neither. */
const isStringified = (ast: AST): boolean =>
  ast.encoding === undefined &&
  !isOwnJson(ast) &&
  !hasParameters(ast) &&
  !["Union", "Suspend"].includes(ast._tag) &&
  formsOf(ast).every(({ type }) => type === "string" || type === "null")

/**
 * Returns the name in the type tag of a member. It does not depend on the other members. If two have the same name,
 * `tagNamesOf` numbers them.
 */
const nameOf = (ast: AST): string => {
  switch (ast._tag) {
    case "Declaration":
      return effectTypeOf(ast) ?? String(ast.annotations?.["identifier"] ?? "instance")
    case "Suspend":
      return nameOf(ast.thunk())
    case "Literal":
      return typeof ast.literal
    case "Objects":
      return "object"
    case "Arrays":
      return "array"
    case "Void":
      return "undefined"
    case "UniqueSymbol":
      return "symbol"
    default:
      return ast._tag.toLowerCase()
  }
}

/** Encodes a value as `{ $weft: name, value }`. */
const withTypeTag = (ast: AST, name: string): AST => {
  const value = Schema.make<Schema.Top>(copy(withExactZone(ast), { context: undefined }))
  return encodedAs(
    SchemaAST.toType(ast),
    Schema.Struct({ [typeTagKey]: Schema.Literal(name), value }).ast,
    SchemaTransformation.transform<unknown, { readonly value: unknown }>({
      decode: ({ value }) => value,
      encode: (value) => ({ [typeTagKey]: name, value })
    })
  )
}

const withExactZone = <A extends AST>(ast: A): A =>
  effectTypeOf(ast) === "DateTimeZoned"
    ? copy(ast, { annotations: { ...ast.annotations, toCodecJson: zonedJson(ast) } })
    : ast

const SpecialNumber = Schema.Literals(["NaN", "Infinity", "-Infinity", "-0"])
/**
 * The JSON of a number. Without the `message`, the error for a wrong string would ask for one of the four special ones.
 */
const NumberJson = Schema.Union([Schema.Finite, SpecialNumber.annotate({ message: "Expected a number" })])
const isJsonNumber = (n: number): boolean => Number.isFinite(n) && !Object.is(n, -0)
const isOrdinary = Schema.makeFilter(isJsonNumber, { expected: "a finite number" })
const isSpecial = Schema.makeFilter((n: number) => !isJsonNumber(n), { expected: "NaN, an infinity or -0" })

const numberFromJson = SchemaTransformation.transform<number, number | string>({
  decode: Number,
  encode: (n) => (isJsonNumber(n) ? n : n === 0 ? "-0" : String(n))
})

/** Gives an encoding to a node that has none. */
const encodedAs = (ast: AST, to: AST, transformation: SchemaAST.Link["transformation"]): AST =>
  copy(ast, { encoding: [new SchemaAST.Link(inPlaceOf(ast, to), transformation)] })

/**
 * Returns `next` with the context of the node whose encoded side it becomes. So an optional field stays optional, and
 * keeps its id.
 */
const inPlaceOf = ({ context }: AST, next: AST): AST =>
  copy(next, { context: context && copy(context, { constructorDefault: undefined }) })
