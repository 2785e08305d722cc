/**
 * Finds the job queues whose workers have died. Only a process with a session gives their jobs back. So when the last one
 * has died, its jobs stay active, and nothing but its heartbeat tells them from jobs that take long.
 */
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Schedule from "effect/Schedule"
import { InspectProcesses, monotonicMillis } from "@weft/domain/internal"
import { maxRows } from "../protocol/operators/AdminAnswers.ts"
import type { Read } from "./Viewer.ts"

/** After one lease, any process that lives would remove the session. */
const silentLeases = 2

/** For a session that does not tell its own. */
const usualLeaseMillis = 10_000

/** The longest wait for an answer. It is too short for sessions with long leases, so nobody waits for these. */
const maxWaitMillis = 30_000

interface Sighting {
  readonly heartbeat: number | undefined
  readonly sinceMillis: number
  /** Whether a heartbeat has arrived since the first look. */
  readonly hasMoved: boolean
}

export interface LostWorkers {
  readonly queues: ReadonlySet<string>
  /** Whether further looks within `maxWaitMillis` would tell nothing new. */
  readonly isDecided: boolean
}

/** Makes an effect that compares the heartbeats with those of its earlier runs. It needs an administrator's store. */
export const watchWorkers: Effect.Effect<Read<LostWorkers>> = Effect.sync(() => {
  let before: ReadonlyMap<string, Sighting> = new Map()
  return Effect.gen(function* () {
    const [sessions, heartbeats] = yield* Effect.all([InspectProcesses.sessions, InspectProcesses.heartbeats])
    const now = monotonicMillis(yield* Clock.Clock)
    const seen = sessions.map(({ leaseMillis = usualLeaseMillis, session }) => {
      const [last, heartbeat] = [before.get(session), heartbeats.get(session)]
      const isSame = last !== undefined && last.heartbeat === heartbeat
      const sighting = isSame ? last : { heartbeat, sinceMillis: now, hasMoved: last !== undefined }
      const maxSilenceMillis = silentLeases * leaseMillis
      const isDead = now - sighting.sinceMillis >= maxSilenceMillis
      return { session, sighting, isDead, isDecided: isDead || sighting.hasMoved || maxSilenceMillis >= maxWaitMillis }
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

/** For a command, which has no earlier look. Waits for a heartbeat of each process: a quarter of a lease if all live. */
export const awaitWorkers: Read<LostWorkers> = Effect.flatMap(watchWorkers, (look) =>
  Effect.repeat(look, {
    until: ({ isDecided }) => isDecided,
    schedule: Schedule.spaced(250),
    times: maxWaitMillis / 250
  })
)
