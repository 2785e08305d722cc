/** What a backend checks before it touches its data, if that outlives the process or comes from other processes. */
import * as Effect from "effect/Effect"
import { checkFormat } from "../../backend/format/formatCheck.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import { selfCheck } from "./selfCheck.ts"

/** Fails with `UnsupportedEffect` if the installed Effect has other internals, or another format of values. */
export const checkEffect: Effect.Effect<void, StoreError> = Effect.andThen(selfCheck, checkFormat)
