/**
 * The peer of `neighbour.ts`: `effect/rpc`, whose handlers run plain SQL. It does not order its calls, and a retry would
 * take effect twice.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as ManagedRuntime from "effect/ManagedRuntime"
import * as Rpc from "effect/rpc/Rpc"
import * as RpcClient from "effect/rpc/RpcClient"
import * as RpcGroup from "effect/rpc/RpcGroup"
import * as RpcServer from "effect/rpc/RpcServer"
import * as Schema from "effect/Schema"
import * as Scope from "effect/Scope"
import { Pool } from "pg"
import { postgresUrl } from "../support/postgresUrl.ts"
import { clientProtocol, serverProtocol } from "../support/rpc.ts"

const CONNECTIONS = 32

const group = RpcGroup.make(
  Rpc.make("open", { payload: { count: Schema.Int } }),
  Rpc.make("balances", { success: Schema.Array(Schema.Int) }),
  Rpc.make("transfer", { payload: { from: Schema.Int, to: Schema.Int, cents: Schema.Int } })
)

const create = (count: number) => `create table accounts (id int primary key, owner text, balance int default 0);
  insert into accounts select id, 'customer ' || id from generate_series(0, ${count - 1}) id;
  analyze accounts`

/** One prepared statement is atomic, and takes one round trip. */
const move = {
  name: "move",
  text: "update accounts set balance = balance + case id when $1 then -$3::int else $3 end where id in ($1, $2)"
}

export const server = (port: number, postgresPort: number) => {
  const pool = new Pool({ connectionString: postgresUrl(postgresPort), max: CONNECTIONS })
  const handlers = group.toLayer({
    open: ({ count }) => Effect.promise(async () => void (await pool.query(create(count)))),
    balances: () =>
      Effect.promise(async () =>
        (await pool.query<{ balance: number }>("select balance from accounts order by id")).rows.map(
          (row) => row.balance
        )
      ),
    transfer: ({ cents, from, to }) => Effect.promise(async () => void (await pool.query(move, [from, to, cents])))
  })
  return Layer.provide(RpcServer.layer(group, { disableTracing: true }), [handlers, serverProtocol(port)])
}

export const client = async (port: number) => {
  const { runPromise: run } = ManagedRuntime.make(clientProtocol(port))
  return { run, remote: await run(Scope.provide(RpcClient.make(group, { disableTracing: true }), Scope.makeUnsafe())) }
}
