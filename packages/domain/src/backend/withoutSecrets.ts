/**
 * Copies an error without its secrets, before it is stored, logged or traced.
 *
 * The error of an HTTP or database client holds its request, with the credentials, under names that no list can
 * foresee. So a *foreign* error keeps only what is known to be harmless. An *own* error, which has a `_tag` or extends
 * one of Effect's error classes, keeps its class and its fields, and only the foreign errors in those are reduced.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Equal from "effect/Equal"
import { memoize } from "effect/Function"
import * as Pipeable from "effect/Pipeable"
import * as Predicate from "effect/Predicate"
import * as Schema from "effect/Schema"
import type * as SchemaAST from "effect/SchemaAST"

/** The fields that a foreign error keeps, unless they are objects. `hiddenFields` lists the names of the others. */
const harmlessFields: ReadonlyArray<string> = `name message stack code status statusCode statusText type reason error
  errno syscall exitCode signal severity table column constraint hiddenFields`.split(/\s+/)

/** The fields of an own error that hold what was caught, whatever that looks like. */
const caughtField = /^(cause|defect|err|.*[eE]rror)$/

/** An object with one of these is an error, a request or a response of a library. */
const foreignMarks: ReadonlyArray<string> = ["stack", "headers", "config", "request"]

/** Anything deeper is left out, so that a long chain of causes can't overflow the stack. */
const maxDepth = 32

/** Credentials that clients quote in their messages. */
const credentials: ReadonlyArray<RegExp> = [
  // A URL's password, also with a slash that makes the URL invalid, and a token in place of its user.
  /(:\/\/[^\s/:@]*:)[^\s/]+(?=@)/g,
  /(:\/\/[^\s/:@[]*:)(?!\d+[/?#])[^\s@"]{1,256}(?=@)/g,
  /(\bhttps?:\/\/)[^\s/:@?#"]+(?=:?@)/g,
  // The header that `fetch` refuses, and the parameters of a failed query of Drizzle.
  /(\bHeaders\.\w+: ")[^"]+(?=" is an invalid header value)/g,
  /(\nparams: )(?!<redacted>)[^]*?(?=\n {4}at |, caused by |$)/g,
  /([?&][\w.-]{0,40}(?:token|key|secret|password|passwd|pass|pwd|jwt|signature|sig|credential|auth)=)[^\s&#"')]+/gi,
  /(\b(?:Bearer|Basic) )(?![A-Z]?[a-z]+(?![\w+/=-]))[\w.~+/=-]{8,}/g
]

/** Hides the credentials in a text that have a known form. */
export const textWithoutSecrets = (text: string): string =>
  credentials.reduce((rest, pattern) => rest.replace(pattern, "$1<redacted>"), text)

type Fields = Record<PropertyKey, any>

const isPlain = (value: object): boolean => [Object.prototype, null].includes(Object.getPrototypeOf(value))

const isOwnError = (value: Fields): boolean =>
  typeof value["_tag"] === "string" || (value instanceof Error && Effect.isEffect(value))

/** Whether an object is the application's data: a struct, or an instance of one of Effect's classes. */
const isData = (value: Fields): boolean =>
  !foreignMarks.some((key) => key in value) &&
  (isPlain(value) || Equal.isEqual(value) || value instanceof Pipeable.Class)

/** Whether a value has no parts that could be errors. */
const isAtom = (value: Fields): boolean =>
  value instanceof Date || ArrayBuffer.isView(value) || "epochMilliseconds" in value

const define = (target: object, key: string, value: unknown, enumerable: boolean): void =>
  void Object.defineProperty(target, key, { value, enumerable, writable: true, configurable: true })

/** Returns an object of the same class with mapped fields, or the object itself if none changes. */
const mapFields = (value: Fields, map: (field: unknown, key: string) => unknown): unknown => {
  // The message of an error may be a getter, which needs what the copy lacks.
  const keys = new Set([...Object.getOwnPropertyNames(value), ...(value instanceof Error ? ["message"] : [])])
  keys.delete("toJSON")
  const fields = Array.from(keys, (key) => [key, value[key]] as const)
  const mapped = fields.map(([key, field]) => map(field, key))
  if (fields.every(([, field], i) => Object.is(field, mapped[i]))) return value
  // Symbols are not copied: `Data.Error` keeps its original arguments under one.
  const copy = Object.setPrototypeOf(value instanceof Error ? new Error() : {}, Object.getPrototypeOf(value))
  fields.forEach(([key], i) => define(copy, key, mapped[i], Object.prototype.propertyIsEnumerable.call(value, key)))
  // The `toJSON` of an error's class may need the parts that are gone.
  if (value instanceof Error && "toJSON" in value) define(copy, "toJSON", () => ({ ...copy }), false)
  return copy
}

const mapItems = (
  items: ReadonlyArray<unknown>,
  map: (item: unknown, i: number) => unknown
): ReadonlyArray<unknown> => {
  const mapped = items.map(map)
  return mapped.every((item, i) => Object.is(item, items[i])) ? items : mapped
}

/** One pass over an error. It visits each object once. */
class Redaction {
  private readonly copies = new Map<object, unknown>()
  private depth = 0

  /** `isCaught`: the value was thrown, so a plain object is a foreign error, and not data. */
  of(value: unknown, isCaught: boolean): unknown {
    if (typeof value === "string") return textWithoutSecrets(value)
    if (typeof value === "function") return "[Function]"
    if (!Predicate.isObjectKeyword(value) || isAtom(value)) return value
    if (this.copies.has(value) || this.depth === maxDepth) return this.copies.get(value)
    // A cycle ends in `undefined`.
    this.copies.set(value, undefined)
    this.depth++
    const copy = this.ofObject(value, isCaught)
    this.depth--
    this.copies.set(value, copy)
    return copy
  }

  private ofObject(value: Fields, isCaught: boolean): unknown {
    if (Array.isArray(value)) return mapItems(value, (item) => this.of(item, isCaught))
    if (Cause.isCause(value)) return mapReasons(value, (error) => this.of(error, true))
    if (value instanceof URL) return textWithoutSecrets(value.href)
    const isOwn = isOwnError(value)
    if (value instanceof Map || value instanceof Set || (!isOwn && Equal.isEqual(value) && Symbol.iterator in value)) {
      const items = Array.from(value as Iterable<unknown>)
      const mapped = mapItems(items, (item) => this.of(item, isCaught))
      return mapped === items ? value : mapped
    }
    if (!isOwn && (isCaught || !isData(value))) return this.ofForeign(value)
    return mapFields(value, (field, key) => this.of(field, caughtField.test(key)))
  }

  private ofForeign(value: Fields): unknown {
    const isError = value instanceof Error
    const copy: Fields = value instanceof AggregateError ? new AggregateError([]) : isError ? new Error() : {}
    const keep = (key: string, field: unknown) =>
      define(copy, key, this.of(field, true), !isError || !/^(name|message|stack|cause|errors)$/.test(key))
    if (isError) keep("stack", undefined)
    for (const key of harmlessFields) {
      if (value[key] !== undefined && !Predicate.isObjectKeyword(value[key])) keep(key, value[key])
    }
    const status = value["response"]?.status ?? value["response"]?.statusCode ?? value["$metadata"]?.httpStatusCode
    if (typeof status === "number") copy["status"] ??= status
    for (const key of ["cause", "errors", "error"]) {
      if (key === "cause" ? value[key] !== undefined : Predicate.isObjectKeyword(value[key])) keep(key, value[key])
    }
    const hidden = Object.keys(value).filter((key) => !Object.hasOwn(copy, key) && value[key] !== undefined)
    if (hidden.length > 0) copy["hiddenFields"] = hidden.join(", ")
    return copy
  }
}

/** Unlike `Cause.map`, this also maps defects. It keeps the annotations, which have the frames. */
const mapReasons = (cause: Cause.Cause<unknown>, map: (error: unknown) => unknown): Cause.Cause<unknown> => {
  const reasons = cause.reasons.map((reason) => {
    if (reason._tag === "Interrupt") return reason
    const error = reason._tag === "Fail" ? reason.error : reason.defect
    const mapped = map(error)
    if (Object.is(mapped, error)) return reason
    const copy = reason._tag === "Fail" ? Cause.makeFailReason(mapped) : Cause.makeDieReason(mapped)
    return copy.annotate(Cause.reasonAnnotations(reason))
  })
  return reasons.every((reason, i) => reason === cause.reasons[i]) ? cause : Cause.fromReasons(reasons)
}

/** A getter may throw. The failure must be recorded all the same, or its work would never be retried. */
const orUnreadable = (redact: () => unknown): unknown => {
  try {
    return redact()
  } catch {
    return "Error without a readable message"
  }
}

const redacted = (value: unknown, isCaught: boolean): unknown => orUnreadable(() => new Redaction().of(value, isCaught))

/** Returns an error or a defect without the secrets of the foreign errors in it. Never throws. */
export const errorWithoutSecrets = (error: unknown): unknown => redacted(error, true)

/** Applies `errorWithoutSecrets` to each error and defect. Use it for each `Cause` of the user's code that is logged. */
export const causeWithoutSecrets = (cause: Cause.Cause<unknown>): Cause.Cause<unknown> =>
  mapReasons(cause, errorWithoutSecrets)

const guardOf = memoize((ast: SchemaAST.AST) => Schema.is(Schema.make<Schema.Top>(ast)))

const inDeclaration = (ast: SchemaAST.Declaration, value: Fields, isCaught: boolean): unknown => {
  const [inner] = ast.typeParameters
  switch ((ast.annotations?.["representation"] as { readonly id?: string } | undefined)?.id) {
    case "effect/schema/Error":
    case "effect/schema/Cause":
      return redacted(value, true)
    case "effect/schema/Option":
      return mapFields(value, (field) => inUndeclared(inner!, field, isCaught))
    default:
      // The parameter of a class is the struct of its fields.
      return inner?._tag === "Objects" && ast.encoding !== undefined ? inUndeclared(inner, value, isCaught) : value
  }
}

const inUndeclared = (ast: SchemaAST.AST, value: unknown, isCaught: boolean): unknown => {
  if (!Predicate.isObjectKeyword(value) && typeof value !== "string") return value
  switch (ast._tag) {
    case "Unknown":
    case "Any":
    case "ObjectKeyword":
      // A text is data, unless it was caught.
      if (typeof value === "string" && ast.encoding === undefined) return value
      // `Schema.Defect` is `Unknown` with an encoding.
      return redacted(value, isCaught || ast.encoding !== undefined)
    case "Suspend":
      return inUndeclared(ast.thunk(), value, isCaught)
    case "Union": {
      const member = ast.types.find((type) => guardOf(type)(value))
      return member === undefined ? value : inUndeclared(member, value, isCaught)
    }
    case "Arrays":
      if (!Array.isArray(value)) return value
      return mapItems(value, (item, i) => inUndeclared(ast.elements[i] ?? ast.rest[0] ?? ast, item, isCaught))
    case "Objects":
      if (typeof value === "string") return value
      return mapFields(value, (field, key) => {
        const part = ast.propertySignatures.find(({ name }) => name === key) ?? ast.indexSignatures[0]
        return part === undefined ? field : inUndeclared(part.type, field, caughtField.test(key))
      })
    case "Declaration":
      return typeof value === "string" ? value : inDeclaration(ast, value, isCaught)
    default:
      return value
  }
}

/**
 * Prepares an error for encoding with its Schema. What the Schema describes stays as it is. Only the parts that may be
 * anything, such as a `cause` of `Schema.Defect()`, lose their secrets. Never throws.
 */
export const typedErrorWithoutSecrets = <E>(schema: { readonly ast: SchemaAST.AST }, error: E): E =>
  // The cast is right, because a part changes only where its Schema accepts the replacement.
  orUnreadable(() => inUndeclared(schema.ast, error, true)) as E
