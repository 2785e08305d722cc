/**
 * Reports a broken rule of the Raft protocol, or of the simulation itself. This is a bug, so it is not a typed error.
 */
export class InvariantViolated extends Error {
  override readonly name = "InvariantViolated"
  /** The rule's text, with its source. It never varies, so failures of many seeds can be grouped by it. */
  readonly rule: string
  constructor(rule: string, detail: string) {
    super(`${rule}: ${detail}`)
    this.rule = rule
  }
}

/** Throws {@link InvariantViolated} unless `condition` holds. Computes the detail only on failure. */
export function invariant(condition: boolean, rule: string, detail: () => string): asserts condition {
  if (!condition) throw new InvariantViolated(rule, detail())
}
