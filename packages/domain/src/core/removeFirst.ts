/**
 * Removes the first `count` items. It has a fast path for a list of one item, the usual case without concurrent
 * commits: `pop` avoids the 3 kB of V8's runtime code that `shift` or `splice` would run.
 */
export const removeFirst = (items: Array<unknown>, count = 1): void => {
  if (count !== 1) items.splice(0, count)
  else if (items.length === 1) items.pop()
  else items.shift()
}
