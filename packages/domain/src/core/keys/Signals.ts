/**
 * A *signal* is a key whose last part names a channel (`Channels.ts`). A process that waits only for signals hears nothing
 * of the other keys of their collection.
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

/** Returns the last part of a signal, or `undefined` for any other key. */
export const signalOf = (key: Key): Key | undefined =>
  key.length >= signalBytes && key.startsWith(signalMarker, key.length - signalBytes)
    ? key.slice(-signalBytes)
    : undefined
