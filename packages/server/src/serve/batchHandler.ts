/**
 * Makes the handler of all batches (`collections/batches/batches.ts`). Each runs under the name, the limits and the
 * permission of its calls.
 */
import * as Effect from "effect/Effect"
import type { Authorize } from "../auth/permitted.ts"
import {
  absent,
  anyWrite,
  batchFields,
  type BatchPayload,
  BatchRefused,
  batchRefused,
  batchTag,
  sharingOf,
  sizeOf,
  Texts
} from "../collections/batches/batches.ts"
import type { Call, Member } from "../collections/Kind.ts"
import type { Plan } from "../collections/plan.ts"
import { protocolError } from "../protocol/protocolError.ts"
import { callsOfCollection, callsOfFunction } from "./calls/batches/GroupCalls.ts"
import { apartRunner } from "./calls/batches/runApart.ts"
import { groupRunner } from "./calls/batches/runGroup.ts"
import { pointReadRunner, sharedRunner } from "./calls/batches/runTogether.ts"
import { withBatchSpan } from "./calls/batches/spans.ts"
import type { Call as Request, Guards } from "./calls/middleware.ts"
import { type AnyEffect, outOfOrder } from "./calls/PipelinedCall.ts"
import { catchWithCause } from "./errors/catchWithCause.ts"
import { reportingDefects } from "./errors/defects.ts"
import { MemberCall, type Serving } from "./MemberCall.ts"
import { inRequest, redactionOf, runnerOf, targetOf } from "./operationHandler.ts"
import { refusingDisputedNulls } from "./schemas/nullMeanings.ts"

type Run = (payload: BatchPayload, request: Request, authorize: Authorize) => AnyEffect

/** A batch as a plain write that is refused. If it has a stored outcome, it gets that. */
const refusedWrite: Call<any, any, any> = {
  mode: "write",
  payload: batchFields,
  success: Texts,
  error: BatchRefused,
  run: () => Effect.fail(batchRefused)
}

/** What all batches of a server need. `isTraced` is its option `traces`. */
interface Setting {
  readonly server: Serving
  readonly isTraced: boolean
}

const groupsOf = (
  { isTraced, server }: Setting,
  label: string,
  member: Member,
  callsOf: Parameters<typeof groupRunner>[0]["callsOf"]
): Run => {
  const run = groupRunner({ member, callsOf, hasServerSpans: isTraced, scope: server.scope })
  const { fail } = redactionOf(server, label, member)
  const refuse = runnerOf(server, label, member, refusedWrite)
  return (payload, request, authorize) => {
    // A client of protocol 5 has sent this batch to a server of its release, which may have run it as one write. A
    // group would not recognize that outcome, and the calls would take effect twice.
    if (member.described !== undefined && payload.operations === undefined)
      return outOfOrder(request.pipelined, refuse(payload, { ...request, pipelined: undefined }, authorize))
    const newCall = () => new MemberCall(member, server, undefined, authorize, request)
    const group = server.live.reporting(request, run(payload, request, authorize, newCall))
    return reportingDefects(label, catchWithCause(group, fail))
  }
}

/** Lets `rest` run the calls for which `first` has no result. */
const thenRest =
  (first: Run, rest: Run): Run =>
  (payload, request, authorize) =>
    Effect.flatMap(first(payload, request, authorize), (results: ReadonlyArray<string>): AnyEffect => {
      const calls = payload.calls.map((text, i) => (results[i] === absent ? text : absent))
      if (sizeOf({ calls }) === 0) return Effect.succeed(results)
      return Effect.map(rest({ ...payload, calls }, request, authorize), (others: ReadonlyArray<string>) =>
        results.map((text, i) => (text === absent ? others[i] : text))
      )
    })

const readsOf = ({ isTraced, server }: Setting, label: string, member: Member, given: Call<any, any, any>): Run => {
  const operation = refusingDisputedNulls(member, given)
  const runEach = apartRunner(label, member, operation, isTraced, server.scope)
  const runOne = runnerOf(server, label, member, operation)
  const apart: Run = (payload, request, authorize) =>
    runEach(payload, request, (own) => runOne(own, request, authorize))
  // Each traced call needs spans of its own.
  const { isPointRead = false, runAll } = operation
  if ((!isPointRead && runAll === undefined) || isTraced) return apart
  const run = (isPointRead ? pointReadRunner : sharedRunner)(member, operation)
  const shared = runnerOf(server, label, member, { ...operation, run })
  const together = isPointRead ? shared : thenRest(shared, apart)
  return (payload, request, authorize) => (payload.spans === undefined ? together : apart)(payload, request, authorize)
}

export const batchHandlerOf = (guard: Guards, server: Serving, members: Plan["members"], isTraced: boolean) => {
  const setting = { server, isTraced }
  const guarded = (label: string, member: Member, operation: Call<any, any, any>, run: Run) =>
    guard.call(label, { ...targetOf(server, label, member, operation), sizeOf }, (payload, request, authorize) => {
      // The casts are right: only a valid payload has a tag, and `authorize` rethrows all errors of a call.
      const response = run(payload as BatchPayload, request, authorize as Authorize)
      return inRequest(server, label, member, request, response)
    })
  const make = (label: string): ((payload: unknown, call: Request) => AnyEffect) | undefined => {
    for (const [tag, member] of members) {
      const name = label.startsWith(`${tag}.`) ? label.slice(tag.length + 1) : ""
      const isMixed = name === anyWrite && member.described !== undefined
      const operation = isMixed ? refusedWrite : Object.hasOwn(member.table, name) ? member.table[name] : undefined
      if (operation === undefined || operation.mode === "feed") continue
      // Only the server knows whether a function runs in partitions, or has an option that rules out groups.
      if (server.router.finderOf(member) !== undefined) return () => Effect.fail(batchRefused)
      const sharing = sharingOf(member, { ...operation, isBatched: operation.isBatched || undefined })
      if (sharing === undefined) continue
      if (sharing === "apart") return guarded(label, member, operation, readsOf(setting, label, member, operation))
      if (member.described === undefined)
        return guarded(
          label,
          member,
          operation,
          groupsOf(setting, label, member, callsOfFunction(label, member, operation))
        )
      const addsJobs = Object.values(member.table).some(({ jobsIn }) => jobsIn !== undefined)
      const group = { ...refusedWrite, jobsIn: addsJobs ? ({ calls }: BatchPayload) => calls.length : undefined }
      return guarded(label, member, group, groupsOf(setting, label, member, callsOfCollection(tag, member)))
    }
    return undefined
  }
  const handlers = new Map<string, ReturnType<typeof make>>()
  return (payload: Partial<BatchPayload>, call: Request) => {
    const { tag = batchTag } = payload
    const handler = handlers.get(tag) ?? make(tag)
    if (handler === undefined) return Effect.fail(protocolError(tag, "the server has no such call"))
    handlers.set(tag, handler)
    return isTraced ? withBatchSpan(payload, handler(payload, call)) : handler(payload, call)
  }
}
