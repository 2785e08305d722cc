/**
 * A write inside an external transaction that the engine takes no part in would commit by itself, and stay after the
 * rollback. A store may refuse it (`ExternalTransactions`). These are the exceptions.
 */
import * as Effect from "effect/Effect"
import type { Write } from "../../core/commits/Commit.ts"
import type { Journal } from "../../core/commits/Journal.ts"
import { isSystemKey } from "../../core/SystemKeys.ts"
import { hideSqlTransaction } from "./CurrentSqlTransaction.ts"

/** Lets an effect write inside such a transaction. For bookkeeping that should stay after a rollback, as a cache's does. */
export const independently = <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.updateContext(self, hideSqlTransaction<R>)

/** Locks, sessions and stored schemas are no data. A lock may well be taken inside any transaction. */
export const writesData = (journal: Journal): boolean => journal.writes().some((write) => !isSystemKey(keyOf(write)))

const keyOf = (write: Write) =>
  "key" in write ? write.key : "prefix" in write ? write.prefix : "start" in write ? write.start : write.from
