/** Like `shift`, which calls into the runtime of V8 when it empties an array. That costs a lone commit 3 kB of code. */
export const removeFirst = (items: Array<unknown>): void => void (items.length === 1 ? items.pop() : items.shift())
