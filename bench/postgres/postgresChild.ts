/** A process with callers, for `postgres.ts`. Each kind of work loads only the libraries that it uses. */
import { type Plan, runCallers } from "../support/callers.ts"
import { answer, childSettings } from "../support/children.ts"
import type { Counts } from "../support/counts.ts"
import type { Address } from "../support/systems.ts"

interface Work {
  /** One process calls it, before any caller starts. */
  readonly prepare: () => Promise<unknown>
  readonly once: (caller: number) => Promise<unknown>
  /** Numbers that must each equal the number of acknowledged operations. */
  readonly stored: () => Promise<ReadonlyArray<number>>
  readonly counts: () => Counts
}

/** Each caller increments a counter of its own. */
const COUNTERS = 64

const incrementInWeft = async (address: Address): Promise<Work> => {
  const { Effect, Option, Schema } = await import("effect")
  const { DMap, Tx } = await import("@weft/domain")
  const { counts, run } = await (await import("../support/store.ts")).openStoreAt(address)
  const counters = DMap.make("counters", { key: Schema.Int, value: Schema.Int })
  const increment = (id: number) => Effect.flatMap(counters.get(id), (n) => counters.set(id, Option.getOrThrow(n) + 1))
  return {
    prepare: () => run(Effect.forEach(Array.from({ length: COUNTERS }), (_, id) => counters.set(id, 0))),
    once: (caller) => run(Tx.transact(increment(caller))),
    stored: async () => [(await run(counters.values())).reduce((a, b) => a + b)],
    counts
  }
}

const incrementByHand = async ({ port }: Address): Promise<Work> => {
  const { counts, pool, transact } = (await import("../support/pg.ts")).serializablePool(port, 10)
  return {
    // Without statistics, the planner uses the index. A scan of the table would make all transactions conflict.
    prepare: () =>
      pool.query(`create table counters (id int primary key, n int) with (autovacuum_enabled = off);
        insert into counters select generate_series(0, ${COUNTERS - 1}), 0`),
    once: (caller) =>
      transact(async (sql) => {
        const [row] = await sql("select n from counters where id = $1", caller)
        await sql("update counters set n = $2 where id = $1", caller, Number(row!["n"]) + 1)
        return true
      }),
    stored: async () => [Number((await pool.query("select sum(n) from counters")).rows[0].sum)],
    counts
  }
}

const works = { incrementInWeft, incrementByHand }

export interface Settings extends Address {
  readonly work: keyof typeof works
}

// The parent passes `Settings`.
const settings = childSettings() as Settings
const work = await works[settings.work](settings)
let acknowledged = 0

const api = {
  prepare: async () => void (await work.prepare()),
  run: (plan: Plan) => runCallers(plan, (caller) => work.once(caller).then(() => acknowledged++), work.counts),
  acknowledged: () => acknowledged,
  stored: work.stored
}
export type Api = typeof api
answer(api)
