/**
 * The interfaces through which the tables of locks and sessions reach the handlers of a server. Browsers load the
 * tables, so the tables can't import the handlers. `serve/locks` implements the interfaces, and passes them in
 * `ServerCall`.
 */
import type * as Effect from "effect/Effect"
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

type Handled<A> = Effect.Effect<A, StoreError, any>

/** The effect of a handler that requests a lock, and so may also fail with `LockError`. */
export type Served<A> = Effect.Effect<A, LockError | StoreError, any>

export interface Claims<P> {
  readonly read: ReadonlyArray<P>
  readonly write: ReadonlyArray<P>
}

interface Change extends Claims<Key> {
  readonly stamp: Key
  readonly id: CallId
}

export interface TreeHandlers {
  readonly acquire: (request: Claims<Key> & LockRequest) => Served<Option<Grant>>
  readonly upgrade: (change: Change & Pick<LockRequest, "holding">) => Served<number>
  readonly downgrade: (change: Change & { readonly abandoned?: CallId | undefined }) => Served<void>
  readonly status: Handled<ReadonlyArray<Omit<LockStatus, "path"> & { readonly path: Key }>>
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
  readonly lock: (p: Named & LockRequest & { readonly isShared: boolean }) => Served<Option<Grant>>
  readonly take: (p: Semaphore & LockRequest & { readonly weight: number }) => Served<Option<Grant>>
  readonly available: (p: Semaphore) => Handled<number>
  readonly lockMode: (
    p: Modes & LockRequest & { readonly mode: string; readonly weight: number; readonly answers: ReadonlyArray<Answer> }
  ) => Served<Result<Option<Grant>, Question>>
  readonly modeStatus: (p: Modes) => Handled<ReadonlyArray<ModeStatus>>
}

/** For latches, barriers and elections. */
export interface SynchronizerHandlers {
  readonly countDown: (p: Latch & { readonly by: number }) => Handled<void>
  readonly resetLatch: (p: Latch) => Handled<void>
  readonly count: (p: Latch) => Handled<number>
  readonly awaitLatch: (p: Latch) => Handled<void>
  readonly arrive: (p: Barrier & { readonly id: CallId }) => Served<Passage>
  readonly waiting: (p: Barrier) => Handled<number>
  readonly lead: (p: Named & LockRequest) => Served<Option<Grant & { readonly term: Term }>>
  readonly leader: (p: Named) => Handled<Option<Term>>
  readonly nextTerm: (p: Named & { readonly last: number }) => Handled<Option<Term>>
}

export interface Locks {
  readonly tree: (description: TreeDescription) => TreeHandlers
  /** The handlers of the coordination primitives. */
  readonly tools: (description: CoordinationDescription) => LockHandlers & SynchronizerHandlers
  readonly release: (kind: ClientLocks.RequestKind, id: CallId) => Handled<void>
}

export interface Sessions {
  readonly identity: Handled<Identified>
  readonly open: (
    name: string,
    leaseMillis: number | undefined,
    owner: string | undefined
  ) => Handled<ClientSessions.Opened>
  readonly renew: (name: string, version: number) => Handled<ClientSessions.State>
  readonly close: (name: string, isStopped: boolean | undefined) => Handled<void>
}
