/**
 * Lets the compiler find a misspelt field in the result of a callback, as in `(user) => ({ ...user, nmae })`. TypeScript
 * looks for excess fields only in a literal whose type is declared, and a Schema drops the fields that it lacks.
 */
import type * as Option from "effect/Option"

type Primitive = string | number | bigint | boolean | symbol | null | undefined

/** The types of the field `Name` in the members of `V`. A type without fields, such as `object`, allows any field. */
type FieldOf<V, Name extends string | number> = V extends Primitive
  ? never
  : [keyof V] extends [never]
    ? unknown
    : Name extends keyof V
      ? V[Name]
      : `${Name}` extends keyof V
        ? V[`${Name}`]
        : never

type HasField<V, Name extends string | number> = V extends Primitive
  ? never
  : [keyof V] extends [never]
    ? true
    : Name | `${Name}` extends infer Each
      ? Each extends keyof V
        ? true
        : never
      : never

/** The type of what a container holds, or `never` for another type. */
type ContentOf<V> =
  V extends ReadonlyArray<infer A>
    ? A
    : V extends Option.Some<infer A>
      ? A
      : V extends ReadonlyMap<unknown, infer A>
        ? A
        : never

/** The key of an index signature stands for all entries of a record, and is no name. */
type IsName<Key extends PropertyKey> = {} extends Record<Key, unknown> ? false : true

/**
 * The names of the fields of `Given` that no member of `V` has. Only object literals count: an interface or a class has
 * no implicit index signature. `Depth` ends the search in a recursive type.
 */
type Excess<Given, V, Depth extends ReadonlyArray<unknown> = []> = unknown extends V | Given
  ? never
  : Depth["length"] extends 8
    ? never
    : Given extends Primitive
      ? never
      : Given extends ReadonlyArray<unknown> | Option.Some<unknown> | ReadonlyMap<unknown, unknown>
        ? [ContentOf<V>] extends [never]
          ? never
          : Excess<ContentOf<Given>, ContentOf<V>, [...Depth, unknown]>
        : Given extends Readonly<Record<string, unknown>>
          ? { [Name in keyof Given]-?: ExcessAt<Given[Name], V, Name, Depth> }[keyof Given]
          : never

type ExcessAt<Given, V, Name, Depth extends ReadonlyArray<unknown>> = Name extends string | number
  ? [HasField<V, Name>] extends [never]
    ? IsName<Name> extends true
      ? Name
      : never
    : Excess<Given, FieldOf<V, Name>, [...Depth, unknown]>
  : never

/**
 * In generic code, the compiler can't evaluate `Excess`. It then takes a conditional type for its branch that is not
 * `any`. So such code counts as free of excess fields, and compiles.
 */
type AnyIfSome<Names> = [Names] extends [never] ? never : any

/**
 * `unknown` if the type `V` has all fields of `Given`, at any depth. Otherwise a type that no function has, and whose
 * text names the other fields. Let the callback return `Given | V`, so that a bare `new Set()` gets its type from `V`.
 */
export type KnownFields<Given, V> = [AnyIfSome<Excess<Given, V>>] extends [never]
  ? unknown
  : { readonly "The Schema lacks this field, so it would not be stored": Excess<Given, V> }
