import type { Range } from "../core/commits/Commit.ts"

/** Returns a string that is the same for two ranges exactly if they ask for the same entries in the same way. */
export const rangeName = ({ end, limit, reverse, start }: Range): string =>
  `${reverse === true ? "-" : "+"}${limit ?? ""}:${start.length}:${start}${end}`
