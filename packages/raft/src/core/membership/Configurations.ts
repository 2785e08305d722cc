/**
 * Handles configurations: the lists of a cluster's members. Compares, encodes and changes them, and remembers the
 * earlier ones in the log.
 *
 * A change of the members takes two steps (Raft thesis, 4.3). In between, the configuration is joint: each decision
 * needs a majority of the old voters and one of the new.
 */
import { invariant } from "../invariant.ts"
import type { Configuration, ConfigurationAt, Index, Lineage, NodeId } from "../Types.ts"

export const emptyConfiguration: Configuration = {
  voters: [],
  outgoing: [],
  learners: [],
  learnersNext: [],
  addresses: {}
}

/** Longest name and longest address of a node, in characters. The storage has room for such names only. */
export const maxNameChars = 512

/** True if every node can store and send this name or address. */
export const isName = (name: unknown): boolean =>
  typeof name === "string" && name.length > 0 && name.length <= maxNameChars && name.isWellFormed()

const sorted = (ids: Iterable<NodeId>): ReadonlyArray<NodeId> => [...new Set(ids)].sort()

/** Sorts and removes duplicates, learners that are also voters, and addresses of nodes that are not members. */
export const normalConfiguration = (configuration: {
  readonly voters: ReadonlyArray<NodeId>
  readonly outgoing?: ReadonlyArray<NodeId>
  readonly learners?: ReadonlyArray<NodeId>
  readonly learnersNext?: ReadonlyArray<NodeId>
  readonly addresses?: Configuration["addresses"]
  readonly cluster?: string | undefined
  readonly lineage?: Lineage | undefined
}): Configuration => {
  const given = { ...emptyConfiguration, ...configuration }
  const voters = sorted(given.voters)
  const outgoing = sorted(given.outgoing)
  const learners = sorted(given.learners).filter((id) => !voters.includes(id) && !outgoing.includes(id))
  const learnersNext = sorted(given.learnersNext).filter((id) => !voters.includes(id))
  const addresses: Record<NodeId, string> = {}
  for (const id of sorted([...voters, ...outgoing, ...learners])) {
    const address = given.addresses[id]
    if (address !== undefined) addresses[id] = address
  }
  const { cluster, lineage } = configuration
  const origin = { ...(cluster !== undefined && { cluster }), ...(lineage !== undefined && { lineage }) }
  return { voters, outgoing, learners, learnersNext, addresses, ...origin }
}

export const isJoint = (configuration: Configuration): boolean => configuration.outgoing.length > 0

/** The sets of voters that must each reach a majority. */
export const voterSetsOf = (configuration: Configuration): ReadonlyArray<ReadonlyArray<NodeId>> =>
  isJoint(configuration) ? [configuration.voters, configuration.outgoing] : [configuration.voters]

export const isVoter = (configuration: Configuration, id: NodeId): boolean =>
  configuration.voters.includes(id) || configuration.outgoing.includes(id)

/** All members, sorted. */
export const membersOf = (configuration: Configuration): ReadonlyArray<NodeId> =>
  sorted([...configuration.voters, ...configuration.outgoing, ...configuration.learners])

/** The joint configuration between `from` and the target sets. */
export const enterJoint = (
  from: Configuration,
  target: {
    readonly voters: ReadonlyArray<NodeId>
    readonly learners: ReadonlyArray<NodeId>
    readonly addresses: Configuration["addresses"]
  }
): Configuration => {
  invariant(!isJoint(from), "a joint configuration is left before another is entered", () => from.outgoing.join())
  const voting = new Set([...target.voters, ...from.voters])
  return normalConfiguration({
    voters: target.voters,
    outgoing: from.voters,
    learners: target.learners.filter((id) => !voting.has(id)),
    learnersNext: target.learners.filter((id) => from.voters.includes(id)),
    addresses: { ...from.addresses, ...target.addresses },
    cluster: from.cluster,
    lineage: from.lineage
  })
}

/** Returns the new configuration without the old voters. */
export const leaveJoint = (joint: Configuration): Configuration => {
  invariant(isJoint(joint), "only a joint configuration is left", () => joint.voters.join())
  return normalConfiguration({
    voters: joint.voters,
    learners: [...joint.learners, ...joint.learnersNext],
    addresses: joint.addresses,
    cluster: joint.cluster,
    lineage: joint.lineage
  })
}

/** Encodes a configuration entry as JSON in UTF-8. Keys have a fixed order: equal configurations have equal bytes. */
export const encodeConfiguration = (configuration: Configuration): Uint8Array =>
  new TextEncoder().encode(JSON.stringify(normalConfiguration(configuration)))

export const decodeConfiguration = (bytes: Uint8Array): Configuration =>
  normalConfiguration(JSON.parse(new TextDecoder().decode(bytes)) as Configuration)

/** Encodes a number for a log entry: 8 bytes, big endian. */
export const encodeNumber = (value: number): Uint8Array => {
  const bytes = new Uint8Array(8)
  new DataView(bytes.buffer).setBigUint64(0, BigInt(value))
  return bytes
}

export const decodeNumber = (bytes: Uint8Array): number => {
  invariant(bytes.length === 8, "a number in an entry has 8 bytes", () => `${bytes.length}`)
  return Number(new DataView(bytes.buffer, bytes.byteOffset, 8).getBigUint64(0))
}

/**
 * The configurations in the log, oldest first. The last one is in force from its append. If it is truncated, the one
 * before it is in force again. A snapshot needs the configuration at its index, so the history reaches back to the last
 * snapshot.
 */
export class Configurations {
  private history: Array<ConfigurationAt>

  constructor(first: ConfigurationAt) {
    this.history = [first]
  }

  get inForce(): ConfigurationAt {
    return this.history[this.history.length - 1] as ConfigurationAt
  }

  get all(): ReadonlyArray<ConfigurationAt> {
    return this.history
  }

  append(index: Index, configuration: Configuration): void {
    this.history.push({ index, configuration })
  }

  /** Inserts the configuration of a repaired entry in the middle of the log. */
  insert(index: Index, configuration: Configuration): void {
    this.history = this.history.filter((one) => one.index !== index)
    this.history.push({ index, configuration })
    this.history.sort((a, b) => a.index - b.index)
  }

  /** Returns true if the configuration in force has changed. */
  truncateFrom(index: Index): boolean {
    const before = this.history.length
    while (this.history.length > 1 && this.inForce.index >= index) this.history.pop()
    return this.history.length !== before
  }

  /** The configuration in force at `index`. */
  at(index: Index): ConfigurationAt {
    for (let i = this.history.length - 1; i > 0; i--) {
      const one = this.history[i] as ConfigurationAt
      if (one.index <= index) return one
    }
    return this.history[0] as ConfigurationAt
  }

  /** Drops configurations that no truncation or snapshot above `index` can need. */
  compactTo(index: Index): void {
    const keep = this.at(index)
    this.history = this.history.filter((one) => one === keep || one.index > index)
  }

  /** Starts with the configuration of an installed snapshot. With `keep`, later ones from the log remain. */
  install(first: ConfigurationAt, snapshotIndex: Index, keep: boolean): void {
    this.history = [first, ...(keep ? this.history.filter((one) => one.index > snapshotIndex) : [])]
  }
}
