/**
 * Computes whether a key exists after a commit request, from the request alone. Pure.
 *
 * A later request of the same batch may have read that key from this request. A store whose server validates the batch
 * needs to know what that read has seen. The client works it out here, so that the server's script need not.
 */
import type { CommitRequest, Write } from "@weft/domain/core/commits/Commit"
import * as Writes from "@weft/domain/core/commits/Writes"
import type { Key } from "@weft/domain/core/keys/Key"
import { stampLength } from "@weft/domain/core/keys/KeyCodec"

type Append = Extract<Write, { readonly _tag: "Append" }>

/**
 * A later request may read each key that a request writes, so the split of a request into appends and other writes is
 * cached.
 */
const splitCache = new WeakMap<CommitRequest, readonly [appends: ReadonlyArray<Append>, others: CommitRequest]>()

/**
 * Whether a key exists after a request: 1, 0, or -v if it exists only if the request takes effect at version v (an
 * append).
 */
export const existsAfter = (request: CommitRequest, key: Key): number => {
  if (!splitCache.has(request)) {
    const writes = request.writes.filter(({ _tag }) => _tag !== "Append")
    splitCache.set(request, [request.writes.filter((write) => write._tag === "Append"), { ...request, writes }])
  }
  const [appends, others] = splitCache.get(request)!
  if (Writes.leavesPresent(others, 0, key)) return 1
  for (const write of appends) {
    const at = write.prefix.length
    if (key.length !== at + stampLength + write.suffix.length || !key.startsWith(write.prefix)) continue
    const version = [1, 2, 3, 4, 5, 6, 7, 8].reduce((sum, i) => sum * 256 + key.charCodeAt(at + i), 0)
    if (Number.isSafeInteger(version) && Writes.leavesPresent(request, version, key)) return -version
  }
  return 0
}
