/**
 * Runs a Schema in either direction with plain closures, for the tools that convert all values of a collection to JSON
 * or back. With Effect's parser, that conversion takes longer than reading the store.
 *
 * Invariant: it returns what Effect's parser returns, or it declines (gives up). The caller then falls back on Effect,
 * which also says what is wrong. `test/data/schema/fastParser.test.ts` compares both on generated Schemas, values and
 * JSON.
 *
 * It knows nothing of JSON. It runs the transformations and checks of the Schema that it is given, and gives each node
 * that it does not support to Effect's parser. So one unusual field does not slow down the others.
 */
import * as Cause from "effect/Cause"
import * as Exit from "effect/Exit"
import { identity } from "effect/Function"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import * as SchemaParser from "effect/SchemaParser"
import { dateFromString } from "effect/SchemaTransformation"
import { copy } from "../astCopies.ts"
import { isEveryString, typeIdOf } from "../keys/keyParts.ts"
import { functionOf } from "./declarations.ts"
import { decline } from "./decline.ts"
import { checksOf } from "./NodeCodec.ts"
import { tagsOf } from "./structs.ts"
import { isTaggedTuple } from "./unions.ts"

type AST = SchemaAST.AST
type Options = Pick<SchemaAST.ParseOptions, "onExcessProperty">

/** Like `Schema.encodeUnknownOption`, but `None` only means that the caller must ask Effect. */
export const encodeOption = ({ ast }: Schema.Constraint, options?: Options) =>
  optionParserOf(SchemaAST.flip(ast), options)

/** Like `Schema.decodeUnknownOption`, but `None` only means that the caller must ask Effect. */
export const decodeOption = ({ ast }: Schema.Constraint, options?: Options) => optionParserOf(ast, options)

/** Returns and throws what `Schema.encodeUnknownSync` does. */
export const encodeSync = <E>(schema: Schema.Codec<unknown, E>, options?: Options): ((value: unknown) => E) =>
  orElse(encodeOption(schema, options), Schema.encodeUnknownSync(schema, options))

/** Returns and throws what `Schema.decodeUnknownSync` does. */
export const decodeSync = <A>(schema: Schema.Codec<A, unknown>, options?: Options): ((encoded: unknown) => A) =>
  orElse(decodeOption(schema, options), Schema.decodeUnknownSync(schema, options))

const orElse =
  <A>(fast: (input: unknown) => Option.Option<A>, slow: (input: unknown) => A) =>
  (input: unknown): A => {
    const parsed = fast(input)
    return Option.isSome(parsed) ? parsed.value : slow(input)
  }

const optionParserOf = (ast: AST, options: Options | undefined): ((input: unknown) => Option.Option<any>) => {
  const parse = lazy(() => (options?.onExcessProperty === "error" ? strict : lenient).parserOf(ast))
  return (input) => {
    try {
      const parsed = parse(input)
      return parsed === mismatch ? Option.none() : Option.some(parsed)
    } catch {
      return Option.none()
    }
  }
}

/** The result for an input that Effect is sure to refuse. A union then tries its next member. */
const mismatch: unknown = {}

/** Returns the output or `mismatch`. If in doubt, it throws, which declines the whole value. */
type Parser = (input: any) => unknown

const lazy = (make: () => Parser): Parser => {
  let parse: Parser | undefined
  return (input) => (parse ??= make())(input)
}

const andThen = (first: Parser, second: Parser): Parser =>
  first === identity
    ? second
    : (input) => {
        const parsed = first(input)
        return parsed === mismatch ? mismatch : second(parsed)
      }

/** Returns a node without its own transformations and checks. */
const withoutOwnChecks = (ast: AST): AST =>
  copy(ast, { checks: undefined, encoding: undefined, encodingChecks: undefined } as object)

/** Adds the checks of a node: `encodingChecks` test its input, and `checks` its output. */
const withChecks = (parse: Parser, ast: AST): Parser => {
  const before = "encodingChecks" in ast ? checksOf(copy(ast, { checks: ast.encodingChecks })) : undefined
  const after = checksOf(ast)
  if (before === undefined && after === undefined) return parse
  return (input) => {
    const parsed = parse(input)
    return parsed === mismatch || before?.(input) === false || after?.(parsed) === false ? mismatch : parsed
  }
}

const twoDigits = (n: number): string => (n < 10 ? `0${n}` : `${n}`)

/** A faster `toISOString`. The built-in one took a tenth of the time of a search. Throws for an invalid date. */
const isoOf = (date: Date): string => {
  const year = date.getUTCFullYear()
  if (!(year >= 1000 && year <= 9999)) return date.toISOString()
  const day = `${year}-${twoDigits(date.getUTCMonth() + 1)}-${twoDigits(date.getUTCDate())}`
  const time = `${twoDigits(date.getUTCHours())}:${twoDigits(date.getUTCMinutes())}:${twoDigits(date.getUTCSeconds())}`
  return `${day}T${time}.${String(date.getUTCMilliseconds()).padStart(3, "0")}Z`
}

class Compiler {
  private readonly options: Options
  private readonly done = new WeakMap<AST, Parser>()

  constructor(options: Options) {
    this.options = options
  }

  /**
   * Declines a node with a transformation that may add or remove its key, such as a default. Only the enclosing struct
   * or array can add or remove a key, so `container` leaves all of it to Effect's parser.
   */
  readonly parserOf = (ast: AST): Parser => {
    const parse = this.done.get(ast) ?? andThen(this.encoding(ast.encoding), withChecks(this.node(ast), ast))
    this.done.set(ast, parse)
    return parse
  }

  private encoding(links: ReadonlyArray<SchemaAST.Link> = []): Parser {
    return links.reduceRight<Parser>((parse, { to, transformation }) => {
      const decode = transformation._tag === "Transformation" ? transformation.decode : decline()
      const transform = decode === dateFromString.encode ? isoOf : functionOf(decode, this.options)
      return andThen(andThen(parse, this.parserOf(to)), transform)
    }, identity)
  }

  /** Returns the parser of a node without its transformations and checks. */
  private node(ast: AST): Parser {
    switch (ast._tag) {
      case "Any":
      case "Unknown":
        return identity
      case "String":
        return (input) => (typeof input === "string" ? input : mismatch)
      case "Number":
        return (input) => (typeof input === "number" ? input : mismatch)
      case "Boolean":
        return (input) => (typeof input === "boolean" ? input : mismatch)
      case "BigInt":
        return (input) => (typeof input === "bigint" ? input : mismatch)
      case "Null":
        return (input) => (input === null ? input : mismatch)
      case "Undefined":
        return (input) => (input === undefined ? input : mismatch)
      case "Literal": {
        const { literal } = ast
        // 0 and -0 are equal, so Effect decides which of them results.
        return literal === 0 ? this.effectParser(ast) : (input) => (input === literal ? input : mismatch)
      }
      case "Objects":
        return this.container(ast, () => (ast.indexSignatures.length === 0 ? this.struct(ast) : this.record(ast)))
      case "Arrays":
        return this.container(ast, () => this.array(ast))
      case "Union":
        return this.union(ast)
      case "Suspend":
        return this.parserOf(ast.thunk())
      case "Declaration":
        return this.declaration(ast)
      default:
        return this.effectParser(ast)
    }
  }

  /** Declines a value whose parser needs a fiber, because it may read a `Context.Reference` of the caller. */
  private effectParser(ast: AST): Parser {
    const parse = SchemaParser.decodeUnknownEffect(
      Schema.make<Schema.Codec<unknown>>(withoutOwnChecks(ast)),
      this.options
    )
    return (input) => {
      const exit = parse(input)
      if (!Exit.isExit(exit)) return decline()
      return Exit.isSuccess(exit) ? exit.value : exit.cause.reasons.every(Cause.isFailReason) ? mismatch : decline()
    }
  }

  /** Makes the parser at its first use, because a recursive Schema contains itself. */
  private container(ast: AST, make: () => Parser): Parser {
    return lazy(() => Option.getOrElse(Option.liftThrowable(make)(), () => this.effectParser(ast)))
  }

  private declaration(ast: SchemaAST.Declaration): Parser {
    switch (typeIdOf(ast)) {
      case "effect/schema/Date":
        return (input) => (input instanceof Date && !Number.isNaN(input.getTime()) ? input : mismatch)
      case "effect/schema/Option":
        return this.container(ast, () => {
          const some = andThen(this.parserOf(ast.typeParameters[0]!), Option.some)
          return (input) => (!Option.isOption(input) ? mismatch : Option.isSome(input) ? some(input.value) : input)
        })
      default:
        return this.effectParser(ast)
    }
  }

  private union(ast: SchemaAST.Union): Parser {
    const members = ast.types.map(this.parserOf)
    // Effect looks at the tag of a tuple first. Trying each member of a recursive union could take exponential time.
    if (ast.options?.mode === "oneOf" || ast.types.some(isTaggedTuple)) return this.effectParser(ast)
    return (input) => {
      for (let i = 0; i < members.length; i++) {
        const parsed = members[i]!(input)
        if (parsed !== mismatch) return parsed
      }
      return mismatch
    }
  }

  private array({ elements, rest }: SchemaAST.Arrays): Parser {
    if (rest.length > 1 || elements.some(SchemaAST.isOptional)) return decline()
    const [first, [others]] = [elements.map(this.parserOf), rest.map(this.parserOf)]
    return (input) => {
      if (!Array.isArray(input) || input.length < first.length) return mismatch
      if (others === undefined && input.length > first.length) return mismatch
      const items: Array<unknown> = []
      for (let i = 0; i < input.length; i++) {
        const item = (i < first.length ? first[i]! : others!)(input[i])
        if (item === mismatch) return mismatch
        items.push(item)
      }
      return items
    }
  }

  private struct(ast: SchemaAST.Objects): Parser {
    // A struct without fields accepts all values but `null` and `undefined`.
    if (ast.propertySignatures.length === 0) return decline()
    const fields = ast.propertySignatures.map(({ name, type }) => ({
      name: typeof name === "string" && !(name in Object.prototype) && name !== "__proto__" ? name : decline(),
      isOptional: SchemaAST.isOptional(type),
      parse: this.parserOf(type)
    }))
    const tags = Array.from(tagsOf(withoutOwnChecks(ast)), ([name, literal]) => ({ name: String(name), literal }))
    const names = new Set(fields.map(({ name }) => name))
    const isStrict = this.options.onExcessProperty === "error"
    return (input) => {
      if (!Predicate.isObject(input)) return mismatch
      // The tags come first, so that a union wastes no time on the fields of the wrong members.
      for (const { literal, name } of tags) if (input[name] !== literal) return mismatch
      if (isStrict) for (const name of keysOf(input)) if (!names.has(name)) return mismatch
      const struct: Record<string, unknown> = {}
      for (const { isOptional, name, parse } of fields) {
        const given = input[name]
        const isAbsent = given === undefined && !(name in input)
        if (isAbsent && isOptional) continue
        const field = isAbsent ? mismatch : parse(given)
        if (field === mismatch) return mismatch
        struct[name] = field
      }
      return struct
    }
  }

  private record({ indexSignatures, propertySignatures }: SchemaAST.Objects): Parser {
    const { parameter, type } = indexSignatures[0]!
    if (propertySignatures.length + indexSignatures.length > 1 || !isEveryString(parameter)) return decline()
    const parse = this.parserOf(type)
    return (input) => {
      if (!Predicate.isObject(input)) return mismatch
      const entries: Array<readonly [string, unknown]> = []
      for (const name of keysOf(input)) {
        const value = parse(input[name])
        if (value === mismatch) return mismatch
        entries.push([name, value])
      }
      return Object.fromEntries(entries)
    }
  }
}

const keysOf = (input: object): ReadonlyArray<string> =>
  Object.getOwnPropertySymbols(input).length === 0 ? Object.keys(input) : decline()

const lenient = /* @__PURE__ */ new Compiler({})
const strict = /* @__PURE__ */ new Compiler({ onExcessProperty: "error" })
