/**
 * The layout of a `DBytes` in the store. Its bytes are split into blocks, each in a cell of its own, and a counter has
 * their total length.
 */
import type { Key } from "../keys/Key.ts"
import { encode } from "../keys/KeyCodec.ts"

/** The size of an item of a `DBytes`, in bytes. */
export const blockBytes = 16 * 1024

/**
 * Returns the key of the counter that has the length in bytes. It differs from the key under which a map counts its
 * entries. So a salvage of a corrupt store can restore either counter without knowing the kind of the collection.
 */
export const lengthKey = (name: string): Key => encode([name, null, "length"])
