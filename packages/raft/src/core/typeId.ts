/**
 * Gives a class a type id, and returns the test for it: `static readonly is = typeId(this, "Name")`. A bundler may
 * evaluate this package twice in one process, and `instanceof` would be false for the objects of the other copy.
 */
export const typeId = <A>(Class: { readonly prototype: A }, name: string): ((value: unknown) => value is A) => {
  const id = Symbol.for(`@weft/raft/${name}`)
  Object.defineProperty(Class.prototype, id, { value: true })
  return (value): value is A => typeof value === "object" && value !== null && id in value
}
