/** The client of `ycsb.ts`. It draws keys and operations as YCSB does, and checks each response. */
import { strict as assert } from "node:assert"
import { randomBytes } from "node:crypto"
import { type Plan, runCallers } from "../support/callers.ts"
import { answer, childSettings } from "../support/children.ts"
import type { Address } from "../support/systems.ts"
import { fields, type Fields, openTable } from "./ycsbTables.ts"

export interface Settings extends Address {
  readonly records: number
}

const settings = childSettings() as Settings
const { records } = settings
const table = await openTable(settings)

const anyOf = <A>(list: ReadonlyArray<A>): A => list[Math.floor(Math.random() * list.length)]!
/** Scatters the keys, so that popular records are not neighbours. */
const keyOf = (i: number): string => `user${(Math.imul(i + 1, 2654435761) >>> 0).toString().padStart(10, "0")}`
const values = Array.from({ length: 997 }, () => randomBytes(75).toString("base64"))
const newRecord = (): Fields => Object.fromEntries(fields.map((field) => [field, anyOf(values)]))

/** Draws from 0 to `count - 1` by Zipf's law (Gray et al. 1994, "Quickly generating billion-record databases"). */
const zipf = (count: number, theta: number): (() => number) => {
  let zeta = 0
  for (let i = 1; i <= count; i++) zeta += i ** -theta
  const zetaOfTwo = 1 + 2 ** -theta
  const eta = (1 - (2 / count) ** (1 - theta)) / (1 - zetaOfTwo / zeta)
  return () => {
    const u = Math.random()
    if (u * zeta < zetaOfTwo) return u * zeta < 1 ? 0 : 1
    return Math.floor(count * (eta * u - eta + 1) ** (1 / (1 - theta)))
  }
}

const popular = zipf(records, 0.99)
let size = records

const read = async (): Promise<void> => {
  const record = await table.read(keyOf(popular()))
  assert.equal(typeof record?.["field9"], "string", "A read did not return its record")
}
const update = () => table.update(keyOf(popular()), anyOf(fields), anyOf(values))
const insert = () => table.insert([[keyOf(size++), newRecord()]])
const scan = async (): Promise<void> => {
  const limit = 1 + Math.floor(Math.random() * 100)
  const { length } = await table.scan(keyOf(popular()), limit)
  assert.ok(length >= 1 && length <= limit, "A scan returned no record, or more than its limit")
}

const mixes = {
  B: () => (Math.random() < 0.95 ? read() : update()),
  C: read,
  E: () => (Math.random() < 0.95 ? scan() : insert())
}
export type Mix = keyof typeof mixes

const BATCH = 1000

const api = {
  load: async () => {
    const keys = Array.from({ length: records }, (_, i) => keyOf(i)).sort()
    for (let i = 0; i < records; i += BATCH)
      await table.insert(keys.slice(i, i + BATCH).map((key) => [key, newRecord()]))
  },
  run: (plan: Plan, mix: Mix) => runCallers(plan, mixes[mix], table.counts),
  check: async () => assert.equal(await table.size(), size, "The table has a wrong number of records"),
  close: table.close
}
export type Api = typeof api
answer(api)
