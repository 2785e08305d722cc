/**
 * Defines the cells that hold the build state of a tuple space's indexes. A tuple space has an index for each set of
 * fields that takers have searched by. That set of fields is called a mask. One cell for each mask says whether its
 * index is complete. Whoever requeues a tuple must keep these cells accurate.
 */
import type { Key } from "../keys/Key.ts"
import { encodePart } from "../keys/KeyCodec.ts"
import { Value } from "../values/Value.ts"
import { encodeString } from "../values/ValueCodec.ts"

/** Value of a mask whose index is still being built. It gets new entries, but can't be used for look-ups. */
export const buildingValue = new Value(encodeString("building", 0))
/** Value of a mask whose index is complete. */
export const readyValue = new Value(encodeString("ready", 0))

/** Returns the prefix of the cells of a space's masks. */
export const masksPrefix = (meta: Key): Key => meta + encodePart("mask")
