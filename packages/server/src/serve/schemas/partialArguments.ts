/**
 * Keeps the call of a function by an old client from resetting the fields that this client does not know.
 *
 * For example, `saveAccount` stores its argument `account`, which has gained the field `plan`. The client sends none, so
 * the function gets the default. The server marks that object (`partialValues.ts` of `@weft/domain`). A map or a ref
 * that stores it then merges it with the stored value, as for the client's own `set` (`unknownFields.ts`).
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import { memoize } from "effect/Function"
import * as Predicate from "effect/Predicate"
import type { AST } from "effect/SchemaAST"
import type { Shape } from "@weft/domain/core/values/Shape"
import { docChildOf, markAsPartial, runSchema } from "@weft/domain/internal/client"
import { sharedByCopies } from "@weft/domain/internal/copies"
import { StoreError } from "@weft/domain/StoreError"
import type { Described, Member } from "../../collections/Kind.ts"
import { structOf } from "../../protocol/calls/payloads.ts"
import { outdated, type Shapes } from "../../protocol/calls/signatures.ts"
import { ClientSchemas } from "./ClientSchemas.ts"
import { mergeOf } from "./unknownFields.ts"
import { cachedByText, isTooLong } from "./verdicts.ts"

/** Turns the signature of a function into that of a collection whose values are the function's payloads. */
const asCollection = (text: string): string => {
  const value = { optional: false, shape: (JSON.parse(text) as Shapes).payload }
  return JSON.stringify({ payload: { t: "struct", fields: { value }, index: [] } satisfies Shape })
}

const describedOf = memoize(({ signature, table }: Member): Pick<Described, "fields" | "signature"> => {
  const own = { text: asCollection(signature!().text), digest: 0 }
  return { fields: { value: structOf(table["call"]!.payload) }, signature: () => own }
})

const cachedClient = cachedByText<ClientSchemas | undefined>()

/** Returns the Schemas of a client with this signature of a function, unless it knows all fields of the payload. */
const clientOfFunction = (member: Member, text: string): ClientSchemas | undefined => {
  const own = member.signature!()
  // A query stores nothing, and a workflow replaces no stored payload.
  if (member.table["call"]?.mode !== "write" || text === own.text || isTooLong(text, own)) return undefined
  return cachedClient(own, text, () => {
    try {
      const client = new ClientSchemas(describedOf(member), asCollection(text))
      return client.knowsAll ? undefined : client
    } catch {
      // The verdict on such a signature refuses the call.
      return undefined
    }
  })
}

/** For each connection, the functions of which its client lacks fields. It stops sending a signature once that is compared. */
const connections = sharedByCopies("functionSignatures", () => new WeakMap<object, Map<Member, ClientSchemas>>())

/** Remembers the signature of a function that a client has sent to be compared. */
export const noteSignature = (member: Member, connection: object, text: string): void => {
  const client = clientOfFunction(member, text)
  if (client !== undefined) connections.set(connection, (connections.get(connection) ?? new Map()).set(member, client))
}

/** Marks a payload, and the objects in its structs. `text` is the signature that the call carries, if any. */
export const markArguments = (member: Member, connection: object, text: string | undefined, payload: unknown): void => {
  const client = text === undefined ? connections.get(connection)?.get(member) : clientOfFunction(member, text)
  if (client === undefined) return
  const { name } = member
  const mark = (value: unknown, ast: AST | undefined, path: ReadonlyArray<string>): void => {
    if (ast === undefined || !Predicate.isObjectKeyword(value) || !client.lacksFieldsAt(["value", ...path])) return
    markAsPartial(value, (stored, context) => {
      const merged = runSchema(mergeOf(name, client)!(Effect.succeedSome(stored), value, { path }), context)
      if (Exit.isSuccess(merged)) return merged.value
      const error = Cause.squash(merged.cause)
      throw StoreError.is(error) ? error : outdated(name, "the server can't keep the fields that the client lacks")
    })
    for (const [key, part] of Object.entries(value)) mark(part, docChildOf(ast, key), [...path, key])
  }
  mark(payload, describedOf(member).fields["value"]!.ast, [])
}
