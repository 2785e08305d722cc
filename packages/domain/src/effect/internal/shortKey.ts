/**
 * Makes keys of a limited length from strings of any length. A key in a store can have 4,096 bytes.
 *
 * Effect's interfaces accept strings of any length as keys and names. The layers in `effect/` shorten them with this
 * function.
 */
import * as Digest from "effect/crypto/Digest"
import * as Effect from "effect/Effect"

/** Longest string that is a key as it is, in characters. Each takes at most three bytes. */
const maxCharacters = 500

/**
 * Returns a short string as it is, and a long one as its SHA-256 digest. The digest is padded to more than
 * `maxCharacters`, so it can't equal a short string. A string that is not well-formed stays as it is, so that the store
 * refuses it.
 */
export const shortKey = (text: string): Effect.Effect<string> =>
  text.length <= maxCharacters || !text.isWellFormed()
    ? Effect.succeed(text)
    : Digest.Digest.use((digest) => digest.digestHex(Digest.sha256, new TextEncoder().encode(text))).pipe(
        Effect.map((hex) => hex.padEnd(maxCharacters + 1)),
        Effect.provide(Digest.layerWebCrypto)
      )
