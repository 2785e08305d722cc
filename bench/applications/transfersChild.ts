/** A process with callers, for `transfers.ts`. All accounts begin at 0, and may be overdrawn. */
import { answerAs, type Application, below, CALLERS, range } from "../support/callers.ts"
import { childSettings } from "../support/children.ts"
import type { Address } from "../support/systems.ts"

export interface Choices {
  readonly style: "transactions" | "functions" | "SQL"
}

const ACCOUNTS = 10

interface Bank extends Pick<Application<ReadonlyArray<number>, never>, "load" | "stored" | "counts"> {
  readonly transfer: (transfer: { from: number; to: number; cents: number }) => Promise<unknown>
}

const weft = async (address: Address, style: Choices["style"]): Promise<Bank> => {
  const { accounts, transfer } = await import("./transfersWeft.ts")
  const { onWholeStore, openStoreAt, serverUrl } = await import("../support/store.ts")
  const data = {
    load: () => onWholeStore(address, accounts.setMany(range(ACCOUNTS).map((id) => [id, 0]))),
    stored: () => onWholeStore(address, accounts.values())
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

const byHand = async ({ port }: Address): Promise<Bank> => {
  const { counts, pool, transact } = (await import("../support/pg.ts")).sqlPool(port, CALLERS, "READ COMMITTED")
  return {
    counts,
    load: () =>
      pool.query(`create table accounts (id int primary key, balance int);
        insert into accounts select generate_series(0, ${ACCOUNTS - 1}), 0`),
    stored: async () => (await pool.query("select balance from accounts order by id")).rows.map((row) => row.balance),
    transfer: ({ cents, from, to }) =>
      transact(async (sql) => {
        // All callers lock the accounts in the same order, which avoids deadlocks.
        await sql("select balance from accounts where id in ($1, $2) order by id for update", from, to)
        const move = "update accounts set balance = balance + case id when $1 then -$3::int else $3 end"
        await sql(`${move} where id in ($1, $2)`, from, to, cents)
        return true
      })
  }
}

const { style, ...address } = childSettings() as Address & Choices
const bank = await (style === "SQL" ? byHand(address) : weft(address, style))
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
