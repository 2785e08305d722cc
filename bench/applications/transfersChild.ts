/** A process with callers, for `transfers.ts` and `neighbour.ts`. */
import { serveApplication, below, range } from "../support/callers.ts"
import { childSettings } from "../support/children.ts"
import type { Address } from "../support/systems.ts"
import { openBank, type Style } from "./banks.ts"

const { accounts, style, ...address } = childSettings() as Address & {
  readonly accounts: number
  readonly style: Style
}
const bank = await openBank(address, style, accounts)
const added = range(accounts).map(() => 0)

serveApplication({
  ...bank,
  once: async () => {
    const [from, cents] = [below(accounts), 1 + below(100)]
    const to = (from + 1 + below(accounts - 1)) % accounts
    await bank.transfer({ from, to, cents })
    added[from]! -= cents
    added[to]! += cents
  },
  acknowledged: () => added
})
