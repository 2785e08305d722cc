/**
 * Makes a source of `copyFrom` read-only, with the same fence that a move of a store uses (docs/internals/MOVES.md).
 * Otherwise a forgotten process could write what the partitions lack. `Move.cancel` opens the source again.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Stream from "effect/Stream"
import { Source } from "../../admin/move/Source.ts"
import { invalidInput, isDenial, unavailable } from "../../backend/errors.ts"
import type { StoreError } from "../../backend/StoreError.ts"
import type { Version } from "../../core/commits/Version.ts"
import * as InboxCells from "../../core/InboxCells.ts"
import { decodePart } from "../../core/keys/KeyDecode.ts"
import { copyName } from "../../core/MoveCells.ts"
import { identityOf } from "../../core/StoreIdentity.ts"
import type { StoreShape } from "../../stm/engine/StoreKey.ts"
import type { TxView } from "../../stm/kernel/TxView.ts"
import { DirectWriter } from "../../backend/DirectWriter.ts"
import { isInMemory } from "../../stm/store/moves/Forwarding.ts"
import { findPredecessors, findStore } from "../../backend/identity/identityCells.ts"
import { howToOpen } from "../../stm/store/moves/StoreLocator.ts"
import { runIn } from "../marker.ts"

/** How long a copy that fails or is interrupted tries to open its source again, in milliseconds. */
const reopenMillis = 5_000

const refusal = (problem: string, advice: string): StoreError =>
  invalidInput(`${problem}. The copy is not complete. ${advice}, and run the copy again`)

/** SQL adds jobs without a commit, also to a queue that no process has opened. So `survey.ts` does not find them. */
const failIfInboxHasJobs = (tx: TxView, leave: ReadonlyArray<string>): void => {
  for (let { start } = InboxCells.all; ;) {
    const [row] = tx.range({ start, end: InboxCells.all.end, limit: 1 })
    if (row === undefined) return
    const queue = decodePart(row.key, InboxCells.all.start.length).part as string
    const advice = "Let these jobs finish, or name the queue in `leave`"
    if (!leave.includes(queue)) throw refusal(`SQL has added jobs to ${JSON.stringify(queue)} in the source`, advice)
    start = InboxCells.cellsOf(queue).end
  }
}

/**
 * The commits of a store in memory check no fence, so this searches its changes for commits that a fence would have
 * rejected. Reports and heartbeats have system keys, and don't count. Neither do evictions by the copy's own client.
 */
const failIfWritten = ({ engine }: StoreShape, from: Version, upTo: Version, leave: ReadonlyArray<string>) => {
  const isCopied = ({ key }: { readonly key: string }) => {
    const { part } = decodePart(key, 0)
    return typeof part === "string" && !leave.includes(part)
  }
  const ownClient = engine.partition === undefined ? engine.clientId : undefined
  return engine.backend.changes({ from, values: false, progress: true }).pipe(
    Stream.takeUntil((change) => change._tag === "Gap" || change.version >= upTo),
    Stream.runForEach((change) =>
      change._tag === "Gap" ||
      (change._tag === "Commit" && change.id.client !== ownClient && change.changes.some(isCopied))
        ? refusal("A process has written to the source, which is in memory and can't be closed", "Stop its writers")
        : Effect.void
    )
  )
}

/**
 * Opens the source for writes again. Reads the fence first, because the reply to the last commit may have been lost, or
 * another run of the copy may own the fence.
 */
const reopen = (source: Source): Effect.Effect<void> =>
  Effect.flatMap(source.refresh, (fence) =>
    fence?.mover === source.mover ? Effect.andThen(source.takeOver(fence.name), source.forget) : Effect.void
  ).pipe(
    Effect.timeout(reopenMillis),
    Effect.catch(() => Effect.logWarning(`The source of copyFrom may still be closed. ${howToOpen}`))
  )

/**
 * Checks that a source can be closed, and returns the steps:
 *
 * - `close` returns whether the source has had another commit since this call. If its scope ends with a failure, it
 *   opens the source again. But a source that was already closed stays closed, because the result of an earlier copy
 *   may be in use.
 * - `confirm` fails unless the source has stayed closed. It returns the identities of the source and of the stores that
 *   the source has replaced (its predecessors).
 */
export const prepareClose = Effect.fnUntraced(function* (store: StoreShape, leave: ReadonlyArray<string>) {
  const { backend } = store.engine
  if (backend.capabilities.hasInbox === true && backend.external === undefined)
    return yield* refusal("A server can't close its database for `add_job`", "Name the database itself as the source")
  const source = new Source(backend, yield* DirectWriter.make(backend))
  const fence = yield* source.refresh
  if (fence !== undefined && fence.name !== copyName)
    return yield* refusal("The source is being moved", "Finish or cancel that move")
  const { mover, version } = source
  const close = Effect.gen(function* () {
    yield* asCopyError(source.confirm)
    if (fence?.state !== "closed")
      yield* Effect.addFinalizer((exit) => (Exit.isFailure(exit) ? reopen(source) : Effect.void))
    // `takeOver` would let writers in for a moment.
    source.fence = { move: mover, mover, name: copyName, state: "closed" }
    yield* asCopyError(source.enter("closed"))
    if (backend.external !== undefined) yield* Effect.andThen(asCopyError(source.closeInbox), source.notifySql)
    yield* runIn(store, (tx) => failIfInboxHasJobs(tx, leave))
    return source.fenceVersion !== version + 1
  })
  const confirm = Effect.gen(function* () {
    const upTo = yield* asCopyError(source.confirm)
    if (isInMemory(backend) && upTo > source.fenceVersion) yield* failIfWritten(store, source.fenceVersion, upTo, leave)
    return [{ identity: identityOf(yield* findStore(backend)), upTo }, ...(yield* findPredecessors(backend))]
  })
  return { close, confirm }
})

/** Rewords the errors of the mover's class `Source`, whose messages refer to a move. */
const asCopyError = Effect.mapError((cause: StoreError) =>
  isDenial(cause)
    ? cause
    : unavailable(
        "copyFrom could not keep its source closed: the store has failed or begun a new epoch, or another copy, a move or a cancel intervened. " +
          "The copy is not complete. Unless another copy is running, run it again",
        { cause }
      )
)
