/** The unrelated writer of `neighbour.ts`. It writes at even intervals, however long each write takes. */
import { setTimeout as sleep } from "node:timers/promises"
import { below } from "../support/callers.ts"
import { childSettings, serveParent } from "../support/children.ts"
import { type Counts, now } from "../support/counts.ts"
import type { Address } from "../support/systems.ts"

const USERS = 1000

type Write = (user: number, millis: number) => Promise<unknown>

const weft = async (address: Address): Promise<Write> => {
  const [Schema, DMap] = await Promise.all([import("effect/Schema"), import("@weft/domain/DMap")])
  const { run } = await (await import("../support/store.ts")).openStoreAt(address)
  const lastSeen = DMap.make("lastSeen", { key: Schema.Int, value: Schema.Finite })
  return (user, millis) => run(lastSeen.set(user, millis))
}

const byHand = async ({ port }: Address): Promise<Write> => {
  const { pool } = (await import("../support/pg.ts")).sqlPool(port, 10, "READ COMMITTED")
  await pool.query("create table last_seen (id int primary key, millis float8)")
  const text = "insert into last_seen values ($1, $2) on conflict (id) do update set millis = $2"
  return (user, millis) => pool.query({ name: "set", text, values: [user, millis] })
}

const { perSecond, ...address } = childSettings() as Address & { readonly perSecond: number }
const write = await (address.system === "PostgreSQL" ? byHand : weft)(address)
let unrelatedWrites = 0

const api = { counts: (): Counts => ({ unrelatedWrites }) }

export type Api = typeof api

serveParent(api)

for (let due = now(); ; due += 1000 / perSecond) {
  if (due > now()) await sleep(due - now())
  void write(below(USERS), due).then(() => unrelatedWrites++)
}
