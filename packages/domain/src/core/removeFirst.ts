/** Removes the first `count` items. `shift` and `splice` would each cost a lone commit 3 kB of code in the runtime of V8. */
export const removeFirst = (items: Array<unknown>, count = 1): void => {
  if (count !== 1) items.splice(0, count)
  else if (items.length === 1) items.pop()
  else items.shift()
}
