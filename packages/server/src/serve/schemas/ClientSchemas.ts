/**
 * What a server knows of the Schemas with which a client has declared a collection, if they differ from its own.
 *
 * A call has the digest of their signature (`protocol/calls/signatures.ts`). If the server knows no such signature, it
 * refuses the copy with `Unconfirmed`, and the client sends the text. The server keeps that text with the connection.
 * A digest is easy to forge, so no other connection may rely on it.
 */
import * as Effect from "effect/Effect"
import * as Result from "effect/Result"
import * as Schema from "effect/Schema"
import type { AST } from "effect/SchemaAST"
import { murmur3 } from "@weft/domain/core/keys/murmur3"
import { forWire, type Shape } from "@weft/domain/core/values/Shape"
import { jsonDifferences } from "@weft/domain/core/values/ShapeDifference"
import { Layouts } from "@weft/domain/core/values/ShapeLayout"
import { docChildOf } from "@weft/domain/internal/client"
import { sharedByCopies } from "@weft/domain/internal/copies"
import type { Described, Path } from "../../collections/Kind.ts"
import { nullPositionsOf, outlineOf } from "../../protocol/calls/nulls.ts"
import type { Shapes, Signature } from "../../protocol/calls/signatures.ts"
import { Unconfirmed } from "../../protocol/calls/Unconfirmed.ts"
import { CurrentAccount } from "../limits/Memory.ts"
import { hasCheckOfFields, mayRecover } from "./acceptance.ts"
import { haveSameFields } from "./counterparts.ts"
import { Pairing, type Purpose } from "./Pairing.ts"
import { cachedByText, isTooLong } from "./verdicts.ts"

export class ClientSchemas {
  /** Whether the client can read every value. */
  readonly readsAll: boolean
  /** Whether it knows every field. */
  readonly knowsAll: boolean
  /** What `null` means in its JSON (`protocol/calls/nulls.ts`). */
  readonly outline: string
  private readonly own: Pick<Described, "fields" | "signature">
  private readonly shape: Shape
  private readonly layouts: Layouts
  private readonly pairings: Partial<Record<Purpose, Pairing>> = {}

  /** Throws if the text is malformed. */
  constructor(own: Pick<Described, "fields" | "signature">, text: string) {
    const [server, client] = [own.signature().text, text].map((each) => (JSON.parse(each) as Shapes).payload)
    this.own = own
    this.shape = client!
    this.layouts = new Layouts(client!)
    this.outline = outlineOf(nullPositionsOf(client!, this.layouts))
    this.knowsAll = haveSameFields(server!, client!)
    this.readsAll = jsonDifferences(server!, client!, "").length === 0 && (this.knowsAll || !hasCheckOfFields(client!))
  }

  private shapeAt(path: Path): Shape | undefined {
    return path.reduce<Shape | undefined>((above, key) => {
      const struct = above && this.layouts.members(above).find((member) => member.t === "struct")
      return struct && (Object.hasOwn(struct.fields, key) ? struct.fields[key]!.shape : struct.index[0]?.[1])
    }, this.shape)
  }

  /** Whether the client knows a path that the server has, but not all fields below it. */
  lacksFieldsAt([root, ...keys]: Path): boolean {
    const shape = this.shapeAt([root, ...keys])
    const ast = keys.reduce((above: AST, key) => docChildOf(above, key)!, this.own.fields[root]!.ast)
    return shape !== undefined && !haveSameFields(forWire({ ast }), shape)
  }

  /** Returns the server's Schema at a path, rewritten for this client. Throws if either side lacks that path. */
  schemaAt([root, ...keys]: Path, purpose: Purpose): Schema.Codec<unknown, unknown, any, any> {
    const ast = keys.reduce((above: AST, key) => docChildOf(above, key)!, this.own.fields[root]!.ast)
    const shape = this.shapeAt([root, ...keys])!
    const pairing = (this.pairings[purpose] ??= new Pairing(this.layouts, purpose, mayRecover(this.shape)))
    return Schema.make(pairing.pair(ast, shape))
  }
}

/** `equal`: the client has the server's Schemas, or does not name its own. `opaque`: the server can't use the text. */
export type Client = ClientSchemas | "equal" | "opaque"

const parse = cachedByText<Client>()

const clientOf = (own: Described, text: string): Client => {
  if (text === own.signature().text) return "equal"
  return parse(own.signature(), text, () =>
    Result.getOrElse(
      Result.try(() => new ClientSchemas(own, text)),
      () => "opaque"
    )
  )
}

/** For each connection and collection, the last signature. Its text is empty if that is too long. */
const connections = sharedByCopies(
  "clientSignatures",
  () => new WeakMap<object, Map<Described, Pick<Signature, "digest" | "text">>>()
)

const remember = (own: Described, connection: object, given: string) => {
  const [digest, text] = [murmur3(given), isTooLong(given, own.signature()) ? "" : given]
  return Effect.map(CurrentAccount, (account) => {
    const signatures = connections.get(connection) ?? new Map()
    account?.add(2 * (text.length - (signatures.get(own)?.text.length ?? 0)))
    connections.set(connection, signatures.set(own, { digest, text }))
    return clientOf(own, text)
  })
}

/** Returns the outline of a client that sends none, if it has sent its signature on this connection. */
export const rememberedOutline = (own: Described, connection: object): string | undefined => {
  const known = connections.get(connection)?.get(own)
  const client = known && clientOf(own, known.text)
  return typeof client === "object" ? client.outline : undefined
}

const equal = Effect.succeed<Client>("equal")

/** Finds the Schemas that the header of a call names. Run it only for a caller with the permission. */
export const clientSchemas = (
  own: Described,
  connection: object,
  header: string | undefined
): Effect.Effect<Client, Unconfirmed> => {
  if (header === undefined || Number(header) === own.signature().digest) return equal
  if (header.startsWith("{")) return remember(own, connection, header)
  return Effect.suspend(() => {
    const known = connections.get(connection)?.get(own)
    return known?.digest === Number(header)
      ? Effect.succeed(clientOf(own, known.text))
      : Effect.fail(Unconfirmed.make({}))
  })
}
