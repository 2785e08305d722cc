/** Makes the handler of one operation of a member, for `collectionHandlers.ts` and `batchHandler.ts`. */
import * as Context from "effect/Context"
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import type * as Fiber from "effect/Fiber"
import { identity } from "effect/Function"
import * as Stream from "effect/Stream"
import type { StoreKey } from "@weft/domain/unstable"
import { asReader, Description, IsReleasing, reserveJobTimes } from "@weft/domain/internal"
import { Store } from "@weft/domain/Store"
import { StoreError } from "@weft/domain/StoreError"
import * as Tx from "@weft/domain/Tx"
import { currentCaller } from "../auth/Caller.ts"
import type { Need } from "../auth/needs.ts"
import { refusePermissions } from "../auth/ownStore.ts"
import { type Authorize, permitted } from "../auth/permitted.ts"
import { ReachesRawStore } from "../auth/rawStore.ts"
import type { Call, Feed, Member, Operation } from "../collections/Kind.ts"
import { refusalOf } from "../collections/writes/sentFields.ts"
import { fromHeaders } from "../protocol/calls/callId.ts"
import { waits, writes } from "../protocol/calls/Mode.ts"
import { signatureHeader } from "../protocol/calls/signatures.ts"
import { liveTag } from "../protocol/live/liveFrames.ts"
import * as idempotency from "./calls/idempotency.ts"
import { type Call as Request, type Guards } from "./calls/middleware.ts"
import { Mutation } from "./calls/Mutation.ts"
import { type AnyEffect, inOrder, type PipelinedCall } from "./calls/PipelinedCall.ts"
import { conforming } from "./conforming.ts"
import { reportingDefects, streamReportingDefects } from "./errors/defects.ts"
import { failForCaller, isAboutCollection } from "./errors/redactErrors.ts"
import { ifReadable, type MaySee, unlessEndUser } from "./errors/visibility.ts"
import { streamUnderHeaders, underHeaders } from "./locks/sessionHandlers.ts"
import { MemberCall, requireFor, type Serving } from "./MemberCall.ts"
import { markArguments } from "./schemas/partialArguments.ts"
import { requireCompatible } from "./schemas/verdicts.ts"
import { atStore } from "./storeRefusal.ts"
import { catchWithCause } from "./errors/catchWithCause.ts"

/** Ends a transaction that would have succeeded, so that it changes nothing. */
class Ready extends Data.TaggedError("Ready")<{ readonly result: unknown }> {}

/** Waits until an operation would succeed, and returns its result. Changes nothing. */
const dryRun = (operation: Effect.Effect<unknown, any, any>, label: string, store: StoreKey<any>) =>
  Effect.flatMap(operation, (result) => new Ready({ result })).pipe(
    Tx.transactWith({ label, store }),
    Effect.catchIf(
      (error) => error instanceof Ready,
      ({ result }) => Effect.succeed(result)
    )
  )

/** The store in whose transaction an operation runs, if any. */
const storeOf = ({ store }: Member, { runs }: Operation) => (runs === "standalone" ? undefined : store)

/**
 * Returns the wrapper around an operation and its permission check: deduplication for a write, a dry run for a wait.
 */
const wrapperOf = (
  label: string,
  { name }: Member,
  store: StoreKey<any> | undefined,
  { error, mode, success, transact }: Call<any, any, any>
): ((run: Effect.Effect<any, any, any>, call: MemberCall) => Effect.Effect<any, any, any>) => {
  if (store === undefined) return identity
  if (writes(mode))
    return idempotency.deduplicate({ label, name, store, success, error, takes: mode === "take", transact })
  return mode === "wait" ? (run) => dryRun(run, label, store) : identity
}

/**
 * For a call of a function or a query that runs in partitions, returns a function that finds the circuit breaker of its
 * partition (`PartitionWatch.ts`).
 */
const watchFinder = ({ router, watches }: Serving, member: Member, operation: Operation) => {
  const find = router.finderOf(member)
  if (find === undefined) return undefined
  // Only the plain call of a function has its arguments as the whole payload.
  const isPlain = writes(operation.mode) && !("keyOf" in operation)
  return (payload: any) =>
    Effect.suspend(() => find(isPlain ? payload : payload.args)).pipe(
      Effect.flatMap((partition) => Effect.map(Store, (own) => watches!.of(partition, own))),
      Effect.catchCause(() => Effect.undefined)
    )
}

/**
 * Decides who may see the error details of a function or a query. No caller can read a partition's collections
 * directly, so permissions on them reveal no details.
 */
export const visibilityOf = ({ named, router }: Pick<Serving, "named" | "router">, member: Member): MaySee =>
  ifReadable((name) =>
    Effect.map(ReachesRawStore, (reaches) => {
      if (router.finderOf(member) !== undefined) return false
      const isInApi = named(name).some((handle) => Description.of(handle as object)?.base.store === member.store)
      return isInApi || (reaches && member.store?.key === Store.key)
    })
  )

/** Returns the functions that fail with as much of an error as the caller may see. */
export const redactionOf = (server: Serving, label: string, member: Member) => {
  const isFunction = member.need === "function"
  const failRedacted = failForCaller(label, isFunction ? visibilityOf(server, member) : unlessEndUser)
  // An error about the collection's keys or Schema is not redacted, because a user with access to the collection may
  // see both.
  const fail: typeof failRedacted = (error, cause) =>
    !isFunction && isAboutCollection(error) ? Effect.fail(error) : failRedacted(error, cause)
  return { fail, failRedacted }
}

/**
 * For an operation that adds jobs, returns the function that reserves their times. Mutations need none, because each
 * runs after the one before it.
 */
const jobTimeReserver = ({ name, store }: Member, { jobsIn }: Operation) =>
  jobsIn &&
  ((payload: unknown, call: PipelinedCall, { context }: Fiber.Fiber<unknown, unknown>): void => {
    if (call.order.isMutation === true || refusalOf(name, payload) !== undefined) return
    const { engine } = Context.getUnsafe(context, store!)
    call.jobTimes = call.pipeline.jobTimes = reserveJobTimes(
      engine,
      jobsIn === 1 ? 1 : jobsIn(payload),
      call.pipeline.jobTimes
    )
  })

type GuardAuthorize = (run: Effect.Effect<any, StoreError, any>) => Effect.Effect<any, StoreError, any>

/** Returns the permission check of a call. `authorize` is that of its guard, which knows only the member. */
const authorizeOf = (
  label: string,
  member: Member,
  operation: Operation,
  payload: unknown,
  authorize: GuardAuthorize
) => {
  // The cast only widens the error type: `authorize` rethrows all errors of the operation.
  const ofMember = authorize as Authorize
  return operation.writesTo === undefined ? ofMember : authorizeOfPayload(label, member, operation, payload, ofMember)
}

/**
 * Returns the permission check of a call with `writesTo`. A payload that does not match names nothing, so its caller
 * needs the permission to write the member.
 */
const authorizeOfPayload = (
  label: string,
  member: Member,
  operation: Operation,
  payload: unknown,
  ofMember: Authorize
) => {
  const need: Need =
    refusalOf(member.name, payload) === undefined
      ? operation.writesTo!(payload)
      : { kind: "collection", name: member.name, isWrite: true, call: label }
  const ofPayload: Authorize = (run) => Effect.andThen(requireFor(member, [need]), run)
  const ofBoth: Authorize = (run) => ofMember(ofPayload(run))
  return operation.permission === "own" ? ofPayload : ofBoth
}

/** A client must be able to release what it holds, even if a migration has fenced this server off. */
const asReleasing = Effect.provideService(IsReleasing, true)

const permissionOf = ({ mode, permission }: Operation) => permission ?? (writes(mode) ? "write" : "read")

/** Describes an operation to its guard. */
export const targetOf = (server: Serving, label: string, member: Member, operation: Operation) => {
  const { isKeepAlive, isUnordered, mode, runs } = { isUnordered: false, ...operation }
  const permission = permissionOf(operation)
  const isInPartition = server.router.finderOf(member) !== undefined
  return {
    kind: member.need,
    name: operation.permissionName ?? member.name,
    call: label,
    isWrite: permission === "write" || isKeepAlive === true,
    isReading: permission === "read",
    store: isInPartition ? undefined : storeOf(member, operation),
    waits: waits(mode),
    isLease: mode === "wait" && runs === "standalone",
    isRepeatable: mode === "read" && isKeepAlive !== true && permission === "read",
    isKeepAlive,
    isUnordered,
    onArrival: jobTimeReserver(member, operation),
    storeKey: member.store?.key,
    usesOtherStore: isInPartition || member.store?.key !== Store.key,
    circuitBreakerOf: label.endsWith(".compare") ? undefined : watchFinder(server, member, operation)
  }
}

const feedHandlerOf = (
  guard: Guards,
  server: Serving,
  label: string,
  member: Member,
  operation: Feed<any, any, any>
) => {
  const target = targetOf(server, label, member, operation)
  const { fail } = redactionOf(server, label, member)
  const authorizePart: Authorize = (run) => Effect.flatMap(currentCaller, (caller) => permitted(caller, target, run))
  return guard.stream(label, target, (payload, request, authorize) => {
    const call = new MemberCall(member, server, undefined, authorizePart, request)
    const refusal = refusalOf(member.name, payload)
    if (refusal !== undefined) return Stream.fromEffect(Effect.catch(authorizePart(Effect.fail(refusal)), fail))
    const elements = streamReportingDefects(
      label,
      Stream.suspend(() => operation.run(payload, call))
    )
    const redacted = Stream.catch(operation.permission === "own" ? elements : authorize(elements), (error) =>
      Stream.fromEffect(fail(error))
    )
    const opened = streamUnderHeaders(server.stores, request.headers, redacted)
    return Stream.unwrap(atStore(member.store, request.headers, false, Effect.succeed(opened)))
  })
}

/** Runs a request at the right store, and under the session and the locks that it names. */
export const inRequest = (server: Serving, label: string, member: Member, { headers }: Request, run: AnyEffect) => {
  // The live queries of all partitions travel with those of `Store`.
  const needsStore =
    server.router.finderOf(member) === undefined &&
    (server.watches === undefined || label !== `${liveTag(Store.key)}.change`)
  return atStore(member.store, headers, needsStore, underHeaders(server.stores, headers, run))
}

/**
 * Returns the function that runs one call. From the outside in, the call passes: its partition, the reporting of errors,
 * the order of its pipeline, deduplication, and the check of its permission.
 */
export const runnerOf = (server: Serving, label: string, member: Member, operation: Call<any, any, any>) => {
  const { isKeepAlive, mode, permission } = operation
  const { router } = server
  const isInPartition = router.finderOf(member) !== undefined
  const store = storeOf(member, operation)
  const isFunction = member.need === "function"
  const { fail, failRedacted } = redactionOf(server, label, member)
  const conform = conforming(member, operation)
  const deduplicated = wrapperOf(label, member, store, operation)
  const ordered = { store, takes: mode === "take", isFunction, hasSql: operation.transact !== undefined }
  return (payload: unknown, request: Request, authorize: GuardAuthorize): AnyEffect => {
    const { headers, pipelined } = request
    const id = writes(mode) ? fromHeaders(headers, isFunction) : undefined
    if (StoreError.is(id)) return Effect.fail(id)
    const call = new MemberCall(member, server, id, authorizeOf(label, member, operation, payload, authorize), request)
    call.pipelined = pipelined
    if (pipelined?.order.isMutation && store) call.mutation = new Mutation(request.client, pipelined, store, isFunction)
    const refusal = refusalOf(member.name, payload)
    if (refusal === undefined) call.key = operation.keyOf?.(payload)
    if (refusal === undefined && isFunction && writes(mode))
      markArguments(
        member,
        request.client,
        headers[signatureHeader],
        operation.keyOf ? (payload as { args: unknown }).args : payload
      )
    const own = conform(refusal === undefined ? operation.run(payload, call) : Effect.fail(refusal))
    const guarded = isInPartition && writes(mode) ? Effect.tap(own, refusePermissions) : own
    const body = isFunction && writes(mode) ? asReader(guarded, pipelined) : own
    const signature = headers[signatureHeader]
    if (isFunction && signature !== undefined) call.signatureCheck = requireCompatible(member, signature)
    const run = call.signatureCheck === undefined ? body : Effect.andThen(call.signatureCheck, body)
    // The error for a payload that does not match reveals the member's name. So it is sent only after the check of the
    // permission, even for an operation that would check permissions itself.
    const work = refusal === undefined && permission === "own" ? run : call.authorize(run)
    const transact = (checked: typeof work) => deduplicated(checked, call)
    const sequenced = call.mutation?.run(transact(work)) ?? inOrder(pipelined, ordered, work, transact)
    const redacted = catchWithCause(server.live.reporting(request, sequenced), fail)
    const routed = writes(mode) ? router.route(member, call, payload, failRedacted, redacted) : redacted
    return isKeepAlive === true ? asReleasing(routed) : reportingDefects(label, routed)
  }
}

/** Returns the handler of one operation. The guard applies the limits of the server. */
export const handlerOf = (guard: Guards, server: Serving, label: string, member: Member, operation: Operation) => {
  if (operation.mode === "feed") return feedHandlerOf(guard, server, label, member, operation)
  const run = runnerOf(server, label, member, operation)
  return guard.call(label, targetOf(server, label, member, operation), (payload, request, authorize) =>
    inRequest(server, label, member, request, run(payload, request, authorize))
  )
}
