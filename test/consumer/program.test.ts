/** Runs the user's program on our store in memory and on a third party's. */
import { it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import { Store } from "@weft/domain"
import { layer, program } from "./main.ts"
import * as ThirdParty from "./ThirdPartyBackend.ts"

it.live("runs on a store in memory", () => Effect.provide(program, layer))
it.live("runs unchanged on a third party's store", () => Effect.provide(program, Store.layer(ThirdParty.layer())))
