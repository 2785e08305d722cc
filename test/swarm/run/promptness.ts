/** How long Weft may take to wake a call in an undisturbed, simulated run. `check/Lulls.ts` applies that bound. */
import { maxHoldMillis } from "../kinds/Holders.ts"
import { hasServer, operationsOf, type Plan } from "../plan/Plan.ts"
import { windowMillis } from "./withGroupCommit.ts"

/** A take of a tuple needs the most between two commits: eight reads (docs/internals/TUPLES.md). */
const maxRoundTrips = 8

/** A taker lets another process go first for this long (`competingTake.ts`, and GUARANTEES-JOBS.md for jobs). */
const maxBackoffMillis = 50

/** An item waits this long for a client that its server has woken, and that is interrupted (`ClientWakeUps.ts`). */
const headStartMillis = 250

/** The longest round trip between a client and its server (`Network.ts`). */
const serverRoundTripMillis = 6

/** The longest round trip between a process and the store (`links.ts`). */
const roundTripMillis = (plan: Plan): number =>
  2 * Math.max(1, plan.jitterMillis) +
  (plan.hasGroupCommit ? windowMillis : 0) +
  (hasServer(plan) ? serverRoundTripMillis : 0)

const hasInterruptedTaker = ({ calls, events, processes }: Plan): boolean =>
  calls.some(
    ({ modifiers, process, steps }) =>
      processes.some(({ link, name }) => name === process && link === "typed") &&
      operationsOf(steps).some(({ row }) => row.startsWith("DQueue.take")) &&
      (modifiers.includes("interrupt") || events.some((event) => event.is === "deploy" && event.process === process))
  )

/** The longest time between two signs of activity, while some call can proceed. It is less than any poll or heartbeat. */
export const promptMillis = (plan: Plan): number =>
  maxRoundTrips * roundTripMillis(plan) +
  // A change may arrive while the stream still delays the one before.
  2 * plan.streamLagMillis +
  maxBackoffMillis +
  (hasInterruptedTaker(plan) ? headStartMillis : 0) +
  // A row holds its lock before and after it changes the mode.
  2 * maxHoldMillis
