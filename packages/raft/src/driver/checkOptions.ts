/**
 * Checks the options of a Raft node before it starts. A wrong limit would otherwise stop the node later, or even all
 * nodes together.
 */
import { defaultLimits, type Limits, type RaftOptions } from "../core/Config.ts"
import { withDefaults } from "../core/knownOptions.ts"
import { isName, membersOf } from "../core/membership/Configurations.ts"
import type { ConfigurationAt } from "../core/Entry.ts"
import type { StorageLimits } from "../LogStorage.ts"

/** The node's options are wrong. It has not started, and nothing was written. */
export class BadOptions extends Error {
  override readonly name = "BadOptions"
  constructor(detail: string) {
    super(`${detail}. The node has not started, and nothing was written. Correct its options`)
  }
}

const mayBeZero: ReadonlySet<string> = new Set<keyof Limits>(["keepEntries", "keepBytes", "maxCatchUpEntries"])

const isValid = (name: string, value: number): boolean => {
  if (name.endsWith("Ticks")) return value > 0
  return value === Infinity || (Number.isInteger(value) && value >= (mayBeZero.has(name) ? 0 : 1))
}

/** Throws `BadOptions`. Entries and chunks come from any leader, so all nodes need the same limits for them. */
export const checkOptions = (options: RaftOptions, storage: StorageLimits): void => {
  const { bootstrap, cluster, id, leaseDriftBound = 0, limits, supports = 0 } = options
  const all = withDefaults(defaultLimits, limits)
  for (const [name, value] of Object.entries(all)) {
    if (!isValid(name, value)) throw new BadOptions(`${name} cannot be ${value}`)
  }
  if (all.electionTicks <= all.heartbeatTicks) throw new BadOptions("electionTicks must exceed heartbeatTicks")
  if (!["all", "majority", undefined].includes(options.founding))
    throw new BadOptions(`founding cannot be ${options.founding}`)
  if (!(leaseDriftBound >= 0)) throw new BadOptions(`leaseDriftBound cannot be ${leaseDriftBound}`)
  if (!Number.isSafeInteger(supports) || supports < 0) throw new BadOptions(`supports cannot be ${supports}`)
  for (const [name, bytes, limit] of [
    ["maxEntryBytes", all.maxEntryBytes, "maxEntryBytes"],
    ["snapshotChunkBytes", all.snapshotChunkBytes, "maxChunkBytes"]
  ] as const) {
    if (bytes > storage[limit]) {
      throw new BadOptions(`${name} is ${bytes}, but the log storage accepts only ${storage[limit]} bytes (${limit})`)
    }
  }
  const members = bootstrap === undefined ? [] : [...membersOf(bootstrap), ...Object.values(bootstrap.addresses)]
  const names = [id, ...(cluster === undefined ? [] : [cluster]), ...members]
  const wrong = names.find((name) => !isName(name))
  if (wrong !== undefined)
    throw new BadOptions(`${JSON.stringify(wrong)} cannot be the name or address of a node, or of a cluster`)
}

/** Throws `BadOptions` if the node's disk belongs to another cluster. Index 0: the node has no configuration yet. */
export const checkCluster = ({ cluster }: RaftOptions, { configuration, index }: ConfigurationAt): void => {
  if (index === 0 || cluster === undefined || cluster === configuration.cluster) return
  const found = configuration.cluster === undefined ? "a cluster without a name" : `cluster "${configuration.cluster}"`
  throw new BadOptions(`the disk belongs to ${found}, not to "${cluster}"`)
}
