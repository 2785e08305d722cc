/**
 * Finds the job queues whose workers have died, for the dashboard and `weft problems`.
 *
 * Only a process with a session requeues the jobs of a dead worker. So when the last such process has died, its jobs
 * stay active. They look like jobs that take long, except that the heartbeat of their session has stopped. So this file
 * polls the heartbeats, and compares them between polls.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import { InspectProcesses, monotonicMillis } from "@weft/domain/internal"
import { maxRows } from "../protocol/operators/AdminResponses.ts"
import type { Read } from "./Viewer.ts"

/**
 * A session counts as dead after this many leases without a heartbeat. After one lease, any living process would have
 * removed it.
 */
const silentLeases = 2

/** The lease that is assumed for a session whose cell does not have one. */
const defaultLeaseMillis = 10_000

/**
 * The longest time for which a command watches heartbeats. That is too short to decide on a session with a long lease,
 * so the command does not wait for such a session.
 */
const maxWaitMillis = 30_000

/** The last heartbeat that this process has seen from a session, and since when that heartbeat is unchanged. */
interface Sighting {
  readonly heartbeat: number | undefined
  readonly sinceMillis: number
  /** Whether a heartbeat has arrived since the first poll. */
  readonly hasChanged: boolean
}

export interface LostWorkers {
  readonly queues: ReadonlySet<string>
  /** Whether further polls within `maxWaitMillis` could not change the result. */
  readonly isDecided: boolean
}

/** Makes an effect that compares the heartbeats with those of its earlier runs. It needs an administrator's store. */
export const watchWorkers: Effect.Effect<Read<LostWorkers>> = Effect.sync(() => {
  let before: ReadonlyMap<string, Sighting> = new Map()
  return Effect.gen(function* () {
    const [sessions, heartbeats] = yield* Effect.all([InspectProcesses.sessions, InspectProcesses.heartbeats])
    const now = monotonicMillis(yield* Clock.Clock)
    const seen = sessions.map(({ leaseMillis = defaultLeaseMillis, session }) => {
      const [last, heartbeat] = [before.get(session), heartbeats.get(session)]
      const isSame = last !== undefined && last.heartbeat === heartbeat
      const sighting = isSame ? last : { heartbeat, sinceMillis: now, hasChanged: last !== undefined }
      const maxSilenceMillis = silentLeases * leaseMillis
      const isDead = now - sighting.sinceMillis >= maxSilenceMillis
      return {
        session,
        sighting,
        isDead,
        isDecided: isDead || sighting.hasChanged || maxSilenceMillis >= maxWaitMillis
      }
    })
    before = new Map(seen.map(({ session, sighting }) => [session, sighting]))
    const dead = seen.filter(({ isDead }) => isDead)
    const held = yield* Effect.forEach(dead, ({ session }) => InspectProcesses.holdingsOf(session, maxRows))
    return {
      queues: new Set(held.flat().flatMap((action) => (action.kind === "jobs" ? [action.name] : []))),
      isDecided: seen.every(({ isDecided }) => isDecided)
    }
  })
})

/**
 * For the command line, which has no earlier poll to compare with. Waits for a heartbeat of each process, which takes a
 * quarter of a lease if all are alive.
 */
export const awaitWorkers: Read<LostWorkers> = Effect.flatMap(watchWorkers, (poll) =>
  Effect.repeat(poll, {
    until: ({ isDecided }) => isDecided,
    schedule: Schedule.spaced(250),
    times: maxWaitMillis / 250
  })
)
