/** A migration: the old Schema of a collection's values, and a function that converts them to the current one. */
import type * as Schema from "effect/Schema"
import { checkOptions } from "../../../backend/input/knownOptions.ts"
import type { Shape } from "../../../core/values/Shape.ts"
import type { Codec } from "../codec/Codec.ts"

/** Converts values of an old Schema to the current one. */
export interface Migration<in out From, out To> {
  /** The Schema that the stored values were written under. */
  readonly from: Schema.Constraint
  /** Converts a decoded value of `from` to the current Schema. It must be deterministic. */
  readonly up: (value: From) => To
  /** Whether `from` is a later Schema than the current one. `migrationBack` sets it. */
  readonly isBack?: boolean | undefined
  /**
   * Only for a reverse migration. Gets a value of the later Schema, and returns it together with what it becomes when
   * it is converted to the current Schema and back again. `"allowLoss"` if the application accepts any difference.
   * `migrationBack` sets it.
   */
  readonly roundTrip?: ((value: From) => readonly [before: unknown, after: unknown]) | "allowLoss" | undefined
}

/** Says when a process may update or move a value that it reads through a reverse migration. By default, never. */
export interface BackOptions<Later, Current> {
  /**
   * The function of the later version's `migration`. With it, a value may be updated if converting it down and up again
   * loses nothing: `up(down(value))` equals the value. For other values, the update fails with `Undecodable`.
   */
  readonly up?: ((value: Current) => Later) | undefined
  /** Lets every update succeed. Whatever `down` drops is then lost. */
  readonly allowLoss?: boolean | undefined
}

/**
 * Creates a migration, for the option `migrations` of a collection. `from` is the Schema that old values were written
 * under. `up` converts them to the collection's current Schema in one step: migrations are not chained. It runs at each
 * read of an old value until `Migrations.migrate` has rewritten it, so it must always give the same result.
 * `Migrations.check` tests that.
 *
 * A top-level field that keeps its name and its Schema must keep its value, or the read fails with `Undecodable`. So
 * indexes by such fields need not be rebuilt. If the meaning of a field changes, give the field a new name.
 *
 * A migration runs for every stored Schema whose values match `from`, even if they also match the current one. If
 * several match, the one with the narrowest `from` wins, then the first. If `up` throws, or its result is invalid, the
 * read fails with `Undecodable`. An application whose Schema is `from` can't read what yours writes, unless it has a
 * `migrationBack`.
 *
 * Every operation fails with `SchemaMismatch`, and changes nothing, in these cases:
 * - `from` has the same shape as the current Schema, or as another `from`. The store could not tell old values from new
 *   ones. To turn euros into cents, also rename the field. Only `(value) => value` from the current Schema
 *   is ignored, because it would change nothing.
 * - The collection has had the current Schema before `from`. The store could not tell this release from a rollback.
 *   Make the Schema new with `.annotate({ storedVersion: 2 })`, and keep that annotation. If `from` is a later Schema,
 *   use `migrationBack`.
 * - The migration matches no stored Schema, while older values would be read without any migration. Its `from` is then
 *   wrong, or the store has missed a release and needs a further migration. The error lists the differences. This is
 *   only a warning if there are no such values, or if the store has the current Schema, apart from `storedVersion`.
 */
export const migration = <S extends Schema.Constraint, B>(
  from: S,
  up: (value: S["Type"]) => B
): Migration<S["Type"], B> => ({
  from,
  up
})

/**
 * Creates a migration from a later Schema of the application to the current one, for the option `migrations`. Deploy it
 * before that Schema, so that both versions can run at the same time, and you can roll back.
 *
 * It converts the values that were written under `from`, and those that match `from` but not the current Schema. So it
 * never touches what this version could read before. Unlike a `migration`, it need not match any stored Schema, and it
 * changes no index. To undo a finished migration, pass the collection to `Migrations.migrate`.
 *
 * `down` may drop something, such as a new required field. An update would then reset that field. So `set`, updates,
 * moves and `migrate` fail with `Undecodable` for a later value, unless `options` permit them. `getAndSet` and `remove`
 * discard such a value.
 */
export const migrationBack = <S extends Schema.Constraint, B>(
  from: S,
  down: (value: S["Type"]) => B,
  options: BackOptions<S["Type"], B> = {}
): Migration<S["Type"], B> => {
  checkOptions("Migrations.migrationBack", options, { up: true, allowLoss: true })
  const { allowLoss, up } = options
  return {
    from,
    up: down,
    isBack: true,
    roundTrip: allowLoss === true ? "allowLoss" : up && ((value) => [value, up(down(value))])
  }
}

/** Whether a function is `(value) => value`. Only its source can prove that for all values. */
export const isIdentity = (up: Migration<never, unknown>["up"]): boolean =>
  /^\(?\s*([\w$]+)\s*\)?\s*=>\s*\1\s*$/.test(Function.prototype.toString.call(up))

/** A migration with the codec of its old Schema. */
export interface PreparedMigration extends Migration<any, unknown> {
  readonly shape: Shape
  readonly codec: Codec<unknown>
}
