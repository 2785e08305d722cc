/**
 * Locks on paths within one process, without a store. A lock protects a path and everything below it. They have the
 * same interface as the locks in a store and pass the same tests. But they fence no writes, and `keyBytes` does not
 * limit their paths.
 *
 * Grants and releases are synchronous, so no wake-up can be lost between two awaits.
 *
 * This is multi-granularity locking (Gray, Lorie, Putzolu, Traiger 1976, "Granularity of Locks and Degrees of
 * Consistency in a Shared Data Base").
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type * as Option from "effect/Option"
import * as SchemaAST from "effect/SchemaAST"
import * as Semaphore from "effect/Semaphore"
import { invalidInput } from "../../backend/errors.ts"
import { checkDeclaration, checkOptions } from "../../backend/input/knownOptions.ts"
import { wholeOption } from "../../backend/input/numbers.ts"
import { withoutPromise } from "../../backend/input/promises.ts"
import { StoreError } from "../../backend/StoreError.ts"
import { KeyError, type Part } from "../../core/keys/Key.ts"
import * as KeyDecode from "../../core/keys/KeyDecode.ts"
import * as Rules from "../../core/locks/LockRules.ts"
import type { NodeMode } from "../../core/locks/LockRules.ts"
import { LockTable, Request } from "../../core/locks/LockTable.ts"
import { refuseInWorkflow } from "../../stm/context/inWorkflow.ts"
import { type Caller, heldLocksOf, holdInScope, type Restore } from "./internal/heldLocks.ts"
import * as lockErrors from "./internal/lockErrors.ts"
import { Trampoline } from "./internal/Trampoline.ts"
import {
  chain,
  type Claims,
  type Held,
  Holding,
  type Lock,
  type LockError,
  type LockStatus,
  type Path,
  type PathSchema,
  type RequestOptions,
  type Tree
} from "./LockTree.ts"
import { type SchemaContext, synchronousEncoder } from "../schema/synchronous.ts"
import { claimNames, requestOptionNames } from "./internal/optionNames.ts"

/** Options of `LocalLock.make`. */
export interface Options<P> {
  /** Schema of the paths. Default: strings split at `/`, and tuples of key parts. */
  readonly path?: PathSchema<P> | undefined
  /**
   * The maximum number of requests that may wait concurrently. The next one fails with `Overloaded`. Default: 100,000.
   */
  readonly maxWaiters?: number | undefined
}

/** Size limit of the cache from path strings to node keys. */
const maxCachedPaths = 4096

/** Creates a tree of locks in this process. Each call creates a new tree, even with the same name. */
export const make = <P = Path>(name: string, options: Options<P> = {}): Tree<P> => {
  checkDeclaration("LocalLock.make", options, { path: true, maxWaiters: true })
  return new LocalTree(name, options)
}

class LocalTree<P> implements Tree<P> {
  readonly name: string
  readonly status: Effect.Effect<ReadonlyArray<LockStatus>>
  readonly label: string
  /** Whether a path has the same nodes for all callers. There is no store, so a Schema runs in its caller's context. */
  readonly hasFixedPaths: boolean
  private readonly table = new LockTable()
  private readonly encode: (path: P, context: SchemaContext) => string | ReadonlyArray<Part>
  private readonly maxWaiters: number
  private readonly cachedPaths = new Map<string, Rules.NodePath>()
  private waiting = 0
  /** Runs the wake-ups of waiters one after the other, so that a long chain of grants does not nest its calls. */
  private readonly trampoline = new Trampoline()

  constructor(name: string, options: Options<P>) {
    this.name = name
    this.label = `lock tree "${name}"`
    this.maxWaiters = wholeOption("maxWaiters", options.maxWaiters ?? lockErrors.maxWaiters)
    // The cast is right: without a Schema, `P` is `Lock.Path`.
    this.encode = options.path === undefined ? (path) => path as Path : synchronousEncoder("lock paths", options.path)
    this.hasFixedPaths = options.path === undefined || SchemaAST.toType(options.path.ast) === options.path.ast
    this.status = Effect.sync(() => this.list())
  }

  readonly read = (...paths: readonly [P, ...Array<P>]): Lock<P> => this.request({ read: paths })

  readonly write = (...paths: readonly [P, ...Array<P>]): Lock<P> => this.request({ write: paths })

  readonly request = (claims: Claims<P>, options?: RequestOptions): Lock<P> => {
    checkOptions("A request for paths", claims, claimNames)
    checkDeclaration("A lock", options, requestOptionNames)
    return new LocalLock(this, claims, options)
  }

  get wakeUps(): number {
    return this.table.wakeUps
  }

  /**
   * Expands claims to *nodes*: their paths and all ancestors, each with its mode. Returns `InvalidInput` for an invalid
   * path, or if there is no path.
   */
  nodes(claims: Claims<P>, context: SchemaContext): ReadonlyArray<NodeMode> | StoreError {
    try {
      return this.expand(claims, context)
    } catch (error) {
      if (StoreError.is(error)) return error
      throw error
    }
  }

  private expand(claims: Claims<P>, context: SchemaContext): ReadonlyArray<NodeMode> {
    const { read = [], write = [] } = claims
    if (read.length + write.length === 0) {
      const message = `A request for the lock tree "${this.name}" has no path. Nothing was locked`
      throw invalidInput(message)
    }
    const nodes = Rules.expand(
      read.map((path) => this.nodesOfPath(path, context)),
      write.map((path) => this.nodesOfPath(path, context))
    )
    // The lock table caches its data for each node in `entry`. Further requests for this lock then need no lookup.
    return nodes.map(({ mode, node }) => ({ node, mode, entry: undefined }))
  }

  private nodesOfPath(path: P, context: SchemaContext): Rules.NodePath {
    const known = typeof path === "string" ? this.cachedPaths.get(path) : undefined
    if (known !== undefined) return known
    try {
      const nodes = chain(this.encode(path, context))
      if (typeof path === "string" && this.hasFixedPaths) {
        if (this.cachedPaths.size >= maxCachedPaths) this.cachedPaths.clear()
        this.cachedPaths.set(path, nodes)
      }
      return nodes
    } catch (cause) {
      if (StoreError.is(cause) || !(KeyError.is(cause) || cause instanceof Error)) throw cause
      const message = `A path for the lock tree "${this.name}" is invalid: ${cause.message}. Nothing was locked`
      throw invalidInput(message)
    }
  }

  /** Waits until the nodes are granted. If the caller is interrupted, the request is removed. */
  acquire(
    nodes: ReadonlyArray<NodeMode>,
    caller: Caller,
    options: RequestOptions | undefined,
    owner: string,
    restore: Restore
  ): Effect.Effect<Request, LockError | StoreError> {
    const free = this.table.requestIfFree(nodes, owner)
    if (free !== undefined) return Effect.succeed(free)
    const holding = heldBy(caller)
    const conflict = holding.length === 0 ? undefined : this.table.ownConflict(holding, nodes)
    if (conflict !== undefined) return Effect.fail(lockErrors.alreadyHeld(this.label, conflict.nodes))
    if (this.waiting >= this.maxWaiters) return Effect.fail(lockErrors.tooManyWaiters(this.label, this.maxWaiters))
    let resume: () => void = ignore
    const request = this.table.request(nodes, { owner, holding, granted: () => this.trampoline.run(() => resume()) })
    if ("cycle" in request) return Effect.fail(this.deadlock(request.cycle))
    if (request.state === "granted") return Effect.succeed(request)
    this.waiting++
    const wait = Effect.callback<void>((done) => {
      // The grant may have come between the request and this line.
      if (request.state === "granted") done(Effect.void)
      else resume = () => done(Effect.void)
    })
    const timed = lockErrors.withTimeout(wait, this.label, options?.timeout, () => this.blockers(request))
    return Effect.onExit(Effect.as(restore(timed), request), (exit) =>
      Effect.sync(() => {
        this.waiting--
        if (Exit.isFailure(exit)) this.table.release(request)
      })
    )
  }

  upgrade(request: Request, claims: Claims<P>, caller: Caller): Effect.Effect<void, LockError | StoreError> {
    return Effect.uninterruptibleMask((restore): Effect.Effect<void, LockError | StoreError> => {
      if (request.state !== "granted") return Effect.fail(lockErrors.notHeld(this.label))
      const target = this.nodes(claims, caller.context)
      if (StoreError.is(target)) return Effect.fail(target)
      const holding = this.table.isUpgradeBlocked(request, target) ? heldBy(caller) : noRequests
      const others = holding.filter((held) => held !== request)
      const conflict = this.table.ownConflict(others, target)
      if (conflict !== undefined) return Effect.fail(lockErrors.alreadyHeld(this.label, conflict.nodes))
      let resume: () => void = ignore
      let hasEnded = false
      const before = request.nodes
      const refused = this.table.upgrade(request, target, {
        holding: others,
        granted: () => {
          hasEnded = true
          this.trampoline.run(() => resume())
        }
      })
      if (refused !== undefined) return Effect.fail(this.deadlock(refused.cycle))
      if (hasEnded) return Effect.void
      const wait = Effect.callback<void>((done) => {
        if (hasEnded) done(Effect.void)
        else resume = () => done(Effect.void)
      })
      return Effect.andThen(
        Effect.onExit(restore(wait), (exit) =>
          Effect.sync(() => {
            if (Exit.isSuccess(exit)) return
            this.table.cancelUpgrade(request)
            // The upgrade may have been granted just as its caller was interrupted. The caller believes that it has
            // failed, so the upgrade is taken back.
            if (hasEnded && request.state === "granted") this.table.downgrade(request, before)
          })
        ),
        Effect.suspend(() => (request.state === "ended" ? Effect.fail(lockErrors.notHeld(this.label)) : Effect.void))
      )
    })
  }

  downgrade(request: Request, claims: Claims<P>): Effect.Effect<void, LockError | StoreError> {
    return Effect.withFiber(({ context }): Effect.Effect<void, LockError | StoreError> => {
      if (request.state !== "granted") return Effect.fail(lockErrors.notHeld(this.label))
      const nodes = this.nodes(claims, context)
      if (StoreError.is(nodes)) return Effect.fail(nodes)
      const uncovered = Rules.uncovered(request.nodes, nodes).at(-1)
      if (uncovered !== undefined) return Effect.fail(lockErrors.notCovered(this.label, uncovered.node))
      this.table.downgrade(request, nodes)
      return Effect.void
    })
  }

  acquireIfFree(nodes: ReadonlyArray<NodeMode>, owner: string): Request | undefined {
    return this.table.requestIfFree(nodes, owner)
  }

  release(request: Request): void {
    this.table.release(request)
  }

  private deadlock(cycle: ReadonlyArray<Request>): LockError {
    return lockErrors.deadlock(
      this.label,
      cycle.map(({ owner }) => String(owner))
    )
  }

  private blockers(request: Request): string {
    const blocker = request.waitsFor
    return blocker === undefined
      ? "a request that has just ended"
      : `${String(blocker.request.owner)} in ${Rules.modeNames[blocker.mode]}`
  }

  private list(): ReadonlyArray<LockStatus> {
    return this.table
      .occupiedNodes()
      .toSorted()
      .flatMap((node) =>
        this.table.requestsAt(node).map(({ mode, request }) => ({
          path: KeyDecode.decode(node),
          mode: Rules.modeNames[mode],
          owner: String(request.owner),
          state: request.state === "waiting" ? ("waits" as const) : ("holds" as const),
          stamp: request.stamp
        }))
      )
  }
}

class LocalLock<P> implements Lock<P> {
  readonly scoped: Lock<P>["scoped"]
  private readonly tree: LocalTree<P>
  private readonly claims: Claims<P>
  private readonly options: RequestOptions | undefined
  private nodes: ReadonlyArray<NodeMode> | undefined

  constructor(tree: LocalTree<P>, claims: Claims<P>, options: RequestOptions | undefined) {
    this.tree = tree
    this.claims = claims
    this.options = options
    this.scoped = Effect.map(
      holdInScope(
        (restore) => this.take(restore),
        (request) => Effect.sync(() => tree.release(request))
      ),
      (request): Held<P> => {
        const mutex = Semaphore.makeUnsafe(1)
        return {
          get token() {
            return request.token
          },
          guard: <A, E, R2>(self: Effect.Effect<A, E, R2>) =>
            Effect.suspend((): Effect.Effect<A, E | LockError, R2> =>
              request.state === "ended" ? Effect.fail(lockErrors.notHeld(tree.label)) : runAsHolder(request, self)
            ),
          upgrade: (more) => mutex.withPermit(Effect.withFiber((fiber) => tree.upgrade(request, more, fiber))),
          downgrade: (less) => mutex.withPermit(tree.downgrade(request, less))
        }
      }
    )
  }

  readonly withLock = <A, E, R2>(self: Effect.Effect<A, E, R2>): Effect.Effect<A, E | LockError | StoreError, R2> =>
    Effect.uninterruptibleMask((restore) =>
      Effect.flatMap(this.take(restore), (request) => this.runThenRelease(request, restore(self)))
    )

  readonly withLockIfFree = <A, E, R2>(
    self: Effect.Effect<A, E, R2>
  ): Effect.Effect<Option.Option<A>, E | LockError | StoreError, R2> =>
    Effect.uninterruptibleMask((restore) =>
      Effect.withFiber((fiber): Effect.Effect<Option.Option<A>, E | StoreError, R2> => {
        const nodes = this.nodesToLock(fiber.context)
        if (StoreError.is(nodes)) return Effect.fail(nodes)
        const refused = refuseInWorkflow(fiber, this.tree.label)
        if (refused !== undefined) return refused
        const request = this.tree.acquireIfFree(nodes, this.options?.owner ?? `fiber ${fiber.id}`)
        return request === undefined ? Effect.succeedNone : Effect.asSome(this.runThenRelease(request, restore(self)))
      })
    )

  private nodesToLock(context: SchemaContext): ReadonlyArray<NodeMode> | StoreError {
    if (this.nodes !== undefined) return this.nodes
    const nodes = this.tree.nodes(this.claims, context)
    if (!StoreError.is(nodes) && this.tree.hasFixedPaths) this.nodes = nodes
    return nodes
  }

  private take(restore: Restore): Effect.Effect<Request, LockError | StoreError> {
    return Effect.withFiber((fiber) => {
      const nodes = this.nodesToLock(fiber.context)
      if (StoreError.is(nodes)) return Effect.fail(nodes)
      return (
        refuseInWorkflow(fiber, this.tree.label) ??
        this.tree.acquire(nodes, fiber, this.options, this.options?.owner ?? `fiber ${fiber.id}`, restore)
      )
    })
  }

  /** Runs the work under the request, then releases it. Only the work is interruptible. */
  private runThenRelease<A, E, R2>(request: Request, self: Effect.Effect<A, E, R2>): Effect.Effect<A, E, R2> {
    return Effect.onExit(runAsHolder(request, self), () => Effect.sync(() => this.tree.release(request)))
  }
}

/** Adds the request to what the caller holds. */
const runAsHolder = <A, E, R>(request: Request, self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.updateContext(withoutPromise("lock", self), (context: Context.Context<R>) =>
    Context.add(context, Holding, [...Context.get(context, Holding), request])
  )

const ignore = (): void => {}

const noRequests: ReadonlyArray<Request> = []

/** Returns the caller's locks in local trees. The caller's list also has its locks in stores, which this leaves out. */
const heldBy = (caller: Caller): ReadonlyArray<Request> => {
  const held = heldLocksOf(caller)
  return held.length === 0 ? noRequests : held.filter((lock) => Request.is(lock))
}
