/**
 * Lets any step of the fast codec give up. The codec supports only the common cases, and leaves all others to
 * `SchemaBinary` (`FastCodec.ts`). `FastParser.ts` leaves them to Effect's parser in the same way.
 */

/** Made once, because nobody reads its stack. */
const declined = new Error("The fast codec leaves this to SchemaBinary")

/** Leaves a Schema, a value or some bytes to `SchemaBinary`. */
export const decline = (): never => {
  throw declined
}
