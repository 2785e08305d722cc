/**
 * Identifies the purpose for which Effect has started a fiber, as a best effort. The guards of this folder use that to
 * refuse shared work in a transaction, and a wait in a race.
 *
 * Effect does not expose the purpose: the lookup of a `Cache` has a parent and its services, just as a fiber of
 * `Effect.all` has. So this file compares the source text of the functions on a fiber with that of sample fibers, whose
 * kind is known (`samples.ts`, `FiberSignatures.ts`). That works in a minified bundle, too.
 */
import { sharedByCopies } from "../../backend/copies.ts"
import type { SharedKind } from "./defects.ts"
import type { AnyFiber } from "./fibers.ts"
import { FiberSignatures, type Sample } from "./FiberSignatures.ts"
import {
  firstFrameOf,
  firstObserverOf,
  lastFrameOf,
  type RaceKind,
  sampleFirstFrames,
  sampleLastFrames,
  sampleObservers,
  sampleStarts,
  startOf
} from "./samples.ts"

const signaturesOf = <Kind extends string>(
  name: string,
  sampler: () => ReadonlyArray<Sample<Kind>>,
  whatIsMissed: string
) =>
  sharedByCopies(
    name,
    () => new FiberSignatures<Kind>(`With this version of Effect, Weft can't notice ${whatIsMissed}, and upgrade Weft.`)
  ).add(sampler)

const sharedWorkWarning =
  "every cache or resolver that uses a transaction of its caller. Make sure that yours use Tx.outside or Tx.resolver"

const firstFrames = signaturesOf("firstFrames", sampleFirstFrames, sharedWorkWarning)
const lastFrames = signaturesOf("lastFrames", sampleLastFrames, sharedWorkWarning)
const starts = signaturesOf("fiberStarts", sampleStarts, sharedWorkWarning)
const observers = signaturesOf(
  "fiberObservers",
  sampleObservers,
  "a transaction that waits forever under Effect.timeout or in a race. Use the option `timeout` of Tx.transactWith there"
)

/** Returns which shared work a running fiber was started for, if any. */
export const sharedKindOf = (fiber: AnyFiber): SharedKind | undefined => firstFrames.kindOf(firstFrameOf(fiber), fiber)

/** Whether a blocked fiber waits in `Effect.request`. */
export const waitsForRequest = (fiber: AnyFiber): boolean => lastFrames.kindOf(lastFrameOf(fiber), fiber) !== undefined

/** Whether a new root fiber is the lookup of an `RcMap`. */
export const isLookupOfRcMap = (fiber: AnyFiber, starter: AnyFiber): boolean =>
  starts.kindOf(startOf(fiber, starter), fiber) !== undefined

/** Returns the kind of race of which a fiber is a side, if any. */
export const raceKindOf = (fiber: AnyFiber): RaceKind | undefined => observers.kindOf(firstObserverOf(fiber), fiber)
