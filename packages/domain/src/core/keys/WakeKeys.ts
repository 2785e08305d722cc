/**
 * Makes and recognizes wake keys. A *wake key* is a key whose last part names a channel (`Channels.ts`). A process that
 * waits only for wake keys is not notified of the other keys of their collection.
 */
import type { Key } from "./Key.ts"
import { encodePart } from "./KeyCodec.ts"
import { murmur3 } from "./murmur3.ts"

const hashDigits = 8

/** The last part of a wake key consists of this marker, the hash of its channel in hex, and a zero byte. */
export const wakeKeyMarker: Key = encodePart("signal:").slice(0, -1)

/** Bytes of that part. */
export const wakeKeyBytes = wakeKeyMarker.length + hashDigits + 1

/**
 * Returns the last part for the wake keys of `subject`, the name of whatever is to be woken. The channel is a hash of
 * that name. If two names have the same hash, their waiters only get some needless messages.
 */
export const wakeKeyPart = (subject: string): Key =>
  `${wakeKeyMarker}${murmur3(subject).toString(16).padStart(hashDigits, "0")}\0`

/** Returns the last part of a wake key, or `undefined` for any other key. */
export const wakeKeyOf = (key: Key): Key | undefined =>
  key.length >= wakeKeyBytes && key.startsWith(wakeKeyMarker, key.length - wakeKeyBytes)
    ? key.slice(-wakeKeyBytes)
    : undefined
