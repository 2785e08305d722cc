/**
 * Runs the handlers with `ClusterSchema.WithTransaction` as transactions of a store, for `WeftCluster.ts`.
 *
 * Effect saves a handler's response inside the transaction. An activity of a workflow turns each failure, defect and
 * suspension into a successful response, so its transaction would commit what the activity has half done. Here the
 * handler runs in a nested transaction, which is undone if the response says that the activity has not succeeded. The
 * outer transaction then saves the response again.
 */
import * as Cause from "effect/Cause"
import * as MessageStorage from "effect/cluster/MessageStorage"
import * as Reply from "effect/cluster/Reply"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Workflow from "effect/workflow/Workflow"
import { untraced } from "../../backend/untraced.ts"
import { isPromise, returnedPromise } from "../../backend/input/promises.ts"
import { StoreError } from "../../backend/StoreError.ts"
import { AfterCommit, checkAfterCommit, clockEntity } from "../../stm/interop/cluster.ts"
import { independently } from "../../stm/interop/strayWrites.ts"
import { Store } from "../../stm/store/Store.ts"
import type { AbortReason } from "../../stm/kernel/AbortReason.ts"
import { isBailout } from "../../stm/kernel/bailouts.ts"
import { transact } from "../../stm/run/runTransaction.ts"
import * as Tx from "../../stm/Tx.ts"
import { refuseRepeat, watchTries } from "./repeatedActivity.ts"

type Storage = MessageStorage.MessageStorage["Service"]
type Step = Effect.Effect<unknown, unknown>

/** What one run of a handler has saved in the storage. */
interface SavedCalls {
  /** The calls that saved its durable timers. */
  readonly timers: Array<Step>
  /** The call that saved its response. */
  reply?: Step
  /** Set if the response is a failure or a suspension. An activity that only suspends has no cause. */
  setback?: { readonly cause: Cause.Cause<unknown> | undefined } | undefined
}

const CurrentSavedCalls = Context.Reference<SavedCalls | undefined>("@weft/domain/WeftCluster/Saved", {
  defaultValue: () => undefined
})

/** Returns why an activity has not succeeded, if the response says so. */
const activityFailureOf = (reply: Reply.Reply<any>): SavedCalls["setback"] => {
  const result: unknown = reply._tag === "WithExit" && Exit.isSuccess(reply.exit) ? reply.exit.value : undefined
  if (!Workflow.isResult(result)) return undefined
  if (result._tag === "Suspended") return { cause: result.cause }
  return Exit.isFailure(result.exit) ? { cause: result.exit.cause } : undefined
}

/** Replaces a response that is a promise by a defect. `Schema.Void` would store it as a success. */
const refusePromise = (given: Reply.ReplyWithContext<any>): Reply.ReplyWithContext<any> => {
  const { context, reply, rpc } = given
  if (reply._tag !== "WithExit" || Exit.isFailure(reply.exit) || !isPromise(reply.exit.value)) return given
  const refusal = new Reply.WithExit<any>({ id: reply.id, requestId: reply.requestId, exit: returnedPromise.handler() })
  return new Reply.ReplyWithContext({ reply: refusal, context, rpc })
}

/**
 * Runs one attempt of a handler. `later` collects the notifications that Effect sends after the commit. Each attempt
 * has its own list and scope. Otherwise a caller could get the response of an attempt that was not committed.
 */
const runAttempt = Effect.fnUntraced(function* <A, E, R>(handler: Effect.Effect<A, E, R>) {
  const saved: SavedCalls = { timers: [] }
  let later: Array<Step> = []
  let value: A
  const run = Effect.scoped(handler).pipe(
    watchTries,
    Effect.provideService(CurrentSavedCalls, saved),
    Effect.provideService(AfterCommit, later),
    Effect.flatMap((result) => {
      value = result
      return saved.setback === undefined ? Effect.void : Effect.fail(saved)
    })
  )
  yield* Effect.catchIf(
    Tx.transact(run),
    (error) => error === saved,
    () => Effect.void
  )
  if (saved.setback !== undefined) {
    const { cause } = saved.setback
    // The activity has caught the bailout by which Weft ends an attempt, and has made a response of it. That is not a
    // real result, so the bailout is raised again.
    if (cause !== undefined && isBailout(cause)) return yield* Effect.failCause(cause)
    // The nested transaction is undone, so save the response again. A suspended activity also needs its timers saved
    // again, because they wake it. Its other messages are not needed: it runs again from its start, and sends them
    // anew.
    const steps = [...(cause === undefined ? saved.timers : []), saved.reply!]
    yield* Effect.provideService(Effect.orDie(Effect.all(steps)), AfterCommit, (later = []))
  }
  return { value: value!, later }
})

/**
 * Makes a transaction's wait for a change (`Tx.retry`) interruptible. Effect runs a handler's transaction
 * uninterruptibly, so such a wait would otherwise keep the runner from shutting down.
 *
 * An interruption of the wait becomes a defect. After a plain interruption, Effect would store the bailout that began
 * the wait as the response. After a defect, it leaves the request for the next run of the entity.
 */
const aroundWait = (wait: Effect.Effect<void, unknown>, { _tag }: AbortReason) =>
  _tag !== "Wait"
    ? wait
    : Effect.catchCauseIf(Effect.interruptible(wait), Cause.hasInterruptsOnly, () =>
        Effect.die(
          new Error("A handler was interrupted while it waited for a change. Nothing was written. It runs again")
        )
      )

/** Makes a storage whose `withTransaction` runs transactions of the store. */
export const withTransactions = (encoded: MessageStorage.Encoded, store: Store.Shape) => {
  // If Effect can't encode a handler's result, it saves a defect instead. The caller then sees a failure, so the
  // handler's writes must be undone, too.
  const saveReply: typeof encoded.saveReply = (reply) =>
    CurrentSavedCalls.use((saved) => {
      if (saved !== undefined && reply._tag === "WithExit" && reply.exit._tag === "Failure")
        saved.setback ??= { cause: Cause.die("The result can't be encoded") }
      return encoded.saveReply(reply)
    })
  return MessageStorage.makeEncoded({ ...encoded, saveReply }).pipe(
    Effect.tap(checkAfterCommit),
    Effect.map((storage) => transactional(storage, store))
  )
}

const transactional = (storage: Storage, store: Store.Shape): Storage => ({
  ...storage,
  // Effect polls these. Its messages respond through `this.saveReply`, which must be the one below.
  unprocessedMessages(...args) {
    return untraced(storage.unprocessedMessages.apply(this, args))
  },
  repliesFor: (requests) => untraced(storage.repliesFor(requests)),
  saveRequest: (message) =>
    CurrentSavedCalls.use((saved) => {
      if (message.envelope.address.entityType === clockEntity) saved?.timers.push(storage.saveRequest(message))
      return storage.saveRequest(message)
    }),
  saveReply: (given) =>
    CurrentSavedCalls.use((saved) => {
      const reply = refusePromise(given)
      if (saved !== undefined) [saved.reply, saved.setback] = [storage.saveReply(reply), activityFailureOf(reply.reply)]
      return storage.saveReply(reply)
    }),
  withTransaction: <A, E, R>(handler: Effect.Effect<A, E, R>) =>
    AfterCommit.use((outer) => {
      const committed = transact(runAttempt(handler), Store, {
        participant: { aroundWait },
        refuse: refuseRepeat
      }).pipe(independently, Effect.provideService(Store, store), Effect.catchIf(StoreError.is, Effect.die))
      // The cast is right: the transaction needs the handler's services except the scope, and has the handler's errors.
      return Effect.flatMap(committed as Effect.Effect<{ value: A; later: Array<Step> }, E, R>, ({ later, value }) => {
        // Send the notifications now, unless another `withTransaction` is around this one. That one then sends them.
        const done = Effect.orDie(Effect.all(later, { discard: true }))
        return Effect.as(outer === undefined ? done : Effect.sync(() => void outer.push(...later)), value)
      })
    })
})
