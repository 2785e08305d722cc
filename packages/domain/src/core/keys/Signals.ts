/**
 * A *signal* is a key whose last part names a channel. A store may report the changes of such keys by channel
 * (`Backend.signals`). A process that waits only for signals then hears nothing of all other commits.
 */
import type { Key } from "./Key.ts"
import { encodePart } from "./KeyCodec.ts"
import { murmur3 } from "./murmur3.ts"

const digits = 8

/** The last part of a signal is this, the digits of its channel, and a zero byte. */
export const signalMarker: Key = encodePart("signal:").slice(0, -1)

/** Bytes of that part. */
export const signalBytes = signalMarker.length + digits + 1

/** Returns the last part for the signals of a subject. Two subjects rarely share a channel, which costs only messages. */
export const signalPart = (subject: string): Key =>
  `${signalMarker}${murmur3(subject).toString(16).padStart(digits, "0")}\0`

/** Returns the channel of a key, or `undefined` if it is no signal. */
export const channelOf = (key: Key): string | undefined => {
  if (key.length < signalBytes || !key.startsWith(signalMarker, key.length - signalBytes)) return undefined
  const channel = key.slice(-digits - 1, -1)
  return /^[\da-f]+$/.test(channel) ? channel : undefined
}
