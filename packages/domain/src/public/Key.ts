/** What the keys of collections are made of, and how to select a range of them. */
export { type Check, type Part, Stamp, StampSchema } from "../data/schema/keys/Key.ts"
export type { Bounds, Prefix, Range } from "../data/schema/keys/KeyRange.ts"
