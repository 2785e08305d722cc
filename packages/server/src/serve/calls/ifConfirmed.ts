/** The server's side of `collections/readFirst.ts`: commits a write only if its client can read the result. */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { JsonCodec } from "@weft/domain/internal"
import { isUnchangedFrom } from "../../collections/nondeterministic.ts"
import type { ServerCall } from "../../collections/Kind.ts"
import { Unconfirmed } from "../../protocol/calls/Unconfirmed.ts"
import { wire } from "../../protocol/Wire.ts"
import { verdictOn } from "./verdicts.ts"

export const ifConfirmed =
  (name: string): ServerCall["ifConfirmed"] =>
  ({ confirmed, reader }, signature, success, write) => {
    if (reader === undefined || reader === signature().digest) return write
    if (typeof reader === "string" && verdictOn({ name, signature }, reader).compatibility === "all") return write
    const codec = JsonCodec.of(wire<unknown>(success))
    const decode = (json: Schema.Json) => Effect.option(Schema.decodeEffect(codec)(json))
    return Effect.tap(
      write,
      Effect.fnUntraced(function* (result) {
        // Encoding can't fail, because the values were just decoded with this Schema.
        const encode = Effect.orDie(Effect.suspend(() => Schema.encodeEffect(codec)(result)))
        if (confirmed !== undefined && (yield* isUnchangedFrom(name, confirmed, encode, decode))) return
        return yield* Effect.fail(Unconfirmed.make({ result: yield* encode }))
      })
    )
  }
