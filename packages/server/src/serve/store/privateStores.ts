/**
 * Tells whether other processes can use a store. They may serve the same collections, so the outcomes and the order of
 * calls must be in such a store. For a private one, the server's memory is enough.
 */
import type { Capabilities } from "@weft/domain/Backend"
import { sharedByCopies } from "@weft/domain/internal/copies"

interface WithCapabilities {
  readonly capabilities: Capabilities
}

const shared = sharedByCopies("sharedStores", () => new WeakSet<Capabilities>())

/** Tells that other processes can use a store from now on. */
export const share = ({ capabilities }: WithCapabilities): void => void shared.add(capabilities)

/** Whether a store is in the memory of this process, and no other process uses it. */
export const isPrivate = ({ capabilities }: WithCapabilities): boolean =>
  capabilities.reach === "process" && !shared.has(capabilities)
