/**
 * Finds the taker that gets a tuple: the one that has waited longest of those whose template matches. Each waiting
 * taker has a ticket in the store.
 */
import type { Range } from "@weft/domain/core/commits/Commit"
import { type Key, successor } from "@weft/domain/core/keys/Key"
import type { TxView } from "@weft/domain/unstable"
import { type Compiled, matchOrFailure } from "../core/Template.ts"
import { stampOf } from "./SpaceKeys.ts"
import { fromValue, type Templates, type TicketContent } from "./TakerTickets.ts"

/** A ticket as found in the store. */
export interface FoundTicket {
  readonly stamp: Key
  readonly key: Key
  readonly content: TicketContent
  readonly template: Compiled
}

const maxPage = 256
const noKeys: ReadonlyArray<Key> = []

/**
 * Returns the first ticket that the tuple matches, without those in `except`. `ranges` are where such tickets are.
 * Their limits say how many to read at first. A predicate that throws matches nothing.
 */
export const firstTicketIn = (
  tx: TxView,
  ranges: ReadonlyArray<Range>,
  tuple: ReadonlyArray<unknown>,
  templates: Templates,
  except: ReadonlySet<Key>
): FoundTicket | undefined => {
  let first: FoundTicket | undefined
  if (ranges.length > 1) tx.prefetch(noKeys, ranges)
  for (const startRange of ranges) {
    let range = startRange
    for (let limit = startRange.limit!; ;) {
      const items = tx.range(range)
      const found = items.find(({ key, value }) => {
        const stamp = stampOf(key)
        if (except.has(stamp)) return false
        const content = fromValue(value)
        const template = templates.templateOf(content)
        if (template === undefined || !matchesTicket(templates, content.nonce, template, tuple)) return false
        if (first === undefined || stamp < first.stamp) first = { stamp, key, content, template }
        return true
      })
      if (found !== undefined || items.length < limit) break
      limit = Math.min(limit * 4, maxPage)
      range = { start: successor(items[items.length - 1]!.key), end: startRange.end, limit }
    }
  }
  return first
}

/** Returns whether a tuple matches the template of a ticket. A predicate that throws matches nothing. */
export const matchesTicket = (
  templates: Templates,
  nonce: string,
  template: Compiled,
  tuple: ReadonlyArray<unknown>
): boolean => {
  const match = matchOrFailure(template, tuple)
  if (typeof match !== "boolean") templates.recordFailure(nonce, match)
  return match === true
}
