/** Runs generated histories of Schema changes on a store behind a server. */
import * as Effect from "effect/Effect"
import { it } from "vitest"
import { checkHistories } from "@weft/domain/test/SchemaHistories"
import { openRemote } from "../support/connection.ts"

let stores = 0

it("on a served store: generated histories of Schema changes", async () => {
  await Effect.runPromise(checkHistories({ layer: () => openRemote(`histories ${++stores}`), histories: 12 }))
})
