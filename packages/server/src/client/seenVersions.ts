/**
 * Keeps the client of a store from going back behind the newest version that it has seen.
 *
 * - If servers read locally, the next one may be behind the last one. The client then tries the others.
 * - Otherwise the store was replaced, for example by a new file. Its Schemas and versions mean something else, so the
 *   client refuses it until it begins a later epoch. For a store with an identity, the server does that (`storeIdentity.ts`).
 */
import * as Effect from "effect/Effect"
import { RpcClientDefect, RpcClientError } from "effect/rpc/RpcClientError"
import type { Capabilities } from "@weft/domain/Backend"
import type { Reply } from "@weft/domain/core/commits/Commit"
import { epochOf, format, type Version } from "@weft/domain/core/commits/Version"
import { denied } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import type { ReadResponse } from "../protocol/readChunks.ts"

/** Counts as a lost response, so the read is sent again. */
const serverBehind = new RpcClientError({
  reason: new RpcClientDefect({ message: "the server is behind the last one", cause: undefined })
})

const storeReplaced = (version: Version, seen: Version): StoreError =>
  denied(
    `The server's store is at version ${format(version)}, but this process has seen ${format(seen)}. So that store is a new one, or an older copy. ` +
      "Nothing was read or written here. Check that the server has the right data, and open the store again",
    { code: "OtherStore" }
  )

type Replies = ReadonlyArray<Reply>

/** Both methods take a call that their caller sends at once. `leave` ends the connection. */
export const seenVersions = (store: Pick<Capabilities, "identity" | "reads">, leave = Effect.void) => {
  let newest = -1
  let replaced: StoreError | undefined
  const note = (version: Version): void => {
    if (epochOf(version) > epochOf(newest)) replaced = undefined
    newest = Math.max(newest, version)
  }
  return {
    checkCommits: <E>(asked: Effect.Effect<Replies, E>): Effect.Effect<Replies, E | StoreError> => {
      if (replaced !== undefined) return Effect.fail(replaced)
      return Effect.map(asked, (replies) => {
        for (const reply of replies) if (reply._tag === "Committed") note(reply.version)
        return replies
      })
    },
    checkRead: <E>(
      asked: Effect.Effect<ReadResponse, E>
    ): Effect.Effect<ReadResponse, E | RpcClientError | StoreError> => {
      const seenBefore = newest
      return Effect.flatMap(asked, (response): Effect.Effect<ReadResponse, RpcClientError | StoreError> => {
        const { version } = response
        if (version >= seenBefore) note(version)
        else if (store.reads === "local") return Effect.andThen(leave, Effect.fail(serverBehind))
        else if (store.identity === undefined) replaced = storeReplaced(version, seenBefore)
        return replaced === undefined ? Effect.succeed(response) : Effect.fail(replaced)
      })
    }
  }
}
