/**
 * Turns the defect of a call into a typed error. The cause is a fault in the server, such as a function of the user that
 * throws. Without this, `effect/rpc` would end all calls of the connection.
 */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import type { CommitId } from "@weft/domain/core/commits/Commit"
import { CommitUnknown, StoreError, Unavailable } from "@weft/domain/StoreError"
import { storeError, unavailable } from "@weft/domain/internal/errors"
import { causeWithoutSecrets, errorWithoutSecrets, formatFrames } from "@weft/domain/internal/client"
import { defectOf, ServerDefect } from "../../protocol/protocolError.ts"
import { seesDefects } from "./visibility.ts"

const reasonOf = (what: string, commit: CommitId | undefined) =>
  commit === undefined
    ? new Unavailable({
        message: `${what}. Nothing was changed. See the server log`,
        code: "ServerFault"
      })
    : new CommitUnknown({ message: `${what}. The commit took effect once or not at all`, ...commit })

/**
 * What users see in place of a defect. A function runs with the server's permissions, so its defect may quote anything.
 */
const hiddenDefectText = "it has a defect, which only administrators see"

/** `weft serve` can't see which services the code of a module needs, so a missing one shows only in a call. */
const adviceFor = (defect: unknown): string =>
  // Effect has no code for this defect.
  defect instanceof Error && defect.message.startsWith("Service not found")
    ? ". Provide the missing service to the server's Layer. For weft serve, export a Layer with it as `layer` of the module"
    : ""

/** Logs a defect, and returns what the caller may know of it. */
const report = Effect.fnUntraced(function* (name: string, died: Cause.Die) {
  const cause = causeWithoutSecrets(Cause.fromReasons([died]))
  yield* Effect.logError(`${name} has a defect${adviceFor(died.defect)}`, cause)
  const maySeeDefects = yield* seesDefects
  const shown = maySeeDefects ? errorWithoutSecrets(died.defect) : hiddenDefectText
  return {
    what: `The server failed at ${name}: ${shown instanceof Error ? shown.message : String(shown)}`,
    frames: maySeeDefects ? formatFrames(cause) : ""
  }
})

/** `commit`: the call may have made this commit before the defect. */
const failAsStoreError = (name: string, died: Cause.Die, commit?: CommitId): Effect.Effect<never, StoreError> =>
  Effect.flatMap(report(name, died), ({ what }) => Effect.fail(storeError(reasonOf(what, commit))))

const failAsServerDefect = (name: string, died: Cause.Die): Effect.Effect<never, ServerDefect> =>
  Effect.flatMap(
    report(name, died),
    ({ frames, what }) => new ServerDefect({ message: `${what}. Nothing was changed. See the server log${frames}` })
  )

/** `Closed` would tell a client to give up. But this server may start again, and another one may have the store. */
export const closedAsUnavailable = <E>(error: E): E | StoreError =>
  StoreError.is(error) && error.reason._tag === "Closed" ? unavailable(`On the server: ${error.reason.message}`) : error

/**
 * Turns a defect into `Unavailable` or `CommitUnknown`. For calls of the raw store and keep-alive calls, whose callers
 * are parts of Weft, and can wait for a server that works.
 */
export const withoutDefects = <A, R>(
  name: string,
  call: Effect.Effect<A, StoreError, R>,
  commit?: CommitId
): Effect.Effect<A, StoreError, R> =>
  Effect.catchCause(call, (cause) => {
    const died = defectOf(cause)
    return died === undefined
      ? Effect.failCause(Cause.map(cause, closedAsUnavailable))
      : failAsStoreError(name, died, commit)
  })

/** Turns a defect into `ServerDefect`. For the calls of an application, which should see a bug as a bug. */
export const reportingDefects = <A, E, R>(name: string, call: Effect.Effect<A, E, R>) =>
  Effect.catchCause(call, (cause): Effect.Effect<never, E | ServerDefect> => {
    const died = defectOf(cause)
    return died === undefined ? Effect.failCause(cause) : failAsServerDefect(name, died)
  })

/**
 * A function may interrupt itself, for example by joining an interrupted fiber. A browser client would take that for a
 * shutdown, and retry the mutation forever. If the server interrupts the call, its fiber skips this handler.
 */
export const ownInterruptionAsDefect = <A, E, R>(call: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.catchCauseIf(call, Cause.hasInterruptsOnly, () => Effect.die(new Error("it interrupted itself")))

const catchingDefects =
  <F>(fail: (name: string, died: Cause.Die) => Effect.Effect<never, F>) =>
  <A, E, R>(name: string, feed: Stream.Stream<A, E, R>): Stream.Stream<A, E | F | StoreError, R> =>
    Stream.catchCause(feed, (cause): Stream.Stream<never, E | F | StoreError> => {
      const died = defectOf(cause)
      return died === undefined
        ? Stream.failCause(Cause.map(cause, closedAsUnavailable))
        : Stream.fromEffect(fail(name, died))
    })

export const streamWithoutDefects = catchingDefects(failAsStoreError)

export const streamReportingDefects = catchingDefects(failAsServerDefect)
