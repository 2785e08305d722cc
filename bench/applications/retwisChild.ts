/** The process with the callers of `retwis.ts`. At first, each of 2,000 users follows 20 others and has one post. */
import { strict as assert } from "node:assert"
import { serveApplication, below, range } from "../support/callers.ts"
import { childSettings } from "../support/children.ts"
import type { Address } from "../support/systems.ts"
import type { Network, Style } from "./retwisModel.ts"
import { redisNetwork, sqliteNetwork } from "./retwisPeers.ts"

const { scale, style, ...address } = childSettings() as Address & { readonly style?: Style; readonly scale: number }

const open = async (): Promise<Network> => {
  if (style === undefined) return address.system === "SQLite" ? sqliteNetwork(address.path) : redisNetwork(address.port)
  const store = await (await import("../support/store.ts")).openStoreAt(address)
  return (await import("./retwisWeft.ts")).weftNetwork(store, style)
}

const network = await open()
const FOLLOWED = 20
/** So many users are loaded at once. */
const BATCH = 20
const users = BATCH * Math.ceil(100 * scale)
const text = "x".repeat(140)

/** Users with low numbers have more followers. */
const popular = (): number => Math.floor(users * Math.random() ** 1.5)

let lastId = 0
let entries = 0

const post = async (author: number): Promise<void> => {
  const readers = await network.post({ id: ++lastId, author, text })
  entries += readers
}

const read = async (reader: number): Promise<void> => {
  const page = await network.timeline(reader)
  const isRight = page.every((each, i) => each.text === text && each.id < (page[i - 1]?.id ?? Infinity))
  assert.ok(page.length > 0 && isRight, "A timeline is empty, or out of order")
}

serveApplication({
  load: async () => {
    const batches = range(users / BATCH).map((n) => range(BATCH).map((i) => n * BATCH + i))
    for (const batch of batches)
      await network.follow(batch.flatMap((reader) => range(FOLLOWED).map(() => [popular(), reader] as const)))
    for (const batch of batches) await Promise.all(batch.map(post))
  },
  once: () => {
    const [percent, user] = [below(100), below(users)]
    return percent < 5 ? network.follow([[popular(), user]]) : percent < 20 ? post(user) : read(user)
  },
  acknowledged: () => entries,
  stored: () => network.entries(range(users)),
  counts: network.counts
})
