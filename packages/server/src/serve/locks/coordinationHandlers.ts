/**
 * The server's handlers of the coordination primitives (tools), such as mutexes, latches and elections. A user needs
 * the permission `coordination` for the name of a tool.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Result from "effect/Result"
import * as Stream from "effect/Stream"
import * as Coordination from "@weft/domain/Coordination"
import { electionTree, mutexTree } from "@weft/domain/core/locks/CoordinationCells"
import { KeyError } from "@weft/domain/core/keys/Key"
import { ClientLocks, outsideTransactions } from "@weft/domain/internal"
import { type CoordinationDescription, type Tool } from "@weft/domain/internal/client"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import * as Lock from "@weft/domain/Lock"
import { requirePermissions, whileAllowed } from "../../auth/permitted.ts"
import type {
  Latch,
  LockHandlers,
  Named,
  RequestEffect,
  SynchronizerHandlers
} from "../../collections/locks/handlerTypes.ts"
import { modesFrom, type Question } from "../../collections/locks/modeAnswers.ts"
import { grantOf } from "./requestHandlers.ts"

/**
 * One coordination member of the server's API. `tool` is set if the member is a single tool, and otherwise it offers
 * tools of any name. `defined` are all single tools that the API has in the same store.
 */
interface CoordinationMember extends CoordinationDescription {
  readonly defined: ReadonlyArray<Tool>
}

/**
 * Runs a call of a tool, if the user has the permission. `use` gets the server's definition of the tool, if it has one.
 * A call that `waits` ends when the user loses the permission.
 */
const guardedCallOf =
  ({ defined, tool }: CoordinationMember) =>
  <K extends Tool["kind"], A, E>(
    kinds: ReadonlyArray<K>,
    { name }: Named,
    waits: boolean,
    use: (serverTool: (Tool & { readonly kind: K }) | undefined) => Effect.Effect<A, E, any>
  ): Effect.Effect<A, E | StoreError, any> => {
    const isRequestedTool = (given: Tool): given is Tool & { readonly kind: K } =>
      given.name === name && kinds.some((kind) => kind === given.kind)
    const call = Effect.suspend((): Effect.Effect<A, E | StoreError, any> => {
      if (tool !== undefined && !isRequestedTool(tool)) {
        const message = `On the server, this member is a different primitive from the ${kinds[0]} ${JSON.stringify(name)}. Nothing was done. Use the same API on both sides`
        return Effect.fail(invalidInput(message))
      }
      try {
        // If the server defines a tool with this name, its definition counts, also when the call comes through a member
        // that offers all tools. A client must not be able to redefine it, for example with more permits.
        return use(tool ?? defined.find(isRequestedTool))
      } catch (cause) {
        // A client checks the numbers of its tools itself, but a server can't rely on that.
        if (cause instanceof RangeError) return Effect.fail(invalidInput(`${cause.message}. Nothing was done`))
        if (!KeyError.is(cause)) throw cause
        return Effect.fail(invalidInput(`The name of a ${kinds[0]} is invalid: ${cause.message}. Nothing was done`))
      }
    })
    const needs = [{ kind: "coordination", name }] as const
    return waits ? whileAllowed(needs, call) : Effect.andThen(outsideTransactions(requirePermissions(needs)), call)
  }

const lockHandlers = (description: CoordinationMember, all: Coordination.Coordination<any>): LockHandlers => {
  const { store } = description
  const call = guardedCallOf(description)
  return {
    lock: (p) =>
      call(["mutex", "readWriteLock"], p, true, () => {
        const { read, write } = all.readWriteLock(p.name, { owner: p.owner })
        return grantOf(store, mutexTree, p, p.isShared ? read : write)
      }),
    take: (p) =>
      call(["semaphore"], p, true, (serverTool) =>
        grantOf(
          store,
          undefined,
          p,
          all.semaphore(p.name, { permits: (serverTool ?? p).permits }).take(p.weight, { owner: p.owner })
        )
      ),
    available: (p) =>
      call(
        ["semaphore"],
        p,
        false,
        (serverTool) => all.semaphore(p.name, { permits: (serverTool ?? p).permits }).available
      ),
    lockMode: (p) =>
      call(["modes"], p, true, (serverTool) =>
        untilQuestion((ask) => {
          const lock = all.modes(p.name, serverTool?.modes ?? modesFrom(p.modes, p.answers, ask))
          return grantOf(store, undefined, p, lock.lock(p.mode, { owner: p.owner, weight: p.weight }))
        })
      ),
    modeStatus: (p) =>
      call(
        ["modes"],
        p,
        false,
        (serverTool) => all.modes(p.name, serverTool?.modes ?? modesFrom(p.modes, [], () => {})).status
      )
  }
}

/**
 * Runs a request for a lock with custom modes. The rules of these modes may be functions of the client, which the
 * server knows only by the answers that came with the request. If an answer is missing, this returns the question for
 * the client, and drops whatever the request has decided without it.
 */
const untilQuestion = <A>(
  request: (ask: (question: Question) => void) => RequestEffect<A>
): RequestEffect<Result.Result<A, Question>> => {
  const asked = Deferred.makeUnsafe<void>()
  let first: Question | undefined
  const decided = request((question) => {
    first ??= question
    Deferred.doneUnsafe(asked, Effect.void)
  })
  // `ask` is called in the middle of a synchronous operation, which must not be interrupted. So yield first.
  const stopped = Effect.andThen(Effect.andThen(Deferred.await(asked), Effect.yieldNow), Effect.interrupt)
  return Effect.flatMap(
    Effect.exit(Effect.raceFirst(decided, stopped)),
    (exit): RequestEffect<Result.Result<A, Question>> =>
      first === undefined ? Effect.map(exit, Result.succeed) : Effect.succeed(Result.fail(first))
  )
}

const synchronizerHandlers = (
  description: CoordinationMember,
  all: Coordination.Coordination<any>
): SynchronizerHandlers => {
  const { maxWaiters, store } = description
  const call = guardedCallOf(description)
  const elections = Lock.make(electionTree, { store, maxWaiters })
  const withLatch = <A>(
    p: Latch,
    waits: boolean,
    use: (latch: Coordination.Latch<any>) => Effect.Effect<A, StoreError, any>
  ) => call(["latch"], p, waits, (serverTool) => use(all.latch(p.name, { count: (serverTool ?? p).count })))
  return {
    countDown: (p) => withLatch(p, false, (latch) => latch.countDown(p.by)),
    resetLatch: (p) => withLatch(p, false, (latch) => latch.reset),
    count: (p) => withLatch(p, false, (latch) => latch.count),
    awaitLatch: (p) => withLatch(p, true, (latch) => latch.await),
    arrive: (p) =>
      call(["barrier"], p, true, (serverTool) =>
        ClientLocks.request(
          store,
          undefined,
          { id: p.id, holding: [] },
          all.barrier(p.name, { parties: (serverTool ?? p).parties }).await
        )
      ),
    waiting: (p) =>
      call(["barrier"], p, false, (serverTool) => all.barrier(p.name, { parties: (serverTool ?? p).parties }).waiting),
    lead: (p) =>
      call(["election"], p, true, () => {
        const options = { owner: p.owner }
        const elected = all
          .election(p.name)
          .lead((term) => Effect.map(ClientLocks.grant, (grant) => ({ ...grant, term })), options)
        const lead = Effect.asSome(ClientLocks.request(store, electionTree, p, elected))
        if (!p.ifFree) return lead
        // `lead` has no `ifFree`. So first take the election's lock if it is free. `lead` has the same request id, and
        // so finds that lock as its own.
        const free = grantOf(store, electionTree, p, elections.request({ write: [[p.name]] }, options))
        return Effect.flatMap(free, (found) => (Option.isNone(found) ? Effect.succeedNone : lead))
      }),
    leader: (p) => call(["election"], p, false, () => all.election(p.name).leader),
    nextTerm: (p) =>
      call(["election"], p, true, () =>
        all.election(p.name).terms.pipe(
          Stream.filter((term) => (Option.getOrUndefined(term)?.number ?? 0) !== p.last),
          Stream.runHead,
          Effect.map(Option.flatten)
        )
      )
  }
}

export const coordinationHandlers = (description: CoordinationMember) => {
  const all = Coordination.make({ store: description.store, maxWaiters: description.maxWaiters })
  return { ...lockHandlers(description, all), ...synchronizerHandlers(description, all) }
}
