/**
 * Wraps the raw store of a user, and reports each read and commit that the user's permissions do not allow
 * (`refusals.ts`).
 */
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import type { Backend } from "@weft/domain/Backend"
import type { CommitRequest, Reply } from "@weft/domain/core/commits/Commit"
import { perCollection, shared } from "@weft/domain/core/SystemKeys"
import { StoreError } from "@weft/domain/StoreError"
import { isDenial } from "@weft/domain/internal/errors"
import type { Refused } from "./refusals.ts"

type Denial = Extract<Reply, { readonly _tag: "Refused" }>

/**
 * Whether a commit was denied, and is worth a report. Even if its user is read-only, each process tries to write its
 * statistics, and to record the defaults and migrations with which it reads a collection. Such a denial is not an attempt
 * to bypass the permissions, so it is not reported.
 */
const isDeniedCommit = (reply: Reply, { writes }: CommitRequest): reply is Denial =>
  reply._tag === "Refused" &&
  reply.reason === "Denied" &&
  reply.key?.startsWith(shared.reports) !== true &&
  !(writes.length > 0 && writes.every((write) => "key" in write && write.key.startsWith(perCollection.schemas)))

/** Returns a function that reports an error if it is a denial. */
export const reportDenial =
  (refused: Refused) =>
  (error: unknown): Effect.Effect<void> =>
    StoreError.is(error) && isDenial(error)
      ? refused({ what: "call", reason: error.reason._tag, message: error.reason.message })
      : Effect.void

/** Wraps the store without changing its behavior. It needs no user name, because the messages of denials have it. */
export const withRefusals = (backend: Backend["Service"], refused: Refused): Backend["Service"] => {
  const report = ({ message }: { readonly message: string }) => refused({ what: "call", reason: "Denied", message })
  const reportError = reportDenial(refused)
  return {
    ...backend,
    read: (request) => Effect.tapError(backend.read(request), reportError),
    commit: (requests) =>
      Effect.tap(Effect.tapError(backend.commit(requests), reportError), (replies) => {
        const denials = replies.filter((reply, i) => isDeniedCommit(reply, requests[i]!))
        return Effect.forEach(denials, report, { discard: true })
      }),
    changes: (request) => Stream.tapError(backend.changes(request), reportError)
  }
}
