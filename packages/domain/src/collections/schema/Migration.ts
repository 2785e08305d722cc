/** A migration: the old Schema of a collection's values, and a function that converts them to the current one. */
import type * as Schema from "effect/Schema"
import type { Shape } from "../../core/values/Shape.ts"
import type { Codec } from "./Codec.ts"

/** Converts values of an old Schema to the current one. */
export interface Migration<in out From, out To> {
  readonly from: Schema.Constraint
  readonly up: (value: From) => To
}

/**
 * Makes a migration, for the option `migrations` of a collection. `from` is the Schema that old values were written
 * under. `up` converts them to the collection's current Schema in one step: migrations are not chained. It runs at each
 * read of an old value until `Migrations.migrate` has rewritten it, so it must always give the same result.
 *
 * A migration runs for every stored Schema whose values fit `from`, even if they also fit the current one. If several
 * match, the one with the narrowest `from` wins, then the first. If `up` throws, or its result does not fit, the read
 * fails with `Undecodable`. An application whose Schema is `from` can't read what yours writes, unless it has a
 * migration back.
 *
 * Every operation fails with `SchemaMismatch`, and changes nothing, in these cases:
 * - `from` has the same shape as the current Schema, or as another `from`. The store could not tell old values from new
 *   ones. To turn euros into cents, also rename the field or add one. Only `(value) => value` from the current Schema
 *   is ignored, because it would change nothing.
 * - The migration matches no stored Schema, and old values would be read without it. The error lists the differences.
 *   If no values would, or once the current Schema has values, this is only a warning in the log and in `check`.
 */
export const migration = <S extends Schema.Constraint, B>(
  from: S,
  up: (value: S["Type"]) => B
): Migration<S["Type"], B> => ({
  from,
  up
})

/** Whether a function is `(value) => value`. Only its source can prove that for all values. */
export const isIdentity = (up: Migration<never, unknown>["up"]): boolean =>
  /^\(?\s*([\w$]+)\s*\)?\s*=>\s*\1\s*$/.test(Function.prototype.toString.call(up))

/** A migration with the codec of its old Schema. */
export interface PreparedMigration extends Migration<any, unknown> {
  readonly shape: Shape
  readonly codec: Codec<unknown>
}
