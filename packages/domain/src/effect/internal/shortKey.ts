/** Makes keys of a limited length from strings of any length. A key in a store can have 4,096 bytes. */
import * as Digest from "effect/crypto/Digest"
import * as Effect from "effect/Effect"

/** Longest string that is a key as it is, in characters. Each takes at most three bytes. */
const maxCharacters = 500

/**
 * Returns a key for any string. No other string has the same one: a digest is padded to a length that no string keeps.
 * A string that is not well-formed stays as it is, so that the store refuses it.
 */
export const shortKey = (text: string): Effect.Effect<string> =>
  text.length <= maxCharacters || !text.isWellFormed()
    ? Effect.succeed(text)
    : Digest.Digest.use((digest) => digest.digestHex(Digest.sha256, new TextEncoder().encode(text))).pipe(
        Effect.map((hex) => hex.padEnd(maxCharacters + 1)),
        Effect.provide(Digest.layerWebCrypto)
      )
