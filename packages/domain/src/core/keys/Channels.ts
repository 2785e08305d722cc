/**
 * Divides the keys of a store into channels, so that a process can ask for the changes that concern it. The channels of
 * a key follow from its bytes alone. So a store needs no list of which process wants which keys, and has nothing to
 * clean up when a process unsubscribes.
 *
 * | channel | has | example |
 * |---|---|---|
 * | `everything` | all keys | |
 * | a key up to its first zero byte | a collection, or a kind of Weft's own cells | `("mails")`, `(null, "lock")` |
 * | up to the end of the next string | a subset of these | `("mails", false, "delayed")`, `(null, "lock", "tree")` |
 * | the last part of a wake key (`WakeKeys.ts`) | the keys that end with it | the cells of one idle worker |
 *
 * The string in the third row makes a channel only if it follows `null`, `false`, or the kind of a system key, such as
 * `"lock"`. The keys of users' entries follow `true`, so they never make a channel of their own.
 *
 * The Lua scripts of Redis have a copy of `channelsOf`. The conformance tests of change streams check that both agree.
 */
import type { FollowedRange, ReadRequest } from "../commits/Commit.ts"
import { type Key, prefixEnd } from "./Key.ts"
import { typeBytes } from "./KeyCodec.ts"
import { wakeKeyOf } from "./WakeKeys.ts"

/** What all keys of a channel begin with, or the wake key that they end with. */
export type Channel = string

/** The channel of all keys. */
export const everything: Channel = ""

/** Returns the channel of a key's collection, or of its kind if it is one of Weft's own cells. */
export const collectionOf = (key: Key): Channel => key.slice(0, key.indexOf("\0") + 1)

/** Returns the narrowest channel that a key begins with. */
export const prefixOf = (key: Key): Channel => {
  const first = key.indexOf("\0") + 1
  const next = key.charCodeAt(first)
  const isNullOrFalse = next === typeBytes.null || next === typeBytes.false
  const mayHaveName = isNullOrFalse || key.charCodeAt(0) === typeBytes.null
  const hasName = mayHaveName && key.charCodeAt(isNullOrFalse ? first + 1 : first) === typeBytes.string
  return key.slice(0, (hasName && key.indexOf("\0", first) + 1) || first)
}

/** Returns the channels that a key begins with, the widest first. */
export const prefixesOf = (key: Key): ReadonlyArray<Channel> => {
  const narrowest = prefixOf(key)
  const first = key.indexOf("\0") + 1
  if (first === 0) return [everything]
  return first === narrowest.length ? [everything, narrowest] : [everything, key.slice(0, first), narrowest]
}

/** Returns all channels on which a change of a key is reported. */
export const channelsOf = (key: Key): ReadonlyArray<Channel> => {
  const wakeKey = wakeKeyOf(key)
  return wakeKey === undefined ? prefixesOf(key) : [...prefixesOf(key), wakeKey]
}

/** Returns the narrowest channel that has all keys of a range. */
export const channelOf = ({ end, start, suffix = "" }: FollowedRange): Channel =>
  wakeKeyOf(suffix) ?? prefixesOf(start).findLast((prefix) => end <= prefixEnd(prefix)) ?? everything

/** Returns channels that together cover the keys and ranges of a read. */
export const channelsOfReads = ({ keys, ranges }: ReadRequest): Set<Channel> => {
  const channels = new Set(ranges.map(channelOf))
  for (const key of keys) channels.add(prefixOf(key))
  return channels
}

/** Whether a stream that follows a range wants a key. */
export const isFollowed = ({ end, start, suffix }: FollowedRange, key: Key): boolean =>
  start <= key && key < end && (suffix === undefined || key.endsWith(suffix))

/**
 * Widens keys and ranges to whole channels, in a fixed order. When a transaction waits again, it has usually read other
 * keys, but in the same channels. So it can keep the same change stream. Returns `undefined` if only `everything`
 * covers them all.
 */
export const widen = (
  keys: ReadonlyArray<Key>,
  ranges: ReadonlyArray<FollowedRange>
): ReadonlyArray<FollowedRange> | undefined => {
  const prefixes = new Set(ranges.map(({ end, start }) => channelOf({ start, end })))
  const wakeKeys = new Map<string, FollowedRange>()
  for (const key of keys) {
    const suffix = wakeKeyOf(key)
    if (suffix === undefined) prefixes.add(prefixOf(key))
    else {
      const start = prefixesOf(key)[1]!
      wakeKeys.set(start + suffix, { start, end: prefixEnd(start), suffix })
    }
  }
  if (prefixes.has(everything)) return undefined
  const widest = [...prefixes].filter((prefix) => prefixesOf(prefix).every((p) => p === prefix || !prefixes.has(p)))
  return [
    ...widest.sort().map((start) => ({ start, end: prefixEnd(start) })),
    ...[...wakeKeys.keys()]
      .sort()
      .flatMap((name) => (prefixes.has(wakeKeys.get(name)!.start) ? [] : wakeKeys.get(name)!))
  ]
}
