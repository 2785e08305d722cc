/**
 * Lets processes that each run only for a moment watch a session together. Each one leaves a sighting: which heartbeat
 * it saw, and when. A later process measures the time since then, if it has the same monotonic clock.
 *
 * The processes of a machine share that clock until the machine restarts. They recognise it by the wall time at which it
 * began. So wall clocks are never used to measure a lease.
 */
export interface Sighting {
  readonly heartbeat: number
  readonly monotonicMillis: number
  /** Wall time minus monotonic time. */
  readonly originMillis: number
}

/** Two readings of the same clock's origin differ by less than this. */
const originToleranceMillis = 100

/** Clocks whose sightings are kept for a session. */
const maxClocks = 16

/** Returns the sightings to store for a session, `undefined` if they stay as they are, or that it has expired. */
export const afterSighting = (
  earlier: ReadonlyArray<Sighting>,
  now: Sighting,
  leaseMillis: number
): ReadonlyArray<Sighting> | "expired" | undefined => {
  const unchanged = earlier.filter(({ heartbeat }) => heartbeat === now.heartbeat)
  const first = unchanged.find(({ originMillis }) => Math.abs(originMillis - now.originMillis) < originToleranceMillis)
  if (first === undefined) return [...unchanged, now].slice(-maxClocks)
  return now.monotonicMillis - first.monotonicMillis >= leaseMillis ? "expired" : undefined
}
