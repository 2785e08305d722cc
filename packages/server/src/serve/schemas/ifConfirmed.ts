/** The server's side of `collections/writes/readFirst.ts`: commits a write only if its client can read the result. */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { JsonCodec } from "@weft/domain/internal"
import { isUnchangedFrom } from "../../collections/writes/nondeterministic.ts"
import type { Part, ServerCall } from "../../collections/Kind.ts"
import { Unconfirmed } from "../../protocol/calls/Unconfirmed.ts"
import { catchDecoderDefect } from "../../protocol/decoderDefects.ts"
import { wire } from "../../protocol/Wire.ts"
import type { Client, ClientSchemas } from "./ClientSchemas.ts"
import type { Options } from "./Pairing.ts"

export const isCertainToRead = (client: ClientSchemas, parts: ReadonlyArray<Part>) => {
  let isCertain = true
  // With excess fields, a union could choose another member than the one that is sent.
  const options: Options = { onExcessProperty: "error", onDoubt: () => void (isCertain = false) }
  const test = ([path, value]: Part) => Schema.encodeEffect(client.schemaAt(path, "read"))(value, options)
  const tested = catchDecoderDefect(Effect.forEach(parts, test, { discard: true }), Effect.fail)
  return Effect.map(Effect.isSuccess(tested), (isEncoded) => isEncoded && isCertain)
}

export const ifConfirmed =
  (name: string, schemas: Effect.Effect<Client>): ServerCall["ifConfirmed"] =>
  (confirmed, success, partsOf, write) =>
    Effect.flatMap(schemas, (client) => {
      if (client === "equal" || (client !== "opaque" && client.readsAll)) return write
      return Effect.tap(
        write,
        Effect.fnUntraced(function* (result) {
          if (client !== "opaque" && (yield* isCertainToRead(client, partsOf(result)))) return
          const codec = JsonCodec.of(wire<unknown>(success))
          const decode = (json: Schema.Json) => Effect.option(Schema.decodeEffect(codec)(json))
          // Encoding can't fail, because the values were just decoded with this Schema.
          const encode = Effect.orDie(Effect.suspend(() => Schema.encodeEffect(codec)(result)))
          if (confirmed !== undefined && (yield* isUnchangedFrom(name, confirmed, encode, decode))) return
          // The cast hides an error that only the client's connection sees.
          return yield* Effect.fail(Unconfirmed.make({ result: yield* encode }) as never)
        })
      )
    })
