/** What the swarm's server offers to typed clients: all collections, and a function and a query that run any steps. */
import { Effect, Predicate, Schema, type Stream } from "effect"
import { type Store, Tx } from "@weft/domain"
import * as ServerFunction from "../../../packages/server/src/ServerFunction.ts"
import * as ServerQuery from "../../../packages/server/src/ServerQuery.ts"
import type { Outcome, Results } from "../check/History.ts"
import type { Work } from "../kinds/Kind.ts"
import type { Steps } from "../plan/Plan.ts"
import { type Application, catchPlanned } from "./Application.ts"

export interface Reply {
  readonly ending: Outcome
  readonly results: Results
}

/** The part of a typed client that is no collection. */
export interface Remote {
  readonly transact: (payload: { readonly steps: string }) => Work<string>
  readonly query: { readonly live: (payload: { readonly steps: string }) => Stream.Stream<string, unknown, any> }
}

const json = { payload: { steps: Schema.String }, success: Schema.String }

export const apiOf = (application: Application) => {
  /** Steps that would wait fail instead, so that the client learns their results. */
  const run = ({ steps }: { readonly steps: string }): Effect.Effect<string, any, Store> =>
    Effect.suspend(() => {
      const results: Results = {}
      const reply = (ending: string) => JSON.stringify({ ending, results })
      return Effect.mapBoth(
        Tx.orElse(catchPlanned(application.perform(JSON.parse(steps), results), Effect.fail("failed")), () =>
          Effect.fail("waits")
        ),
        {
          onSuccess: () => reply("done"),
          onFailure: (error) => (Predicate.isString(error) ? reply(error) : error)
        }
      )
    })
  return {
    ...application.collections,
    transact: ServerFunction.make("transact", { ...json, error: Schema.String, run }),
    query: ServerQuery.make("query", {
      ...json,
      run: ({ steps }): Effect.Effect<string, any, Store> => application.query(JSON.parse(steps))
    })
  }
}

export const transactOnServer = (remote: Remote, steps: Steps): Work<Reply> =>
  remote.transact({ steps: JSON.stringify(steps) }).pipe(
    Effect.catchIf(Predicate.isString, Effect.succeed),
    Effect.map((reply) => JSON.parse(reply))
  )
