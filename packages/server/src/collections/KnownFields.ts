/**
 * Keeps an older client from losing fields that only the server knows. The client reads a value without them, so its
 * update would remove them. So each update names the fields of the client's Schema. The server refuses the update if the
 * stored value has another one.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as SchemaAST from "effect/SchemaAST"
import { JsonCodec } from "@weft/domain/internal"
import { undecodable } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"

/** The field of a payload. It has the `paths` of the client. A client without it says that it knows all fields. */
export const knownField = { known: Schema.optionalKey(Schema.Array(Schema.String)) }

/** Lists the paths of all fields, such as `.address.city`. Arrays, records and other containers add nothing to a path. */
const pathsOf = (ast: SchemaAST.AST, path: string, above: ReadonlyArray<SchemaAST.AST>): ReadonlyArray<string> => {
  if (above.includes(ast)) return []
  const inner = (part: SchemaAST.AST, at = path) => pathsOf(part, at, [...above, ast])
  if (ast.encoding !== undefined) return inner(ast.encoding.at(-1)!.to)
  switch (ast._tag) {
    case "Objects":
      return [
        ...ast.propertySignatures.flatMap(({ name, type }) => {
          const at = `${path}.${String(name)}`
          return [at, ...inner(type, at)]
        }),
        ...ast.indexSignatures.flatMap(({ type }) => inner(type))
      ]
    case "Arrays":
      return [...ast.elements, ...ast.rest].flatMap((part) => inner(part))
    case "Union":
      return ast.types.flatMap((part) => inner(part))
    case "Declaration":
      return ast.typeParameters.flatMap((part) => inner(part))
    case "Suspend":
      return above.filter(SchemaAST.isSuspend).length < maxRecursion ? inner(ast.thunk()) : []
    default:
      return []
  }
}

/** A recursive Schema may make a new node at each level, so the walk needs an end of its own. */
const maxRecursion = 3

export class KnownFields {
  readonly #schema: Schema.Constraint
  #paths: ReadonlyArray<string> | undefined

  constructor(schema: Schema.Constraint) {
    this.#schema = schema
  }

  get paths(): ReadonlyArray<string> {
    return (this.#paths ??= [...new Set(pathsOf(this.#schema.ast, "", []))])
  }

  /**
   * Runs an update of a client, unless the value that it replaces has a field that the client does not know. Runs `read`
   * only if the client lacks a field of the Schema. Both must be in one transaction.
   */
  guard<A>(
    name: string,
    { known }: { readonly known?: ReadonlyArray<string> },
    read: () => Effect.Effect<Option.Option<unknown>, StoreError, any>,
    update: Effect.Effect<A, StoreError, any>
  ): Effect.Effect<A, StoreError, any> {
    const ofClient = new Set(known ?? this.paths)
    if (this.paths.every((path) => ofClient.has(path))) return update
    return Effect.gen({ self: this }, function* () {
      const current = yield* read()
      if (Option.isNone(current)) return yield* update
      // The value was just decoded with this Schema.
      const json = yield* Effect.orDie(Schema.encodeUnknownEffect(JsonCodec.of(this.#schema))(current.value))
      const unknown = this.#firstUnknown(json, "", ofClient)
      if (unknown === undefined) return yield* update
      return yield* undecodable(
        `A value of ${JSON.stringify(name)} has the field ${unknown.slice(1)}, which this client does not know and its update would lose. ` +
          "Nothing was written. Use a newer client. To discard the field, set the value",
        { key: name }
      )
    })
  }

  /** A key of an object that is no field belongs to a record or another container, so it leaves the path as it is. */
  #firstUnknown(json: unknown, path: string, ofClient: ReadonlySet<string>): string | undefined {
    if (typeof json !== "object" || json === null) return undefined
    for (const [key, part] of Object.entries(json)) {
      const isField = !Array.isArray(json) && this.paths.includes(`${path}.${key}`)
      const at = isField ? `${path}.${key}` : path
      const found = isField && !ofClient.has(at) ? at : this.#firstUnknown(part, at, ofClient)
      if (found !== undefined) return found
    }
    return undefined
  }
}
