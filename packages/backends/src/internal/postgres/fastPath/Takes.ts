/**
 * Collects the takes of a *simple* batch, which is one that the fast path can store (`Changes.ts`), and encodes them as
 * arguments of the procedure `commit_changes`. Pure.
 *
 * The server reads the first cells of each range once, for all takes from that range. The cells that the batch may take
 * are numbered consecutively, and each take owns a run of these *positions*, as long as its limit. For example, two
 * takes of 3 cells own the positions 1 to 3 and 4 to 6.
 *
 * The *front* of a range is a key before which the range is known to be empty (`Fronts.ts`).
 */
import type { Take } from "@weft/domain/core/commits/Commit"
import { maxTakenKeys } from "@weft/domain/core/commits/Limits"
import { type Key, prefixEnd } from "@weft/domain/core/keys/Key"
import { arrayText, bytesOf } from "../columns.ts"
import type { Front } from "../Fronts.ts"

/** The fields that the argument `range_keys` has for each range. `to` is null if its cells are deleted. */
export const rangeKeyFields = ["start", "end", "front", "to"] as const

/**
 * The fields that the argument `range_numbers` has for each range: the version at which its front was valid, the
 * position before its first cell, and the maximum number of cells to take from it.
 */
export const rangeNumberFields = ["frontVersion", "offset", "limit"] as const

/**
 * The fields that the argument `takes` has for each take: the number of its request, and its index among that request's
 * writes.
 */
export const takeFields = ["request", "write"] as const

export const takeParameters = {
  // The version at which all ranges were empty, or -1.
  empty_at: "bigint",
  range_keys: "bytea[]",
  range_numbers: "bigint[]",
  // By take: the position of its first cell, its fields, and its suffix.
  take_positions: "bigint[]",
  takes: "int[]",
  take_suffixes: "bytea[]"
}

/** The values of `takeParameters` for a batch without takes. */
export const noTakes = /* @__PURE__ */ Object.keys(takeParameters).map(() => null)

interface TakenRange {
  readonly to: Key | undefined
  /**
   * The suffixes that the takes add to the moved keys. All must have the same length, or else two cells could be moved
   * to the same key.
   */
  readonly suffixes: Set<string>
  readonly suffixLength: number
  readonly takes: Array<{ readonly take: Take; readonly request: number; readonly write: number }>
}

export class Takes {
  /** The ranges from which the batch takes, by their key prefix. */
  private readonly ranges = new Map<Key, TakenRange>()
  private request = 0
  /** How many cells the takes of the current request, `request`, may move together. */
  private limit = 0

  /** Adds a take. Returns whether the batch is still simple. */
  add(take: Take, request: number, write: number): boolean {
    const { from, limit, suffix, to } = take
    let range = this.ranges.get(from)
    if (range === undefined)
      this.ranges.set(from, (range = { to, suffixes: new Set(), suffixLength: suffix.length, takes: [] }))
    range.suffixes.add(suffix)
    range.takes.push({ take, request, write })
    this.limit = limit + (request === this.request ? this.limit : 0)
    this.request = request
    return range.to === to && range.suffixLength === suffix.length && this.limit <= maxTakenKeys
  }

  /** Whether takes from different ranges may touch the same key. */
  overlap(): boolean {
    const prefixes = [...this.ranges].flatMap(([from, { to }]) => (to === undefined ? [from] : [from, to])).sort()
    return prefixes.some((prefix, i) => i > 0 && prefix.startsWith(prefixes[i - 1]!))
  }

  /**
   * Whether a take may move one of `keys`, or move a cell to one of them. Only keys for which `mayBeTarget` holds count
   * in the second case.
   */
  meet(keys: ReadonlyArray<Key | undefined>, mayBeTarget: (key: Key) => boolean): boolean {
    const { ranges } = this
    const byTarget = new Map<Key, TakenRange>()
    for (const range of ranges.values()) if (range.to !== undefined) byTarget.set(range.to, range)
    const lengths = new Set([...ranges.keys(), ...byTarget.keys()].map(({ length }) => length))
    const touchesKey = (key: Key, prefix: Key): boolean => {
      if (ranges.has(prefix)) return true
      const range = byTarget.get(prefix)
      return range !== undefined && range.suffixes.has(key.slice(key.length - range.suffixLength)) && mayBeTarget(key)
    }
    return [...lengths].some((length) => keys.some((key) => key !== undefined && touchesKey(key, key.slice(0, length))))
  }

  /** The arguments that `takeParameters` names. */
  params(frontOf: (start: Key) => Front): ReadonlyArray<unknown> {
    const keys: Array<Uint8Array | null> = []
    const [numbers, positions, fields]: [Array<number>, Array<number>, Array<number>] = [[], [], []]
    const suffixes: Array<Uint8Array> = []
    let emptyAt: number | undefined
    let position = 0
    for (const [from, { takes, to }] of this.ranges) {
      const [end, front, offset] = [prefixEnd(from), frontOf(from), position]
      // `emptyAt` stays a version only if all ranges so far were empty, and at that same version.
      emptyAt = front.key >= end && (emptyAt ?? front.version) === front.version ? front.version : -1
      for (const { request, take, write } of takes) {
        positions.push(position + 1)
        fields.push(request, write)
        suffixes.push(bytesOf(take.suffix))
        position += take.limit
      }
      keys.push(bytesOf(from), bytesOf(end), bytesOf(front.key), to === undefined ? null : bytesOf(to))
      numbers.push(front.version, offset, position - offset)
    }
    return [String(emptyAt ?? -1), keys, arrayText(numbers), arrayText(positions), arrayText(fields), suffixes]
  }
}
