/**
 * Gives each user its own namespace of commit ids.
 *
 * Streams of changes show the ids of all commits. If a user could commit with the next id of another client, the store
 * would treat that client's next commit as a duplicate, and acknowledge it without effect.
 */
import { createHash } from "node:crypto"
import * as Stream from "effect/Stream"
import type { Backend } from "@weft/domain/Backend"
import type { Change, CommitId } from "@weft/domain/core/commits/Commit"
import { recentKeysOf, type ServedWrapper } from "./ServedStore.ts"

/** Wraps the store so that the client ids of `user` get a prefix. The user never sees the prefix. */
export const withOwnIds = (backend: Backend["Service"], user: string): ServedWrapper => {
  // All servers of a store must compute the same prefix, because a client may retry a commit at another one.
  const prefix = createHash("sha256").update(user).digest().toString("latin1", 0, 16)
  const toStored = <Id extends Pick<CommitId, "client">>(id: Id): Id => ({ ...id, client: prefix + id.client })
  const stripPrefix = (change: Change): Change =>
    change._tag === "Commit" && change.id.client.startsWith(prefix)
      ? { ...change, id: { ...change.id, client: change.id.client.slice(prefix.length) } }
      : change
  return {
    capabilities: backend.capabilities,
    read: (request) => backend.read(request.turn ? { ...request, turn: { ...toStored(request.turn), user } } : request),
    commit: (requests) => backend.commit(requests.map((each) => ({ ...each, id: each.id && toStored(each.id) }))),
    changes: (request) => Stream.map(backend.changes(request), stripPrefix),
    recentKeys: recentKeysOf(backend),
    // Only an administrator may begin an epoch.
    raiseEpoch: undefined,
    outcome: (id) => backend.outcome(toStored(id))
  }
}
