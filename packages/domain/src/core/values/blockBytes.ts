/** The cells of a `DBytes`. */
import type { Key } from "../keys/Key.ts"
import { encode } from "../keys/KeyCodec.ts"

/** The size of an item of a `DBytes`, in bytes. */
export const blockBytes = 16 * 1024

/** The counter of its bytes. A map counts under another key, so a salvage can restore both without knowing the kind. */
export const lengthKey = (name: string): Key => encode([name, null, "length"])
