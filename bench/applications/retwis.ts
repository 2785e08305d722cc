/**
 * Retwis, a clone of Twitter. 16 callers read the newest 20 posts of a timeline (80 %), post to all followers (15 %),
 * and follow a user (5 %). Every commit is synced.
 *
 * There are 2,000 users, whose timelines are keys or an index, on Redis and on a file. Checks that each page is in
 * order, and that each reader has each post.
 */
import { strict as assert } from "node:assert"
import { join } from "node:path"
import type { Subject, Workload } from "../lib.ts"
import { rateOfApplication } from "../support/application.ts"
import type { System } from "../support/systems.ts"
import type { Style } from "./retwisModel.ts"

const program = join(import.meta.dirname, "retwisChild.ts")

const check = (entries: number, [readers]: ReadonlyArray<number>): void =>
  assert.equal(entries, readers, "The timelines must have an entry for each reader of each post")

const subject = (name: string, system: System, style?: Style): Subject => ({
  name,
  run: (seconds, scale) =>
    rateOfApplication({ system }, { program, processes: 1, settings: { style, scale }, check })(seconds, scale)
})

const stores = [
  { system: "Redis", peer: subject("ioredis with sorted sets", "ioredis"), goal: 0.3 },
  { system: "file", peer: subject("SQLite with a join", "SQLite"), goal: 0.7 }
] as const

export const workloads: ReadonlyArray<Workload> = stores.flatMap(({ goal, peer, system }) => [
  { name: `${system}, by keys`, unit: "perSecond", ours: subject("Weft", system, "keys"), peer },
  { name: `${system}, by an index`, unit: "perSecond", ours: subject("Weft", system, "index"), peer, goal }
])
