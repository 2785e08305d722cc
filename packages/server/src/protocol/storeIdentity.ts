/**
 * A store in memory ends with its server, and a Raft cluster with its disks. The next one at the same address is empty.
 * A client would take it for the old one, and write there. So each call names the store that its client has met first.
 */
import type { Capabilities } from "@weft/domain/Backend"
import { denied } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"

export const identityHeader = "weft-store"

/** Returns the error for a call that names another store than this one. */
export const otherStoreError = (
  headers: Readonly<Record<string, string | undefined>>,
  { identity }: Capabilities
): StoreError | undefined =>
  headers[identityHeader] === undefined || headers[identityHeader] === identity
    ? undefined
    : denied(
        "The store that this process has opened is not the one that this server has. If it was in the memory of a server that has ended, the data is lost. If it is a Raft cluster, these nodes have begun another one. " +
          "Nothing was read or written here. Open the store again",
        { code: "OtherStore" }
      )
