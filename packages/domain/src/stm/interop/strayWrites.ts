/**
 * The exceptions to the rule that Weft writes nothing inside a transaction of another system.
 *
 * A plain Weft write inside the user's SQL transaction would commit by itself, and stay after a rollback. So a store
 * may refuse such writes (`ExternalTransactions`), and all stores refuse them inside `Effect.tx`. But Weft's own
 * bookkeeping, such as locks and sessions, should stay after a rollback, and is allowed.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type { Write } from "../../core/commits/Commit.ts"
import type { Journal } from "../../core/commits/Journal.ts"
import { isSystemKey } from "../../core/SystemKeys.ts"
import { callInRegion, endRegion, inherited, type Region } from "./asyncContext.ts"
import { CurrentSqlTransaction } from "./CurrentSqlTransaction.ts"
import { withoutEffectTx } from "./effectTx.ts"

const HidesClientTransactions = Context.Reference<boolean>("@weft/domain/HidesClientTransactions", {
  defaultValue: () => false
})

/** Wraps the callback of a transaction of a SQL client such as Drizzle, so that the work which it starts is recognized. */
export const inClientTransaction =
  <T, A>(body: (tx: T) => PromiseLike<A>) =>
  async (tx: T): Promise<A> => {
    const region: Region = { kind: "sqlTransaction", isOver: false }
    try {
      // Drizzle and Prisma begin a query only in its `then`, which must be in the region, too.
      return await callInRegion(region, async () => await body(tx), undefined)
    } finally {
      endRegion(region)
    }
  }

const isOpenTransaction = ({ isOver, kind }: Region): boolean => kind === "sqlTransaction" && !isOver

/** Whether the running code was started by a callback of `inClientTransaction` that has not ended. */
export const isInClientTransaction = (context: Context.Context<never>): boolean =>
  inherited().some(isOpenTransaction) && !Context.get(context, HidesClientTransactions)

/**
 * Hides the SQL transaction and the `Effect.tx` around an effect, so that the effect's writes are allowed to outlast
 * their rollback. A transaction that the effect itself begins is not hidden.
 */
export const hideForeignTransactions = <R>(context: Context.Context<R>): Context.Context<R> => {
  const hidden = isInClientTransaction(context) ? Context.add(context, HidesClientTransactions, true) : context
  return withoutEffectTx(
    Context.getOrUndefined(hidden, CurrentSqlTransaction) === undefined
      ? hidden
      : Context.add(hidden, CurrentSqlTransaction, undefined)
  )
}

/**
 * Lets an effect write inside a SQL transaction. For bookkeeping that should stay after a rollback, such as the
 * messages of a cluster.
 */
export const independently = <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.updateContext(self, hideForeignTransactions<R>)

/**
 * Whether a journal writes the user's data. Locks, sessions and stored schemas don't count, so a lock can be taken
 * inside any SQL transaction.
 */
export const writesData = (journal: Journal): boolean => journal.writes().some((write) => !isSystemKey(keyOf(write)))

const keyOf = (write: Write) =>
  "key" in write ? write.key : "prefix" in write ? write.prefix : "start" in write ? write.start : write.from
