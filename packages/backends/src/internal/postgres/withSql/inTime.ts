/**
 * Limits the wait for the statements that `PostgresTx` itself sends on the user's connection, such as `BEGIN` and `COMMIT`.
 * Nothing can interrupt these, and the user's client has no time limit. So a server that has fallen silent, as after a
 * failover to another host, would hold the transaction and its connection until TCP gives up.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import { ConnectionError, SqlError } from "effect/sql/SqlError"

/**
 * Limits the wait for `response`. `what` names the statement in the error. After the limit, the driver cancels the
 * statement, and closes a connection that does not confirm that.
 */
export type InTime = <A>(what: string, response: Effect.Effect<A, SqlError>) => Effect.Effect<A, SqlError>

/** The limit runs on the real clock by default, because under an application's `TestClock` it would never end. */
export const inTime =
  (maxMillis: number, clock = Clock.Clock.defaultValue()): InTime =>
  (what, response) => {
    const orElse = () => {
      const message =
        `The SQL client of PostgresTx got no response to ${what} within ${maxMillis} ms (outageTimeout of the store). ` +
        "Nothing was written, unless this is the cause of a CommitUnknown. Check the server and the network."
      return Effect.fail(
        new SqlError({ reason: new ConnectionError({ message, cause: undefined, operation: "execute" }) })
      )
    }
    return Effect.provideService(Effect.timeoutOrElse(response, { duration: maxMillis, orElse }), Clock.Clock, clock)
  }
