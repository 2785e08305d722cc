/** A module for `weft serve --module` whose store has a setting. Its set appends that setting to each element. */
import { Context, Effect, Layer, Schema, SchemaGetter } from "effect"
import { DSet, Store } from "@weft/domain"

const Suffix = Context.Reference("test/Suffix", { defaultValue: () => "default" })

const value = Schema.String.pipe(
  Schema.decode({
    decode: SchemaGetter.passthrough(),
    encode: SchemaGetter.transformEffect((text: string) => Effect.map(Suffix, (suffix) => `${text} ${suffix}`))
  })
)

export const names = DSet.make("names", { value })

export const layer = Layer.provideMerge(Store.layer(), Layer.succeed(Suffix, "of the module"))
