/** What this process remembers of a Redis server while its stores, such as tenants, open and close. */
/// <reference lib="es2026.collection" />
import { sharedByCopies } from "@weft/domain/internal/copies"

export interface KnownServer {
  /** Whether it had an append-only file when a store was opened. */
  isAccepted: boolean
  /** The warnings that were logged about it. */
  readonly warnings: Set<string>
}

/** An application may make a client for each store that it opens, so none is kept alive. */
const known = /* @__PURE__ */ sharedByCopies("knownRedisServers", () => ({
  byUrl: new Map<string, KnownServer>(),
  byClient: new WeakMap<object, KnownServer>()
}))

/** A server is known by its URL or its client. So all nodes of a cluster count as one. */
export const knownServer = (server: string | object): KnownServer => {
  const fresh: KnownServer = { isAccepted: false, warnings: new Set() }
  return typeof server === "string" ? known.byUrl.getOrInsert(server, fresh) : known.byClient.getOrInsert(server, fresh)
}
