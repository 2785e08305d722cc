/** A process of `counters.ts`. */
import { Schema } from "effect"
import { DCounter } from "@weft/domain"
import { answerAs, below } from "../support/callers.ts"
import { childSettings } from "../support/children.ts"
import { openStoreAt } from "../support/store.ts"
import type { Address } from "../support/systems.ts"

export type Style = "expiring" | "lasting" | "single"

const KEYS = 10

const { style, ...address } = childSettings() as Address & { readonly style: Style }
const { counts, run } = await openStoreAt(address)
const single = DCounter.make("single")
const views = DCounter.byKey("views", { key: Schema.Int, timeToLive: style === "expiring" ? "1 day" : undefined })
let acknowledged = 0

answerAs({
  load: async () => {},
  once: async () => {
    await run(style === "single" ? single.add(1) : views.add(below(KEYS), 1))
    acknowledged++
  },
  acknowledged: () => acknowledged,
  stored: async () => (await run(views.entries())).reduce((sum, [, count]) => sum + count, await run(single.get)),
  counts
})
