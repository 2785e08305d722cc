/** Limits how fast tokens can be guessed at the login of the dashboard (`login.ts`). Pure. */

/** The maximum number of wrong tokens that one address may send within `windowMillis`. */
export const maxWrongTokens = 10

const windowMillis = 60_000

/**
 * The maximum number of addresses that have a count of their own. All further addresses share one count, so an attacker
 * gains little by using many addresses.
 */
const maxAddresses = 1_000

export class LoginLimit {
  private readonly counts = new Map<string | undefined, number>()
  private endMillis = Number.NEGATIVE_INFINITY

  /**
   * Counts a login before its token is checked, so concurrent ones can't slip past. Call `undo` if the token is right.
   * If the address has reached its limit, returns how long it must wait instead. `address` is `undefined` if unknown.
   */
  count(
    address: string | undefined,
    nowMillis: number
  ): { readonly undo: () => void } | { readonly waitMillis: number } {
    const counts = this.counts
    if (nowMillis >= this.endMillis) {
      counts.clear()
      this.endMillis = nowMillis + windowMillis
    }
    const key = counts.has(address) || counts.size < maxAddresses ? address : undefined
    const count = counts.get(key) ?? 0
    if (count >= maxWrongTokens) return { waitMillis: this.endMillis - nowMillis }
    counts.set(key, count + 1)
    return { undo: () => void counts.set(key, Math.max(0, (counts.get(key) ?? 0) - 1)) }
  }
}
