/**
 * Copies the nodes of a Schema's AST. `keyOrder.ts`, `json/JsonCodec.ts` and others rewrite Schemas with these helpers.
 */

type Changes<A> = { readonly [K in keyof A]?: unknown }

/**
 * Copies a node of a Schema's AST with some properties changed. Effect exports no function for that, and does the same
 * internally.
 */
export const copy = <A extends object>(node: A, changes: Changes<A>): A =>
  Object.assign(Object.create(Object.getPrototypeOf(node)), node, changes)

/** Returns the same node if the changes change nothing. */
export const changed = <A extends object>(node: A, changes: Changes<A>): A =>
  Object.entries(changes).every(([name, value]) => node[name as keyof A] === value) ? node : copy(node, changes)

export const mapOrSame = <A>(all: ReadonlyArray<A>, f: (each: A) => A): ReadonlyArray<A> => {
  const mapped = all.map((each) => f(each))
  return mapped.every((each, i) => each === all[i]) ? all : mapped
}
