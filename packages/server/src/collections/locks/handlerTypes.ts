/**
 * The interfaces through which the tables of locks and sessions reach the handlers of a server. Browsers load the
 * tables, so the tables can't import the handlers. `serve/locks` implements the interfaces, and passes them in
 * `ServerCall`.
 */
import type * as Effect from "effect/Effect"
import type { Exit } from "effect/Exit"
import type { Option } from "effect/Option"
import type { Result } from "effect/Result"
import type { ModeStatus, Passage, Term } from "@weft/domain/Coordination"
import type { Key } from "@weft/domain/core/keys/Key"
import type { ClientLocks, ClientSessions } from "@weft/domain/internal"
import type { CoordinationDescription, TreeDescription } from "@weft/domain/internal/client"
import type { LockError, LockStatus } from "@weft/domain/Lock"
import type { StoreError } from "@weft/domain/StoreError"
import type { CallId } from "../../protocol/calls/callId.ts"
import type { Identified } from "../../protocol/store/storeIdentity.ts"
import type { Grant, LockRequest } from "./fields.ts"
import type { Answer, Question } from "./modeAnswers.ts"

type HandlerEffect<A> = Effect.Effect<A, StoreError, any>

/** The effect of a handler that requests a lock, and so may also fail with `LockError`. */
export type RequestEffect<A> = Effect.Effect<A, LockError | StoreError, any>

/** For each of several calls, its result if it has one. */
export type Results<A> = ReadonlyArray<Exit<A> | undefined>

export interface Claims<P> {
  readonly read: ReadonlyArray<P>
  readonly write: ReadonlyArray<P>
}

interface LockChange extends Claims<Key> {
  readonly stamp: Key
  readonly id: CallId
}

export interface TreeHandlers {
  readonly acquire: (request: Claims<Key> & LockRequest) => RequestEffect<Option<Grant>>
  readonly acquireAll: (requests: ReadonlyArray<Claims<Key> & LockRequest>) => HandlerEffect<Results<Option<Grant>>>
  readonly upgrade: (
    change: LockChange & Pick<LockRequest, "holding"> & { readonly ifFree?: boolean | undefined }
  ) => RequestEffect<number>
  readonly downgrade: (change: LockChange & { readonly abandoned?: CallId | undefined }) => RequestEffect<void>
  readonly status: HandlerEffect<ReadonlyArray<Omit<LockStatus, "path"> & { readonly path: Key }>>
}

export interface Named {
  readonly name: string
}
type Semaphore = Named & { readonly permits: number }
type Modes = Named & { readonly modes: ReadonlyArray<string> }
export type Latch = Named & { readonly count: number }
type Barrier = Named & { readonly parties: number }

/** For mutexes, read-write locks, semaphores and locks with modes. */
export interface LockHandlers {
  readonly lock: (p: Named & LockRequest & { readonly isShared: boolean }) => RequestEffect<Option<Grant>>
  readonly take: (p: Semaphore & LockRequest & { readonly weight: number }) => RequestEffect<Option<Grant>>
  readonly available: (p: Semaphore) => HandlerEffect<number>
  readonly lockMode: (
    p: Modes & LockRequest & { readonly mode: string; readonly weight: number; readonly answers: ReadonlyArray<Answer> }
  ) => RequestEffect<Result<Option<Grant>, Question>>
  readonly modeStatus: (p: Modes) => HandlerEffect<ReadonlyArray<ModeStatus>>
}

/** For latches, barriers and elections. */
export interface SynchronizerHandlers {
  readonly countDown: (p: Latch & { readonly by: number }) => HandlerEffect<void>
  readonly resetLatch: (p: Latch) => HandlerEffect<void>
  readonly count: (p: Latch) => HandlerEffect<number>
  readonly awaitLatch: (p: Latch) => HandlerEffect<void>
  readonly arrive: (p: Barrier & { readonly id: CallId }) => RequestEffect<Passage>
  readonly waiting: (p: Barrier) => HandlerEffect<number>
  readonly lead: (p: Named & LockRequest) => RequestEffect<Option<Grant & { readonly term: Term }>>
  readonly leader: (p: Named) => HandlerEffect<Option<Term>>
  readonly nextTerm: (p: Named & { readonly last: number }) => HandlerEffect<Option<Term>>
}

export interface Locks {
  readonly tree: (description: TreeDescription) => TreeHandlers
  /** The handlers of the coordination primitives. */
  readonly tools: (description: CoordinationDescription) => LockHandlers & SynchronizerHandlers
  readonly release: (requests: ReadonlyArray<ClientLocks.Ending>) => HandlerEffect<void>
}

export interface Sessions {
  readonly identity: HandlerEffect<Identified>
  readonly open: (
    name: string,
    leaseMillis: number | undefined,
    owner: string | undefined
  ) => HandlerEffect<ClientSessions.Opened>
  readonly renew: (name: string, version: number) => HandlerEffect<ClientSessions.State>
  readonly close: (name: string, isStopped: boolean | undefined) => HandlerEffect<void>
}
