/**
 * Refuses a wait for a change (`Tx.retry`, a `take`) that races with something else than the store.
 *
 * Such a wait does not block its fiber. It ends the fiber with a bailout, and the transaction waits after its whole
 * body has ended. That suits `Effect.race(a.take, b.take)`, but two other programs would hang:
 * - In `Effect.timeout` and `Effect.raceFirst`, the bailout decides the race. So the timer is gone when the wait
 *   begins.
 * - In `Effect.race`, the body continues with the other sides. If they wait for a timer or a `Deferred`, no commit
 *   wakes it.
 *
 * The alternative is to keep the attempt open during the wait. But that would hold its snapshot and its SQL
 * transaction, and each conflict would restart the timer. The option `timeout` of a transaction has neither problem, so
 * the error recommends it.
 *
 * A *side* is the fiber of one of the effects in a race. `supervisor.ts` reports what the fibers of a body do.
 */
import type * as Exit from "effect/Exit"
import { sharedByCopies } from "../../backend/copies.ts"
import { WaitInRace } from "./defects.ts"
import { raceKindOf, waitsForRequest } from "./fiberFrames.ts"
import { type AnyFiber, type FiberInternals, isInterrupted } from "./fibers.ts"
import type { GuardedAttempt } from "./GuardedAttempt.ts"
import { isOwnSide } from "./ownRaces.ts"

/** Effect has no object for a race. So a race is identified by the frame that it has put on the stack of its caller. */
type Race = object | undefined

/** The races of one attempt. It is made at the first fork, so other bodies pay nothing. */
class Races {
  refusalOfWait: Error | undefined = undefined
  private readonly attempt: GuardedAttempt
  /**
   * The fibers of the body that are not blocked. A fiber that waits for the store has left the attempt for that time,
   * so it is not reported as blocked, and stays in this set.
   */
  private readonly running = new Set<AnyFiber>()
  private readonly blocked = new Set<AnyFiber>()
  /** The sides that have not ended. */
  private readonly sides = new Map<AnyFiber, { readonly race: Race; readonly caller: AnyFiber }>()
  private readonly racesWithWait = new Set<Race>()
  private isCheckScheduled = false

  constructor(attempt: GuardedAttempt) {
    this.attempt = attempt
  }

  onStart(fiber: AnyFiber, starter: AnyFiber, isRoot: boolean): void {
    this.running.add(fiber)
    // The fiber that starts another one is usually running. Not so with `Effect.forEach`, which starts further fibers
    // on behalf of a parent that is blocked.
    if (!this.blocked.has(starter)) this.running.add(starter)
    if (isRoot) this.sides.set(fiber, { race: (starter as FiberInternals)._stack?.at(-1), caller: starter })
  }

  onBlock(fiber: AnyFiber): void {
    this.running.delete(fiber)
    this.blocked.add(fiber)
    this.checkSoon(fiber)
  }

  onUnblock(fiber: AnyFiber): void {
    this.blocked.delete(fiber)
    this.running.add(fiber)
  }

  onEnd(fiber: AnyFiber, exit: Exit.Exit<unknown, unknown>, branch: GuardedAttempt): void {
    if (this.sides.has(fiber)) this.endSide(fiber, exit, branch)
    this.running.delete(fiber)
    this.checkSoon(fiber)
  }

  private endSide(side: AnyFiber, exit: Exit.Exit<unknown, unknown>, branch: GuardedAttempt): void {
    const { caller, race } = this.sides.get(side)!
    this.sides.delete(side)
    if (isInterrupted(side)) return
    if (branch.isAborted) {
      // After a conflict or a refusal, the other sides would only delay the end of the body, perhaps forever.
      if (raceKindOf(side) === "race")
        side.currentDispatcher.scheduleTask(() => interruptAll(this.openSidesOf(new Set([race]))), 0)
    } else if (branch.hasAskedToWait(side, exit) && !isOwnSide(side)) {
      const kind = raceKindOf(side)
      if (kind === "race") this.racesWithWait.add(race)
      if (kind !== "raceFirst") return
      // The race passes the bailout to its caller, which could catch it and continue as if the timeout had expired. So
      // the caller counts as waiting, too.
      branch.addWaitingFiber(caller)
      // Don't refuse yet: `Tx.orElse` may still succeed with another branch. The refusal applies only if the
      // transaction really comes to wait.
      this.refusalOfWait ??= new WaitInRace(this.attempt.label)
    }
  }

  /**
   * Schedules a check whether the whole body is blocked. It can't be done immediately: Effect first tells the
   * supervisor about `fiber`, and only then resumes the fibers that wait for it.
   */
  private checkSoon(fiber: AnyFiber): void {
    if (this.racesWithWait.size === 0 || this.running.size > 0 || this.isCheckScheduled) return
    this.isCheckScheduled = true
    fiber.currentDispatcher.scheduleTask(() => {
      this.isCheckScheduled = false
      if (this.isIdle()) this.refuseOpenRaces()
    }, 0)
  }

  /**
   * Whether the whole body is blocked, and not by the store. A fiber that waits for an `Effect.request` may be waiting
   * for the store, through `Tx.resolver`. So it does not count as idle.
   */
  private isIdle(): boolean {
    return this.running.size === 0 && ![...this.blocked].some(waitsForRequest)
  }

  private refuseOpenRaces(): void {
    const rivals = this.openSidesOf(this.racesWithWait)
    if (rivals.length > 0) this.attempt.refuse(new WaitInRace(this.attempt.label))
    interruptAll(rivals)
  }

  /**
   * Returns the sides of these races that can still win. An interrupted side has lost, and only runs its finalizers.
   */
  private openSidesOf(races: ReadonlySet<Race>): ReadonlyArray<AnyFiber> {
    return [...this.sides].flatMap(([side, { race }]) => (races.has(race) && !isInterrupted(side) ? [side] : []))
  }
}

const interruptAll = (fibers: ReadonlyArray<AnyFiber>): void => fibers.forEach((fiber) => fiber.interruptUnsafe())

const byAttempt = sharedByCopies("races", () => new WeakMap<GuardedAttempt, Races>())

/**
 * Returns the races of an attempt, and begins to track them if necessary. It is called when a body starts any fiber,
 * not only for a race, because a side of a later race may wait for that fiber.
 */
export const followRaces = ({ root }: GuardedAttempt): Races => {
  let races = byAttempt.get(root)
  if (races === undefined) byAttempt.set(root, (races = new Races(root)))
  return races
}

export const racesOf = ({ root }: GuardedAttempt): Races | undefined => byAttempt.get(root)
