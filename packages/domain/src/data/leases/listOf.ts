/** Names work in a log line. Clients of a server use this too, so it imports nothing of the engine. */

const maxNames = 10

/** Joins the first names, and counts the others. */
export const listOf = (names: ReadonlyArray<string>): string =>
  names.slice(0, maxNames).join(", ") + (names.length > maxNames ? ` and ${names.length - maxNames} more` : "")
