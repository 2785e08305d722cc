/**
 * Checks the results of a test in which several processes lock random paths of a tree. The processes have logged every
 * commit under a lock. The log must show that no two conflicting locks were held at the same time, and that locks were
 * granted in the order of the requests.
 */
import * as Rules from "../../../src/core/locks/LockRules.ts"
import type { Entry } from "./log.ts"

export interface Verdict {
  readonly requests: number
  readonly commits: number
  /** Number of times that a path went from one request to a conflicting one. */
  readonly handovers: number
  /** The first 20 problems. Empty if everything is right. */
  readonly wrong: ReadonlyArray<string>
}

/** The time in which one request held the same lock: from its first commit under it to its last. */
interface Span {
  readonly entry: Entry
  readonly modes: ReadonlyMap<string, Rules.Mode>
  first: number
  last: number
}

const toSpans = (log: ReadonlyArray<Entry>): ReadonlyArray<Span> => {
  const spans: Array<Span> = []
  const latestSpans = new Map<string, Span>()
  for (const entry of log) {
    const current = latestSpans.get(entry.id)
    if (current !== undefined && current.entry.phase === entry.phase) current.last = entry.version
    else {
      const modes = new Map(entry.nodes.map(({ mode, node }) => [node, mode]))
      const span = { entry, modes, first: entry.version, last: entry.version }
      latestSpans.set(entry.id, span)
      spans.push(span)
    }
  }
  return spans
}

const areIncompatible = (a: Span, b: Span): boolean => {
  for (const [node, mode] of a.modes) {
    const other = b.modes.get(node)
    if (other !== undefined && !Rules.compatible(mode, other)) return true
  }
  return false
}

/**
 * Checks that:
 * 1. Two conflicting requests never overlap, in the order of commits.
 * 2. A token is greater than all earlier commits under conflicting locks.
 * 3. No write finds a greater token than its own.
 * 4. Conflicting requests are granted in the order of their stamps.
 */
export const validate = (log: ReadonlyArray<Entry>): Verdict => {
  const problems: Array<string> = []
  for (const { id, greaterToken, token } of log) {
    if (greaterToken !== undefined) problems.push(`${id} wrote with token ${token} after ${greaterToken}`)
  }
  const spans = toSpans(log)
  const handovers = checkOverlaps(spans, problems)
  checkGrantOrder(
    spans.filter(({ entry }) => entry.phase === "granted"),
    problems
  )
  return {
    requests: new Set(spans.map(({ entry }) => entry.id)).size,
    commits: log.length,
    handovers,
    wrong: problems.slice(0, 20)
  }
}

const checkOverlaps = (spans: ReadonlyArray<Span>, problems: Array<string>): number => {
  let handovers = 0
  let overlapping: Array<Span> = []
  /**
   * For each node and mode, the two requests that committed last. Two, because a request does not conflict with itself.
   */
  const lastHolders = new Map<string, Array<Span>>()
  for (const span of spans) {
    const { id, phase, token } = span.entry
    overlapping = overlapping.filter(({ last }) => last >= span.first)
    for (const other of overlapping) {
      if (other.entry.id === id || !areIncompatible(other, span)) continue
      problems.push(`${id} committed at ${span.first} while ${other.entry.id} held until ${other.last}`)
    }
    for (const [node, mode] of span.modes) {
      for (const conflictingMode of Rules.conflictingModes[mode]!) {
        const previous = lastHolders.get(`${conflictingMode} ${node}`)?.find(({ entry }) => entry.id !== id)
        if (previous === undefined) continue
        handovers++
        // After a downgrade, the lock keeps its token.
        if (phase !== "downgraded" && previous.last >= token) {
          problems.push(`${id} has token ${token}, but ${previous.entry.id} held until ${previous.last}`)
        }
      }
    }
    overlapping.push(span)
    for (const [node, mode] of span.modes) {
      const nodeAndMode = `${mode} ${node}`
      const others = (lastHolders.get(nodeAndMode) ?? []).filter(({ entry }) => entry.id !== id)
      lastHolders.set(nodeAndMode, [...others, span].toSorted((a, b) => b.last - a.last).slice(0, 2))
    }
  }
  return handovers
}

const checkGrantOrder = (granted: ReadonlyArray<Span>, problems: Array<string>): void => {
  const lastHolders = new Map<string, Span>()
  for (const span of granted.toSorted((a, b) => (a.entry.stamp < b.entry.stamp ? -1 : 1))) {
    for (const [node, mode] of span.modes) {
      for (const conflictingMode of Rules.conflictingModes[mode]!) {
        const previous = lastHolders.get(`${conflictingMode} ${node}`)
        if (previous !== undefined && previous.first > span.first) {
          problems.push(`${span.entry.id} was granted before ${previous.entry.id}, which had requested it earlier`)
        }
      }
    }
    for (const [node, mode] of span.modes) {
      const nodeAndMode = `${mode} ${node}`
      const previous = lastHolders.get(nodeAndMode)
      if (previous === undefined || previous.first < span.first) lastHolders.set(nodeAndMode, span)
    }
  }
}
