/** A process with callers, for `transfers.ts`. */
import { answerAs, below, range } from "../support/callers.ts"
import { childSettings } from "../support/children.ts"
import type { Address } from "../support/systems.ts"
import { openBank, type Style } from "./banks.ts"

const ACCOUNTS = 10

const { style, ...address } = childSettings() as Address & { readonly style: Style }
const bank = await openBank(address, style, ACCOUNTS)
const added = range(ACCOUNTS).map(() => 0)

answerAs({
  ...bank,
  once: async () => {
    const [from, cents] = [below(ACCOUNTS), 1 + below(100)]
    const to = (from + 1 + below(ACCOUNTS - 1)) % ACCOUNTS
    await bank.transfer({ from, to, cents })
    added[from]! -= cents
    added[to]! += cents
  },
  acknowledged: () => added
})
