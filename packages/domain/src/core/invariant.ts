/** Checks what Weft's own code must always keep true. A violation is a bug in Weft, never bad input. */

/** Throws unless the condition holds. `rule` states the invariant in words. */
export function invariant(condition: boolean, rule: string): asserts condition {
  if (!condition) throw new Error(`Weft has broken an invariant: ${rule}. This is a bug in Weft. Please report it.`)
}
