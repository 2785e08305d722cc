/**
 * Deep-copies a payload. A browser client keeps it for as long as a call waits or a query is open, and a form may
 * change its object meanwhile. Instances of classes other than `Map`, `Set`, `Date` and `Uint8Array` are not copied.
 * `structuredClone` would drop their class, and refuses the proxies of Vue and Svelte.
 */
export const copyOf = <A>(payload: A): A => {
  // A field that the Schema does not have may lead to a cycle.
  const copies = new Map<object, object>()
  const copyFields = (from: object, to: object): object => {
    copies.set(from, to)
    for (const [name, field] of Object.entries(from)) Reflect.set(to, name, copy(field))
    return to
  }
  const copy = (value: any): any => {
    if (typeof value !== "object" || value === null) return value
    if (copies.has(value)) return copies.get(value)
    switch (Object.getPrototypeOf(value)) {
      case null:
      case Object.prototype:
        return copyFields(value, { ...value })
      case Array.prototype:
        return copyFields(value, [...value])
      case Map.prototype:
        return new Map(Array.from(value, copy))
      case Set.prototype:
        return new Set(Array.from(value, copy))
      case Date.prototype:
        return new Date(value)
      case Uint8Array.prototype:
        return value.slice()
      default:
        return value
    }
  }
  return copy(payload)
}
