/** How any step of the fast codec gives up. */

/** Made once, because nobody reads its stack. */
const declined = new Error("The fast codec leaves this to SchemaBinary")

/** Leaves a Schema, a value or some bytes to `SchemaBinary`. */
export const decline = (): never => {
  throw declined
}
