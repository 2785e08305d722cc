/** Finds the commits by which a worker opens and closes its session. A kill at a random time rarely hits them. */
import type { CommitRequest } from "../../src/core/commits/Commit.ts"
import { prefixes } from "../../src/core/sessions/SessionCells.ts"

/** The take that opens a session, or the commit that closes such a session. */
export type SessionEdge = "opening" | "closing"

/** Returns a function that must see each batch of one process. */
export const makeEdgeFinder = () => {
  const opened = new Set<string>()
  return (requests: ReadonlyArray<CommitRequest>): SessionEdge | undefined => {
    for (const { writes } of requests)
      for (const write of writes) {
        if (write._tag === "Delete" && opened.has(write.key)) return "closing"
        const opens = write._tag === "Set" && write.key.startsWith(prefixes.exists)
        if (opens && writes.some(({ _tag }) => _tag === "Take")) {
          opened.add(write.key)
          return "opening"
        }
      }
    return undefined
  }
}
