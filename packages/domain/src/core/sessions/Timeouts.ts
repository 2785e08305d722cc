/**
 * Derives all times that take part in a failover from one setting, `failoverTimeout`. So a failover ends well within a
 * lease, and processes keep their locks. Clients, servers, Raft nodes and sessions all take their times from here.
 * docs/internals/SERVERS.md has a drawing.
 */

/** All times are in milliseconds. The comments have their defaults. */
export interface Timeouts {
  /** Clients continue within this time after one server has failed: 2,000. */
  readonly failoverMillis: number
  /** A tick of a Raft node: 50. An election begins after 10 to 20 ticks without a leader. */
  readonly tickMillis: number
  /** Between two checks of a connection or a store, and the head start of a server before the next is tried: 250. */
  readonly checkMillis: number
  /** A silent server or store counts as lost after this time: 1,000. */
  readonly silenceMillis: number
  /** Longest backoff before a client connects again or retries a call: 500. */
  readonly backoffMillis: number
  /** Longest silence during one attempt to connect. Other servers are tried meanwhile: 5,000. */
  readonly connectMillis: number
  /** Default lease of a session, and how long a Raft node waits for a leader: 10,000. */
  readonly leaseMillis: number
  /** Shortest lease that outlasts the wait for a heartbeat and a slow failover: 6,000. */
  readonly minLeaseMillis: number
  /** How long a client retries a call: 30,000. */
  readonly callMillis: number
}

const failoversPerLease = 5

export const timeoutsOf = (failoverMillis = 2_000): Timeouts => ({
  failoverMillis,
  tickMillis: failoverMillis / 40,
  checkMillis: failoverMillis / 8,
  silenceMillis: failoverMillis / 2,
  backoffMillis: failoverMillis / 4,
  connectMillis: Math.max(5_000, failoverMillis * 2.5),
  leaseMillis: failoverMillis * failoversPerLease,
  minLeaseMillis: failoverMillis * 3,
  callMillis: failoverMillis * 15
})

/**
 * How many checks in a row must get no response to make up `silenceMillis`. The code counts checks instead of measuring
 * time. Otherwise a process whose own event loop was blocked would declare its peers lost.
 */
export const checksPerSilence = 4

export const minFailoverMillis = 200
export const maxFailoverMillis = 120_000

/** Returns the times with which a lease of this length outlasts a failover. */
export const timeoutsOfLease = (leaseMillis: number): Timeouts =>
  timeoutsOf(Math.min(maxFailoverMillis, Math.max(minFailoverMillis, leaseMillis / failoversPerLease)))

/** Says why a lease does not outlast a failover, if it doesn't. Only a failover time that was set is compared. */
export const leaseProblem = (leaseMillis: number, failoverMillis: number | undefined): string | undefined => {
  const { minLeaseMillis } = timeoutsOf(failoverMillis)
  return failoverMillis === undefined || leaseMillis >= minLeaseMillis
    ? undefined
    : `A lease of ${leaseMillis} ms can end during a failover of this store (failoverTimeout is ${failoverMillis} ms). The session was not opened. Set a lease of at least ${minLeaseMillis} ms, or a shorter failover time`
}
