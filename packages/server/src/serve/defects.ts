/**
 * Turns the defect of a call into a typed error. The cause is a fault in the server, such as a function of the user that
 * throws. Without this, `effect/rpc` would end all calls of the connection.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import type { CommitId } from "@weft/domain/core/commits/Commit"
import { CommitUnknown, make as storeError, type StoreError, Unavailable } from "@weft/domain/StoreError"
import { ReachesRawStore } from "../auth/rawStore.ts"
import { User } from "../auth/Rights.ts"
import { defectOf, faultName } from "../protocol/protocolError.ts"

const reasonOf = (name: string, defect: unknown, commit: CommitId | undefined) => {
  const what = `The server has failed at ${name}: ${defect instanceof Error ? defect.message : String(defect)}`
  return commit === undefined
    ? new Unavailable({
        message: `${what}. Nothing was changed. The log of the server has more`,
        cause: Object.assign(new Error(String(defect)), { name: faultName })
      })
    : new CommitUnknown({ message: `${what}. The commit took effect once or not at all`, ...commit })
}

/** A function runs with the server's rights, so its defect may quote what the caller may not read. */
const hidden = "it has a defect, which only administrators see"

/** `commit`: the call may have made this commit before the defect. */
const failed = (name: string, defect: unknown, commit?: CommitId): Effect.Effect<never, StoreError> =>
  Effect.andThen(
    Effect.logError(`${name} has a defect`, Cause.die(defect)),
    Effect.flatMap(Effect.all([User, ReachesRawStore]), ([user, reaches]) =>
      Effect.fail(storeError(reasonOf(name, user === undefined && reaches ? defect : hidden, commit)))
    )
  )

export const withoutDefects = <A, R>(
  name: string,
  call: Effect.Effect<A, StoreError, R>,
  commit?: CommitId
): Effect.Effect<A, StoreError, R> => Effect.catchDefect(call, (defect) => failed(name, defect, commit))

export const streamWithoutDefects = <A, R>(
  name: string,
  feed: Stream.Stream<A, StoreError, R>
): Stream.Stream<A, StoreError, R> =>
  Stream.catchCause(feed, (cause) => {
    const died = defectOf(cause)
    return died === undefined ? Stream.failCause(cause) : Stream.fromEffect(failed(name, died.defect))
  })
