/** Lets a store begin its next epoch. */
import * as Effect from "effect/Effect"
import type { Backend } from "@weft/domain/Backend"

export const raiseEpoch = (backend: Backend["Service"]) =>
  Effect.flatMap(backend.read({ keys: [], ranges: [] }), ({ version }) => backend.raiseEpoch!(version))
