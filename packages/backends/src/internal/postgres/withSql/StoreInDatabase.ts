/**
 * The interface by which `PostgresTx` reaches a PostgreSQL store from the user's own SQL transaction. The store commits
 * together with that transaction, or refuses to write inside it. `commitOn.ts` implements it, and the backend has it as
 * `external`.
 */
import type { Backend, ExternalTransactions } from "@weft/domain/Backend"
import type { AskedId, CommitRequest, Reply } from "@weft/domain/core/commits/Commit"
import type { StoreError } from "@weft/domain/StoreError"
import type * as Effect from "effect/Effect"
import type { SqlError } from "effect/sql/SqlError"
import type { CommitRow } from "../PostgresStore.ts"
import type { InTime } from "./inTime.ts"
import type { SqlIdRow } from "./sqlIds.ts"

export type Call = readonly [sql: string, params: ReadonlyArray<unknown>]

export interface StoreInDatabase extends ExternalTransactions {
  readonly inTime: InTime
  /**
   * Commits `request` together with the user's SQL. `send` must send the given call and `COMMIT` on the user's
   * connection. The SQL commits only if the reply is `Committed`.
   */
  readonly commitOn: (
    send: (call: Call) => Effect.Effect<CommitRow, SqlError>,
    request: CommitRequest
  ) => Effect.Effect<Reply, SqlError | StoreError>
  /**
   * Returns an id by which the outcome of the SQL transaction can be looked up, or `undefined` if it has written
   * nothing. `ask` must run the given query on the user's connection.
   */
  readonly sqlIdOn: (
    ask: (sql: string) => Effect.Effect<SqlIdRow, SqlError>
  ) => Effect.Effect<AskedId | undefined, SqlError | StoreError>
}

const isInDatabase = (external: ExternalTransactions): external is StoreInDatabase => "commitOn" in external

/** Returns `undefined` for a store of another kind. */
export const storeInDatabase = ({ external }: Backend["Service"]): StoreInDatabase | undefined =>
  external !== undefined && isInDatabase(external) ? external : undefined
