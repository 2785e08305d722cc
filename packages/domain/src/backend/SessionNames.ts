/**
 * Makes the ids of sessions, and the client ids of engines. The store deduplicates commits by these names, so a name
 * must never be used twice, in any process.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Random from "effect/Random"

/** 64 characters: six bits each. */
const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"

/** Characters of a name: 132 random bits. */
const length = 22

/** Uses the platform's cryptographic source, even if `Random` has a seed. */
const unique: Effect.Effect<string> = Effect.sync(() =>
  Array.from(globalThis.crypto.getRandomValues(new Uint8Array(length)), (byte) => alphabet[byte & 63]!).join("")
)

/**
 * Makes names by Effect's `Random`, so that a simulation can repeat them. Never use it in production: two processes
 * with the same seed would take each other's commits for their own.
 */
export const fromRandom: Effect.Effect<string> = Effect.gen(function* () {
  let name = ""
  for (let i = 0; i < length; i++) name += alphabet[yield* Random.nextIntBetween(0, 64, { halfOpen: true })]!
  return name
})

/** Returns a new name. Default: the platform's cryptographic source. */
export const SessionNames = Context.Reference<Effect.Effect<string>>("@weft/domain/SessionNames", {
  defaultValue: () => unique
})
