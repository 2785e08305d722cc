/** The names of the options that several modules share, for `knownOptions.ts`. */
import { defaultLimits } from "./Config.ts"

/** The options of a node that Weft's Raft store accepts, too. */
export const memberOptionNames = {
  id: true,
  cluster: true,
  members: true,
  join: true,
  observer: true,
  replaces: true,
  founding: true,
  announceCommits: true,
  leaseDriftBound: true,
  transport: true,
  tickInterval: true,
  leaderWaitTimeout: true,
  founderWaitTimeout: true
}

/** All options of a node except its `machine`. */
export const nodeOptionNames = {
  ...memberOptionNames,
  storage: true,
  supports: true,
  stepped: true,
  leaderClock: true,
  stopSnapshotTimeout: true,
  limits: defaultLimits
}

export const objectsOptionNames = {
  ...nodeOptionNames,
  objects: true,
  maxOpenCommands: true,
  digestInterval: true,
  acceptRecomputedState: true
}

export const recoveryOptionNames = { dryRun: true, allowIncomplete: true }

export const tcpOptionNames = {
  listen: true,
  advertise: true,
  updates: true,
  multicast: { group: true, interface: true, ttl: true },
  allowUnauthenticated: true,
  maxFrameBytes: true,
  maxQueueBytes: true,
  maxConnections: true,
  password: true,
  certificates: { certificate: true, key: true, authority: true, serverName: true, mutual: true }
}
