/**
 * Refuses a statement of Effect's `SqlClient` that writes in the body of a plain transaction. It would commit by itself,
 * so each attempt would repeat it, and a rollback would leave it.
 *
 * The hook is Effect's statement transformer, which each body gets in its context. Only the beginning of a statement is
 * looked at, so one that writes in a `WITH` or in a function passes.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type { Transformer } from "effect/sql/Statement"
import { SqlWriteInTransaction } from "./defects.ts"
import type { AnyFiber } from "./fibers.ts"
import { attemptAround } from "./GuardedAttempt.ts"
import { sharedWorkOf } from "./sharedWork.ts"

/** `Statement.CurrentTransformer`, by its key. Importing it would load Effect's SQL in each program, and in browsers. */
const CurrentTransformer = /* @__PURE__ */ Context.Reference<Transformer | undefined>("effect/sql/CurrentTransformer", {
  defaultValue: () => undefined
})

/** Skips comments, unless they are nested, and then finds a keyword that writes, or the statement of `toSql`. */
const write =
  /^(?:\s|--.*[\r\n]|\/\*(?:(?!\/\*|\*\/)[^])*\*\/)*(?:(insert|update|delete|merge)\b|select (?:\w+|(?:"[^"]*")+)\.add_job\(\$1::text, )/i

const refuseWrite: Transformer = (statement, _, fiber) => {
  const attempt = attemptAround(fiber)
  // A fiber may have outlived the attempt, as the effect of `sql.afterCommit` does.
  if (attempt?.root.active !== true || attempt.transaction.options.external !== undefined)
    return Effect.succeed(statement)
  const found = write.exec(statement.compile()[0])
  // The lookup of a cache and the acquisition of a resource are not repeated by the next attempt, and others wait for
  // them. A batch is repeated, because the next attempt makes its request again.
  const shared = sharedWorkOf(fiber, attempt)?.kind
  if (found === null || (shared ?? "batch") !== "batch") return Effect.succeed(statement)
  // A batch may also have the requests of callers outside this transaction, so only the transaction is refused.
  const defect = new SqlWriteInTransaction(attempt.root.label, found[1]?.toUpperCase() ?? "toSql", shared === "batch")
  attempt.refuse(defect)
  return shared === "batch" ? Effect.succeed(statement) : Effect.die(defect)
}

/** The transformers that end with `refuseWrite`. */
const refusing = /* @__PURE__ */ new WeakSet([refuseWrite])

/** Returns a context whose transformer checks each statement, after the application's own transformer has changed it. */
export const refusingSqlWrites = (context: Context.Context<never>): Context.Context<never> => {
  const own = Context.get(context, CurrentTransformer)
  if (own === undefined) return Context.add(context, CurrentTransformer, refuseWrite)
  if (refusing.has(own)) return context
  const both: Transformer = (statement, ...rest) =>
    Effect.flatMap(own(statement, ...rest), (changed) => refuseWrite(changed, ...rest))
  refusing.add(both)
  return Context.add(context, CurrentTransformer, both)
}

/**
 * Called when a span begins, as one does before each statement. A body may have replaced the transformer, even without
 * meaning to, because each context that the application captures has its own.
 */
export const keepRefusingSqlWrites = (fiber: AnyFiber): void => fiber.setContext(refusingSqlWrites(fiber.context))
