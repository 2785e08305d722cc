/**
 * Lets the store notice the transactions that the application begins on a driver's client, so that it can refuse writes
 * inside them (`bareTransaction.ts`). No client has a hook for that, so this replaces the client's method with one that
 * only wraps the callback.
 */
import { inClientTransaction } from "@weft/domain/internal"
import { sharedByCopies } from "@weft/domain/internal/copies"

type Method = (this: unknown, ...args: Array<any>) => any

const watched = sharedByCopies("watchedSqlClients", () => new WeakSet<object>())

const replaceOnce = (client: object, name: string, replace: (original: Method) => Method): void => {
  if (watched.has(client)) return
  watched.add(client)
  Reflect.set(client, name, replace(Reflect.get(client, name)))
}

/** Prisma's `$transaction` also accepts a list of queries in place of a callback. */
const withWrappedCallback = (original: Method): Method =>
  function (body, ...rest) {
    return original.call(this, typeof body === "function" ? inClientTransaction(body) : body, ...rest)
  }

/** For a method that takes the callback, as those of Drizzle and Prisma do. */
export const watchCallbacks = (client: object, method: string): void => replaceOnce(client, method, withWrappedCallback)

/** For Kysely, whose `transaction` returns a builder. Each setting returns another one. */
export const watchBuilders = (db: object): void => replaceOnce(db, "transaction", withWatchedBuilder)

const withWatchedBuilder = (original: Method): Method =>
  function (...args) {
    const builder = original.apply(this, args)
    Reflect.set(builder, "execute", withWrappedCallback(builder.execute))
    for (const name of ["setAccessMode", "setIsolationLevel"])
      if (name in builder) Reflect.set(builder, name, withWatchedBuilder(builder[name]))
    return builder
  }
