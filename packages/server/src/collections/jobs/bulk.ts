/**
 * Implements `cancelAll`, `removeAll` and `retryAll` of a remote job queue: the server's RPC and the client's methods.
 *
 * The client drives the action in steps, with one call for each chunk of jobs. So no call lasts long, the permission is
 * checked for each step, and another server can continue after a lost connection.
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type { BulkOptions, DJobs } from "@weft/domain/DJobs"
import type { JobsForClients } from "@weft/domain/internal"
import { BulkAction, bulkActions, BulkStep, Criteria, type Search } from "@weft/domain/internal/client"
import { denied, invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { inSteps } from "../../client/calls/HeldWrites.ts"
import type { Remote } from "../../client/Remote.ts"
import { type Stub, rpc, type ServerCall } from "../Kind.ts"

/**
 * A job's parent or children may be in other queues, so the caller needs the permission to write those, too. The error
 * names no queue, because the caller may have no permission to know of it.
 */
const requireFlowQueues = (server: ServerCall) => (queues: ReadonlyArray<string>) =>
  Effect.flatMap(server.offersQueue, (offers) =>
    queues.every(offers)
      ? server.requireWrite(queues)
      : Effect.fail(
          denied("The flow has jobs in a queue that this server does not offer. Nothing was changed", {
            code: "NotOffered"
          })
        )
  )

export const bulkTable = (h: { readonly forClients: Pick<JobsForClients<unknown, unknown>, "bulkStep"> }) => ({
  bulk: rpc(
    "write",
    { action: BulkAction, criteria: Criteria, cursor: Schema.optional(Schema.String) },
    BulkStep,
    (p, server) => h.forClients.bulkStep(p.action, p.criteria, p.cursor, requireFlowQueues(server)),
    { runs: "standalone" }
  )
})

/**
 * Returns the part of a filter that a client can send. Fails if the filter has the predicate `where`: that can't be
 * sent, and without it the filter would select too many jobs.
 */
export const sentCriteria = ({ criteria, where }: Search<never>): Effect.Effect<Criteria, StoreError> => {
  const message = "A client cannot send `where` to its server. Nothing was sent. Use it in a `ServerFunction`"
  return where === undefined ? Effect.succeed(criteria) : Effect.fail(invalidInput(message))
}

/**
 * Makes the client's later writes wait until all steps of an action are done. An action with `onProgress` is exempt,
 * because that callback may take any time, or wait for a later write.
 */
const inOrder = <M extends (filter: any, options?: BulkOptions<any, any>) => Effect.Effect<number, any, any>>(
  method: M
) =>
  // `inSteps` changes no type.
  ((filter, options) =>
    options?.onProgress === undefined ? inSteps(method(filter, options)) : method(filter, options)) as M

export const bulkHandle = <A>(
  send: Stub<ReturnType<typeof bulkTable>>["send"]
): Pick<DJobs<A, unknown, Remote>, "cancelAll" | "removeAll" | "retryAll"> => {
  const { cancelAll, removeAll, retryAll } = bulkActions<A, Remote>((action, search, cursor) =>
    Effect.flatMap(sentCriteria(search), (criteria) => send("bulk", { action, criteria, cursor }))
  )
  return { cancelAll: inOrder(cancelAll), removeAll: inOrder(removeAll), retryAll: inOrder(retryAll) }
}
