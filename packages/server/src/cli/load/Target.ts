/** Opens the map of a load: from the user's module, or else from what the store knows of it. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import { DMap } from "@weft/domain"
import * as Catalog from "@weft/domain/Catalog"
import { Description } from "@weft/domain/internal"
import { open } from "../collections.ts"
import { refuse } from "../common.ts"
import { loadModule } from "../servers/userModule.ts"
import type { Flags } from "./flags.ts"

export interface Target {
  readonly map: DMap.DMap<any, any, any>
  readonly key: Schema.Codec<unknown, unknown>
  readonly value: Schema.Codec<unknown, unknown>
  /** The services of the module's Schemas, and its named stores. */
  readonly services: Context.Context<never>
}

const targetOf = (map: unknown, services: Target["services"]): Target => {
  const { key, value } = Description.of(map)!
  // The cast is right for a `DMap`, and `services` has what its Schemas need.
  return { map, key, value, services } as Target
}

const fromCatalog = Effect.fnUntraced(function* ({ create, name, numberRows }: Flags) {
  const useModule = (why: string, orElse = "") =>
    refuse(
      `${why}. Nothing was written. Add --module FILE, where FILE exports the map ${JSON.stringify(name)}.${orElse}`
    )
  const found = Option.getOrUndefined(yield* Catalog.get(name))
  // Weft's own maps have their own Schemas.
  if (found === undefined && create && !name.startsWith("weft."))
    return targetOf(
      DMap.make(name, { key: numberRows ? Schema.Int : Schema.String, value: Schema.Json }),
      Context.empty()
    )
  if (found === undefined)
    return yield* useModule(
      `${JSON.stringify(name)} is not in this store yet`,
      " For a map without a Schema, add --create."
    )
  if (found.kind === "unreadable" && found.storedKind === "DMap")
    return yield* useModule(`Only its application can read the map: ${found.reason}`)
  const { handle, readOnly } = yield* open(name, "DMap")
  return readOnly === undefined ? targetOf(handle, Context.empty()) : yield* useModule(readOnly)
})

const fromModule = Effect.fnUntraced(function* (name: string, file: string) {
  const { layer, members } = yield* loadModule(file, "Nothing was written")
  const maps = Object.values(members).filter((member) => Description.of(member)?.kind === "DMap")
  const names = maps.map((map) => Description.of(map)!.base.name)
  if (names.includes(name)) return targetOf(maps[names.indexOf(name)], yield* Layer.build(layer))
  const others = names.length === 0 ? "" : ` It has ${names.join(", ")}.`
  return yield* refuse(`${file} exports no map named ${JSON.stringify(name)}. Nothing was written.${others}`)
})

export const openTarget = Effect.fnUntraced(function* (flags: Flags) {
  return Option.isSome(flags.module) ? yield* fromModule(flags.name, flags.module.value) : yield* fromCatalog(flags)
})
