/**
 * Adds an item to a list that usually stays short, and returns the list to keep, which may be a new one. At the first
 * `push`, V8 would allocate room for 17 more items. An empty list is never changed, so it may be shared.
 */
export const pushed = <A>(list: Array<A> | undefined, item: A): Array<A> => {
  if (list === undefined || list.length === 0) return [item]
  list.push(item)
  return list
}
