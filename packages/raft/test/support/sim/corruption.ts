/** Corrupts the disk of a simulated node, such that the other nodes can still repair it. */
import type { Index } from "../../../src/core/Types.ts"
import type { SeededRandom } from "./Random.ts"
import type { SimNode } from "./SimNode.ts"

export interface Corruption {
  readonly kind: "entryFlipped" | "snapshotFlipped"
  readonly from: Index
  readonly to: Index
  /** A second corrupted entry, often the same as the first. */
  readonly other: Index
  readonly description: string
  readonly inflict: () => void
}

/** Draws corruption for the current contents of the node's disk. `undefined` if it is empty. */
export const drawCorruption = ({ disk }: SimNode, random: SeededRandom): Corruption | undefined => {
  const { extent, snapshot } = disk.memory.peek()
  if (snapshot !== undefined && random.chance(0.3)) {
    const { index } = snapshot.meta
    return {
      kind: "snapshotFlipped",
      from: index,
      to: index,
      other: index,
      description: `the snapshot up to ${index}`,
      inflict: () => disk.memory.corruptSnapshot()
    }
  }
  if (extent.last < extent.first) return undefined
  const position = random.below(3)
  const from = position === 0 ? extent.last : position === 1 ? extent.first : random.between(extent.first, extent.last)
  const to = Math.min(extent.last, from + random.pick([0, 0, 1, 5, 1000]))
  // Sometimes a second entry of the same disk.
  const other = random.chance(0.3) ? random.between(extent.first, extent.last) : from
  // If the last entry is corrupted, the second copy of its term may be lost as well.
  const isTailLost = Math.max(to, other) === extent.last && random.chance(0.4)
  return {
    kind: "entryFlipped",
    from,
    to,
    other,
    description: `entries ${from}..${to} and ${other} of ${extent.first}..${extent.last}${isTailLost ? ", its term too" : ""}`,
    inflict: () => {
      disk.memory.corruptEntries(from, to)
      disk.memory.corruptEntries(other)
      if (isTailLost) disk.memory.corruptTail()
    }
  }
}

/** True if the disk contains everything that it should, as far as is visible from outside. */
export const isWhole = ({ disk, driver }: SimNode): boolean => {
  const { extent, snapshotCorrupted } = disk.memory.peek()
  if (extent.corrupted.length > 0 || snapshotCorrupted || driver === undefined) return false
  return driver.raft.recoverTo === 0 && driver.raft.snapshot().corrupted.length === 0
}
