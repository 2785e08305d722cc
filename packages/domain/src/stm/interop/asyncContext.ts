/**
 * Passes a list from a fiber to all work that it starts, even through promises and `runPromise`, which lose Effect's
 * context. It has the locks (`fences/ambientFences.ts`), open transactions of SQL clients (`strayWrites.ts`), and the
 * promises that a transaction awaits (`promises.ts`).
 *
 * The list is in Node's `AsyncLocalStorage`, which Effect restores whenever it resumes a fiber. The storage is made at
 * the first use. A browser has none, so its list stays empty.
 */
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import { sharedByCopies } from "../../backend/copies.ts"

/** Something that code runs under. */
export interface Region {
  readonly kind: "lock" | "sqlTransaction" | "promise"
  /** Set by `endRegion`. */
  isOver: boolean
  /**
   * Only for a lock: the lock that was inherited before it. A fiber may take thousands of locks, and each would copy the
   * list. So the list has only the newest lock, and the others are linked to it.
   */
  outer?: Region | undefined
  /** Only for a lock: how many more may be linked to it before `link` drops the locks that are over. */
  linksLeft?: number | undefined
  /** Only for a lock: the pending promises that its work awaits, or has awaited until it was interrupted. */
  promises?: Set<object> | undefined
  /** Only for a lock whose work was interrupted: called when the last of `promises` has settled. */
  onSettled?: (() => void) | undefined
}

type Inherited = ReadonlyArray<Region>

interface Storage {
  getStore(): Inherited | undefined
  enterWith(list: Inherited): void
  run<A, B>(list: Inherited, f: (argument: A) => B, argument: A): B
}

const state = /* @__PURE__ */ sharedByCopies("asyncContext", () => ({
  storage: undefined as Storage | undefined,
  nothing: [] as Inherited,
  /** The number of regions that are not over. While there is none, no transaction looks at the storage. */
  regionCount: 0
}))

const hooks = /* @__PURE__ */ (() => globalThis.process?.getBuiltinModule?.("node:async_hooks"))()

const makeStorage = (): Storage | undefined => hooks && new hooks.AsyncLocalStorage<Inherited>()

export type RunForkWith = <R>(context: Context.Context<R>) => <A, E>(self: Effect.Effect<A, E, R>) => Fiber.Fiber<A, E>

/**
 * Returns an `Effect.runForkWith` for handlers. Its fibers start with what each `AsyncLocalStorage` has now, whichever
 * code starts them. And an `enterWith` before their first wait does not reach that code.
 */
export const snapshotForks = (): RunForkWith => {
  if (hooks === undefined) return Effect.runForkWith
  const snapshot = new hooks.AsyncResource("weft/Handler")
  return (context) => (self) => snapshot.runInAsyncScope(() => Effect.runForkWith(context)(self))
}

/** Returns the list of the code that is running. */
export const inherited = (): Inherited =>
  (state.regionCount === 0 ? undefined : state.storage?.getStore()) ?? state.nothing

/**
 * Replaces the list of the running code, and of all that it starts. A fiber that has not yielded yet shares the list
 * with the code that has started it.
 */
export const setInherited = (list: Inherited): void => (state.storage ??= makeStorage())?.enterWith(list)

/** Returns the present list with a further region, and without those that are over. */
export const withRegion = (region: Region): Inherited => {
  const before = inherited()
  state.regionCount++
  if (before.length === 0) return [region]
  const list: Array<Region> = []
  for (const each of before) {
    const open = each.isOver ? outerOf(each) : each
    if (open?.kind === "lock" && region.kind === "lock") link(region, open)
    else if (open !== undefined) list.push(open)
  }
  list.push(region)
  return list
}

/** Returns the next lock that is not over, and unlinks those in between. */
const outerOf = (lock: Region): Region | undefined => {
  while (lock.outer?.isOver === true) lock.outer = lock.outer.outer
  return lock.outer
}

/** Yields the inherited locks that are not over, the newest first. */
export function* inheritedLocks(): Generator<Region> {
  for (let at = inherited().find(({ kind }) => kind === "lock"); at !== undefined; at = outerOf(at))
    if (!at.isOver) yield at
}

/** Locks may end in any order, and would stay in memory. So this walks through them whenever their number has doubled. */
const link = (lock: Region, outer: Region): void => {
  if (!outer.linksLeft) {
    outer.linksLeft = 1
    for (let at = outerOf(outer); at !== undefined; at = outerOf(at)) outer.linksLeft++
  }
  lock.outer = outer
  lock.linksLeft = outer.linksLeft - 1
}

/** Ends a region that `withRegion` has added. */
export const endRegion = (region: Region): void => {
  if (!region.isOver) state.regionCount--
  region.isOver = true
}

/** Calls a function in a further region, which all that it starts inherits. */
export const callInRegion = <A, B>(region: Region, f: (argument: A) => B, argument: A): B => {
  const storage = (state.storage ??= makeStorage())
  const list = withRegion(region)
  return storage === undefined ? f(argument) : storage.run(list, f, argument)
}

/**
 * Like `Effect.runForkWith`, for a fiber that serves many callers. It does not inherit the list of whichever caller
 * happens to start it.
 */
export const runSharedWith = <R>(context: Context.Context<R>) => {
  const run = Effect.runForkWith(context)
  return <A, E>(effect: Effect.Effect<A, E, R>): Fiber.Fiber<A, E> =>
    inherited().length === 0 ? run(effect) : state.storage!.run(state.nothing, run<A, E>, effect)
}

/**
 * Runs an effect with the list of the service to which it belongs, in place of its caller's. For what a service builds
 * at the first call, and keeps for all callers.
 */
export const withInherited = <A, E, R>(list: Inherited, self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.contextWith((context: Context.Context<R>) => {
    if (inherited().length + list.length === 0 || state.storage === undefined) return self
    const start = Effect.sync(() => state.storage!.run(list, Effect.runForkWith(context)<A, E>, self))
    return Effect.acquireUseRelease(start, Fiber.join, Fiber.interrupt)
  })
