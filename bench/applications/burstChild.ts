/** A process of `burst.ts`. */
import { setTimeout as sleep } from "node:timers/promises"
import { below } from "../support/callers.ts"
import { serveParent, childSettings } from "../support/children.ts"
import { now } from "../support/counts.ts"
import type { Address } from "../support/systems.ts"
import { openBank, type Style } from "./banks.ts"

const CUSTOMERS = 1000

/** The last account. SQL locks rows in the order of their ids, so it holds the hot row as briefly as it can. */
const SHOP = CUSTOMERS

const { style, ...address } = childSettings() as Address & { readonly style: Style }
const bank = await openBank(address, style, CUSTOMERS + 1)

/** The latency counts from the planned arrival, so it includes the time in which the process was too busy to begin. */
const payAt = async (arrived: number) => {
  await sleep(Math.max(0, arrived - now()))
  await bank.transfer({ from: below(CUSTOMERS), to: SHOP, cents: 1 })
  return { arrived, millis: now() - arrived }
}

const api = {
  load: async () => void (await bank.load()),
  /** Makes a payment of one cent at each of these times of `now`. */
  pay: (times: ReadonlyArray<number>) => Promise.all(times.map(payAt)),
  takings: async () => (await bank.stored())[SHOP]!
}

export type Api = typeof api

serveParent(api)
