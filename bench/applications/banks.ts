/** Accounts with transfers, in Weft and in SQL by hand. All accounts begin at 0, and may be overdrawn. */
import { type Application, CALLERS, range } from "../support/callers.ts"
import type { Address } from "../support/systems.ts"

export type Style = "transactions" | "functions" | "functions on classes" | "SQL" | "effect/rpc"

export interface Transfer {
  readonly from: number
  readonly to: number
  readonly cents: number
}

interface Bank extends Pick<Application<ReadonlyArray<number>, never>, "load" | "stored" | "counts"> {
  readonly transfer: (transfer: Transfer) => Promise<unknown>
}

const weft = async (address: Address, style: Style, count: number): Promise<Bank> => {
  const { balances, open, transfer } = await (style === "functions on classes"
    ? import("./neighbourWeft.ts")
    : import("./transfersWeft.ts"))
  const { onWholeStore, openStoreAt, serverUrl } = await import("../support/store.ts")
  const [Effect, { chunksOf }] = await Promise.all([import("effect/Effect"), import("effect/Array")])
  const data = {
    load: () => onWholeStore(address, Effect.forEach(chunksOf(range(count), 2000), open)),
    stored: () => onWholeStore(address, balances())
  }
  if (style === "transactions") {
    const { counts, run } = await openStoreAt(address)
    return { ...data, counts, transfer: (given) => run(transfer(given)) }
  }
  const client = (await import("@weft/server/Client")).layer({ transfer }, serverUrl(address.port))
  const { runPromise } = (await import("effect/ManagedRuntime")).make(client)
  const remote = (await import("@weft/server/Collections")).remote({ transfer })
  return { ...data, counts: () => ({}), transfer: (given) => runPromise(remote.transfer(given)) }
}

/**
 * A transfer checks nothing, so one statement is enough, and takes one round trip. All callers lock the accounts in the
 * same order, which avoids deadlocks.
 */
const move = {
  name: "move",
  text: `update accounts set balance = balance + case accounts.id when $1 then -$3::int else $3 end
    from (select id from accounts where id in ($1, $2) order by id for update) locked where accounts.id = locked.id`
}

const byHand = async ({ port }: Address, count: number): Promise<Bank> => {
  const { pool } = (await import("../support/pg.ts")).sqlPool(port, CALLERS, "READ COMMITTED")
  return {
    counts: () => ({}),
    load: () =>
      pool.query(`create table accounts (id int primary key, balance int);
        insert into accounts select generate_series(0, ${count - 1}), 0;
        analyze accounts`),
    stored: async () => (await pool.query("select balance from accounts order by id")).rows.map((row) => row.balance),
    transfer: ({ cents, from, to }) => pool.query(move, [from, to, cents])
  }
}

const overRpc = async ({ port }: Address, count: number): Promise<Bank> => {
  const { remote, run } = await (await import("./neighbourRpc.ts")).client(port)
  return {
    counts: () => ({}),
    load: () => run(remote.open({ count })),
    stored: () => run(remote.balances()),
    transfer: (given) => run(remote.transfer(given))
  }
}

/** Opens a bank with `count` accounts. */
export const openBank = (address: Address, style: Style, count: number): Promise<Bank> => {
  if (style === "SQL") return byHand(address, count)
  return style === "effect/rpc" ? overRpc(address, count) : weft(address, style, count)
}
