/**
 * Recognizes the instances of a class, whichever copy of Weft has made them. A bundler may evaluate Weft twice in one
 * process. Then each class exists twice, and `instanceof` would be false for the objects of the other copy.
 */

/** The key of the type id. It is a symbol, so that no data decoded from a store or a connection can have it. */
const TypeId = Symbol.for("@weft/TypeId")

/**
 * Gives a class a type id, and returns the test for it: `static readonly is = typeId(this, "Name")`. The id is on the
 * prototype, so an instance costs no more. A subclass with an id of its own loses that of its parent.
 */
export const typeId = <A>({ prototype }: { readonly prototype: A }, id: string): ((value: unknown) => value is A) => {
  Object.defineProperty(prototype, TypeId, { value: id })
  return (value): value is A =>
    typeof value === "object" && value !== null && (value as { readonly [TypeId]?: string })[TypeId] === id
}
