/**
 * Sends the templates of a tuple space over RPC, for `stored.ts`. A *template* says which tuples match. The client
 * encodes it as JSON, and the server decodes it.
 */
import * as Effect from "effect/Effect"
import * as Equal from "effect/Equal"
import * as Schema from "effect/Schema"
import type * as SchemaAST from "effect/SchemaAST"
import { JsonCodec } from "@weft/domain/internal"
import { onRealTimers } from "@weft/domain/internal/client"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { fromData, toData } from "@weft/tuplespace/internal/client"
import { wire, type Wire } from "../../protocol/Wire.ts"
import type { Call, ServerCall } from "../Kind.ts"
import { decodeReportingDropped, wouldDrop } from "../writes/sentFields.ts"
import type { ClockSkew } from "../../protocol/protocolError.ts"

export const templateField = { template: Schema.String }

export interface WithTemplate {
  readonly template: string
}

export const noticeOf = <T>(tuple: Wire<T>) =>
  Schema.Union([Schema.TaggedStruct("Out", { tuple }), Schema.TaggedStruct("Missed", { count: Schema.Int })])

const invalid = (name: string, detail: string): StoreError =>
  invalidInput(`Invalid template for "${name}": ${detail}. No tuple was taken`)

const membersOf = (ast: SchemaAST.AST): ReadonlyArray<SchemaAST.AST> =>
  ast._tag === "Union" ? ast.types.flatMap(membersOf) : ast._tag === "Suspend" ? membersOf(ast.thunk()) : [ast]

/** Returns the types that the field at `index` can have in the tuples of a Schema. */
const fieldsAt = (tuple: SchemaAST.AST, index: number): ReadonlyArray<SchemaAST.AST> =>
  membersOf(tuple).flatMap((ast) =>
    ast._tag !== "Arrays" ? [Schema.Unknown.ast] : index < ast.elements.length ? [ast.elements[index]!] : ast.rest
  )

type Run<P, A> = (template: any, p: P, server: ServerCall) => Effect.Effect<A, ClockSkew | StoreError, any>

/**
 * Converts the templates of a space. A value that JSON would change, such as a `Date`, is encoded by the space's Schema.
 * A server calls `prepare` with each template before it uses it.
 */
export const templatesOf = (
  name: string,
  tuple: Schema.Constraint,
  prepare: Run<WithTemplate, unknown> = () => Effect.void
) => {
  const codecs = new Map<number, Schema.Codec<unknown, Schema.Json>>()
  const longest = Math.max(0, ...membersOf(tuple.ast).map((ast) => (ast._tag === "Arrays" ? ast.elements.length : 0)))
  const codecAt = (given: number) => {
    const index = Math.min(given, longest)
    if (!codecs.has(index)) {
      const fields = fieldsAt(tuple.ast, index).map((ast) => Schema.make<Schema.Top>(ast))
      codecs.set(index, JsonCodec.of(wire(Schema.Union(fields))))
    }
    return codecs.get(index)!
  }
  /**
   * Encodes the value of field `i`, or returns `undefined` if it does not survive a round trip. Encoding drops unknown
   * fields of an object, and the template would then match another tuple.
   */
  const encodeValue = (value: unknown, i: number) =>
    Schema.encodeEffect(codecAt(i))(value).pipe(
      Effect.flatMap((encoded) =>
        Effect.map(Schema.decodeEffect(codecAt(i))(encoded), (back) =>
          Equal.equals(back, value) ? { encoded } : undefined
        )
      ),
      Effect.orElseSucceed(() => undefined)
    )
  const fieldToData = (field: unknown, i: number): Effect.Effect<unknown> => {
    const data = toData([field])?.[0]
    return data === undefined ? onRealTimers(encodeValue(field, i)) : Effect.succeed(data)
  }
  /**
   * Decodes the value of field `i`. Fails if that drops a field of a client with a newer Schema, because the template
   * would then match another tuple.
   */
  const decodeValue = (json: unknown, i: number) =>
    Effect.flatMap(decodeReportingDropped(codecAt(i), json), ({ dropped, value }) =>
      dropped === undefined ? Effect.succeed(value) : Effect.fail(wouldDrop(name, `.${i}${dropped}`))
    )
  const fieldFromData = (field: any, i: number) =>
    "encoded" in field ? decodeValue(field.encoded, i) : Effect.succeed(fromData([field])[0])
  const refuse = (error: unknown) => Effect.fail(invalid(name, String(error)))
  /** A client may send any text, so parsing may also throw. */
  const parse = (template: string): Effect.Effect<any, StoreError> =>
    Effect.suspend(() => Effect.all((JSON.parse(template) as ReadonlyArray<unknown>).map(fieldFromData))).pipe(
      Effect.catch(refuse),
      Effect.catchDefect(refuse)
    )
  /** Decodes a template on the server, and calls `prepare` with it. The space itself checks that it is valid. */
  const decode = (p: WithTemplate, server: ServerCall): Effect.Effect<any, ClockSkew | StoreError, any> =>
    Effect.tap(parse(p.template), (fields) => prepare(fields, p, server))
  return {
    decode,
    /** As `rpc`, for an operation whose payload has a template beside `fields`. */
    rpc: <const F extends Schema.Struct.Fields, S extends Schema.Constraint>(
      mode: Call<any, any, any>["mode"],
      fields: F,
      success: S,
      run: NoInfer<Run<Schema.Struct.Type<F>, S["Type"]>>,
      options?: Pick<Call<any, any, any>, "permission" | "prefetch" | "runs" | "writesTo">
    ): NoInfer<Call<Schema.Struct.Type<F> & WithTemplate, S["Type"], never>> => ({
      mode,
      payload: { ...templateField, ...fields },
      success,
      run: (p, server) => Effect.flatMap(decode(p, server), (template) => run(template, p, server)),
      ...options
    }),
    /**
     * Makes a method of the client's handle: it encodes its template, and passes that to `call`. The result is untyped
     * here, and gets its type from the interface of the space.
     */
    method:
      <R>(call: (payload: WithTemplate) => Effect.Effect<unknown, StoreError, R>) =>
      (template: unknown): Effect.Effect<any, StoreError, R> => {
        if (!Array.isArray(template)) return Effect.fail(invalid(name, "it is not an array"))
        return Effect.flatMap(Effect.all(Array.from(template, fieldToData)), (data) => {
          const wrong = data.indexOf(undefined)
          if (wrong < 0) return call({ template: JSON.stringify(data) })
          const why = `field ${wrong} is a value that the space's Schema does not allow there, or a Schema or a function that the server does not know. For these, use where(predicate)`
          return Effect.fail(invalid(name, why))
        })
      }
  }
}

export type Templates = ReturnType<typeof templatesOf>
