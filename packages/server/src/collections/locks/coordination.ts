/**
 * Makes the client's handles of the coordination primitives, which the code calls tools: mutexes, semaphores, locks
 * with modes, latches, barriers and elections. `coordinationTable.ts` has the calls that they make, and `RemoteHold.ts`
 * what all locks share.
 *
 * A member of an API is one tool, such as `Coordination.mutex("nightly")`, or `Coordination.make()`, whose client
 * makes tools of any name.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import * as Stream from "effect/Stream"
import type * as C from "@weft/domain/Coordination"
import { electionTree, mutexTree } from "@weft/domain/core/locks/CoordinationCells"
import {
  alwaysFailing,
  checkDeclaration,
  checkOptions,
  type CoordinationDescription,
  countOption,
  invalidModeRequest,
  lockDescriptionOf,
  requestOptionNames,
  type Tool
} from "@weft/domain/internal/client"
import type * as Lock from "@weft/domain/Lock"
import type { Remote } from "../../client/Remote.ts"
import { type Stub, kind, type KindTypes, type Member, type Types } from "../Kind.ts"
import { type CoordinationTable, coordinationTable } from "./coordinationTable.ts"
import type { Grant } from "./fields.ts"
import { type Answer, answer } from "./modeAnswers.ts"
import { acquire, afterReleases, anyLock, type SendRequest, type Queue, release, request } from "./RemoteHold.ts"
import { beginWait, stepsOfStream } from "../../client/outageRetries.ts"

/** A request carries only its latest answers. If it waits, it gets a question after each release. */
const maxAnswers = 16

/** How the tools of one member call the server. `queue` describes a tool to `RemoteHold.ts`. */
interface Calls extends Pick<Stub<CoordinationTable>, "connection" | "send"> {
  readonly queue: (kind: Queue["kind"], label: string) => Queue
}

/**
 * Makes a lock with modes. Only the client has the functions that say which modes are compatible. So the server may
 * respond to a request with a question: is this mode compatible with these holders? The client then sends the
 * request again, with the answer added (`modeAnswers.ts`).
 */
const modeLock = <M extends string>(
  { connection, queue, send }: Calls,
  name: string,
  functions: { readonly [K in M]: C.Compatible<M> }
): C.ModeLock<M, Remote> => {
  const modes = Object.keys(functions)
  const lockQueue = queue("modes", `lock with modes "${name}"`)
  return {
    name,
    lock: (mode, options = {}) => {
      const { weight = 1, ...asked } = options
      const refused = invalidModeRequest(lockQueue.label, functions, mode, weight)
      if (refused !== undefined) return alwaysFailing(refused)
      const askWith =
        (answers: ReadonlyArray<Answer>): SendRequest<Grant> =>
        (fields) =>
          Effect.flatMap(
            send("lockMode", { name, modes, mode, weight, answers, ...fields }),
            Result.match({
              onSuccess: Effect.succeed,
              onFailure: (question) => askWith([...answers.slice(1 - maxAnswers), answer(functions, question)])(fields)
            })
          )
      // The first request already has the answer for a lock that nobody holds. The request waits for this client's
      // pending releases. A mode may be compatible only while some other mode is held, and a holder that has already
      // released its lock must not count for that.
      const questionIfFree = { mode, weight, held: modes.map(() => [0, 0] as const) }
      return anyLock(
        lockQueue,
        (fields) => afterReleases(connection, askWith([answer(functions, questionIfFree)])(fields)),
        asked
      )
    },
    // The cast from strings to `M` is safe, because the server refuses a lock that is in use with other modes.
    status: afterReleases(connection, send("modeStatus", { name, modes })) as C.ModeLock<M, Remote>["status"]
  }
}

const barrier = ({ queue, send }: Calls, name: string, parties: number): C.Barrier<Remote> => {
  const lockQueue = queue("barrier", `position at the barrier "${name}"`)
  const arrive: SendRequest<C.Passage> = ({ id }) => Effect.asSome(send("arrive", { name, parties, id }))
  return {
    name,
    parties: countOption("parties", name, parties),
    await: Effect.uninterruptibleMask((restore) =>
      Effect.flatMap(request(lockQueue, arrive, { ifFree: false, restore }), (passed) => {
        const [passage, requester] = Option.getOrThrow(passed)
        return Effect.as(release(lockQueue, requester), passage)
      })
    ),
    waiting: send("waiting", { name, parties })
  }
}

const election = ({ connection, queue, send }: Calls, name: string): C.Election<Remote> => {
  const elections = queue("lock", `lock tree "${electionTree}"`)
  return {
    name,
    lead: (self, options = {}) => {
      checkOptions("`lead`", options, requestOptionNames)
      return Effect.uninterruptibleMask((restore) =>
        Effect.flatMap(
          acquire(elections, (fields) => send("lead", { name, ...fields }), options, restore),
          (held) =>
            held.run(
              Effect.suspend(() => self(held.grant.term)),
              restore
            )
        )
      )
    },
    leader: afterReleases(connection, send("leader", { name })),
    terms: Stream.suspend(() => {
      const step = stepsOfStream()
      return Stream.unfold(-1, (last: number) =>
        Effect.map(
          afterReleases(connection, step(connection, send("nextTerm", { name, last }))),
          (term) => [term, Option.getOrUndefined(term)?.number ?? 0] as const
        )
      )
    })
  }
}

const coordinationHandle = (calls: Calls): C.Coordination<Remote> => {
  const { connection, queue, send } = calls
  const mutexes = queue("lock", `lock tree "${mutexTree}"`)
  const lock = (name: string, isShared: boolean, options?: Lock.RequestOptions) =>
    anyLock(mutexes, (fields) => send("lock", { name, isShared, ...fields }), options)
  return {
    mutex: (name, options) => lock(name, false, options),
    readWriteLock: (name, options) => ({ name, read: lock(name, true, options), write: lock(name, false, options) }),
    semaphore: (name, options) => {
      checkDeclaration("Coordination.semaphore", options, { permits: true })
      const { permits } = options
      return {
        name,
        permits: countOption("permits", name, permits),
        take: (weight = 1, asked) =>
          anyLock(
            queue("modes", `semaphore "${name}"`),
            (fields) => send("take", { name, permits, weight, ...fields }),
            asked
          ),
        available: afterReleases(connection, send("available", { name, permits }))
      }
    },
    modes: (name, modes) => modeLock(calls, name, modes),
    latch: (name, options) => {
      checkDeclaration("Coordination.latch", options, { count: true })
      const { count } = options
      return {
        name,
        countDown: (by = 1) => send("countDown", { name, count, by }),
        count: send("count", { name, count: countOption("count", name, count) }),
        await: beginWait(connection, send("awaitLatch", { name, count })),
        reset: send("resetLatch", { name, count })
      }
    },
    barrier: (name, options) => {
      checkDeclaration("Coordination.barrier", options, { parties: true })
      return barrier(calls, name, options.parties)
    },
    election: (name) => election(calls, name)
  }
}

const toolOf = (all: C.Coordination<Remote>, tool: Tool): unknown => {
  switch (tool.kind) {
    case "mutex":
    case "readWriteLock":
      return all[tool.kind](tool.name, tool.request)
    case "semaphore":
      return all.semaphore(tool.name, { permits: tool.permits })
    case "modes":
      return all.modes(tool.name, tool.modes)
    case "latch":
      return all.latch(tool.name, { count: tool.count })
    case "barrier":
      return all.barrier(tool.name, { parties: tool.parties })
    case "election":
      return all.election(tool.name)
  }
}

type TypesIfStored<Handle, R> = [R] extends [never] ? never : Types<CoordinationTable, Handle, R>

export interface CoordinationKind extends KindTypes {
  readonly types: this["handle"] extends C.Coordination<infer R>
    ? TypesIfStored<C.Coordination<Remote>, R>
    : this["handle"] extends C.ReadWriteLock<infer R>
      ? TypesIfStored<C.ReadWriteLock<Remote>, R>
      : this["handle"] extends C.Semaphore<infer R>
        ? TypesIfStored<C.Semaphore<Remote>, R>
        : this["handle"] extends C.ModeLock<infer M, infer R>
          ? TypesIfStored<C.ModeLock<M, Remote>, R>
          : this["handle"] extends C.Latch<infer R>
            ? TypesIfStored<C.Latch<Remote>, R>
            : this["handle"] extends C.Barrier<infer R>
              ? TypesIfStored<C.Barrier<Remote>, R>
              : this["handle"] extends C.Election<infer R>
                ? TypesIfStored<C.Election<Remote>, R>
                : // A lock on paths can't be a member of an API. Only its tree can.
                  this["handle"] extends Lock.Lock<never, any>
                  ? never
                  : this["handle"] extends Lock.AnyLock<infer R>
                    ? TypesIfStored<Lock.AnyLock<Remote>, R>
                    : never
}

/** Makes the member for a tool. It needs no real handle, so it also works for a client's declaration. */
export const coordinationMember = (description: CoordinationDescription): Member => {
  const { store, tool } = description
  return {
    name: tool?.name ?? "coordination",
    store,
    table: coordinationTable(description),
    client: ({ connection, send }: Stub<CoordinationTable>) => {
      const all = coordinationHandle({
        connection,
        send,
        queue: (kind, label) => ({
          connection,
          store: store.key,
          kind,
          label,
          release: (payload) => send("release", payload)
        })
      })
      return tool === undefined ? all : toolOf(all, tool)
    }
  }
}

export const coordinationKind = kind<CoordinationKind>((handle) => {
  const description = lockDescriptionOf(handle)
  return description?.kind === "coordination" ? coordinationMember(description) : undefined
})
