/**
 * Removes the first `count` items. A commit without concurrent ones leaves a list of one item. `pop` empties that list
 * without the 3 kB of V8's runtime code that `shift` or `splice` would run.
 */
export const removeFirst = (items: Array<unknown>, count = 1): void => {
  if (count !== 1) items.splice(0, count)
  else if (items.length === 1) items.pop()
  else items.shift()
}
