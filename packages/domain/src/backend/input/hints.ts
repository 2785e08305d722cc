/**
 * Puts advice into the compiler's messages. The compiler prints the type that it has expected, and so the text of a
 * `Hint` in that type. A hint accepts every value, so it refuses no correct program.
 */
import type * as Schema from "effect/Schema"

declare const hint: unique symbol

/** Advice for a compiler error. No property holds the text, so types with different hints stay compatible. */
export interface Hint<_Text extends string> {
  readonly [hint]?: never
}

type WrapFields = "This must be a Schema. Wrap fields in Schema.Struct"
export type WrapParts = "This must be a Schema. For several parts, use Schema.Tuple"

/**
 * For an option that takes a Schema. Without the hint, plain fields only "do not exist in type 'Constraint'". The tuple
 * keeps the compiler from printing the name of this alias instead of the text.
 */
export type SchemaHint = [Hint<WrapFields>][0]

/** The same for a key or a tuple. */
export type TupleHint = [Hint<WrapParts>][0]

/**
 * Refuses a Schema that needs services, in the words of `Why`. If the option was not a Schema at all, the compiler
 * takes `Schema.Constraint` for `S`, which seems to need services, too. Then `Advice` is shown instead.
 */
export type RefuseServices<S, Why, Advice extends string = WrapFields> = Schema.Constraint extends S
  ? { readonly [Text in Advice]: never }
  : Why
