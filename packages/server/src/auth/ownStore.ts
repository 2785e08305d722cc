/**
 * Keeps a server function that runs in a partition from using what exists only in the server's own `Store`, such as the
 * permissions.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type { StoreShape } from "@weft/domain/Store"
import { attemptOf, Description } from "@weft/domain/internal"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"
import { permissions } from "./Permissions.ts"

/** The server's own store, while a server runs this fiber's function in a partition. */
export const OwnStore = Context.Reference<StoreShape | undefined>("@weft/server/OwnStore", {
  defaultValue: () => undefined
})

/**
 * Fails if the function runs in a partition, even in one that is also the server's `Store`. Otherwise the call would
 * work for some keys only.
 */
export const onlyOnOwnStore = (what: string): Effect.Effect<void, StoreError> =>
  Effect.flatMap(OwnStore, (own) =>
    own !== undefined
      ? invalidInput(
          `${what} needs the server's own store, but this function runs in a partition. Nothing was changed. Use it in a function without the option \`partition\``,
          { code: "NeedsOwnStore" }
        )
      : Effect.void
  )

const { items } = Description.of(permissions)!.base

/**
 * Runs last in the body of a function in a partition, and fails if the body has used the map `permissions`. Servers
 * never read permissions from a partition, so a change would have no effect.
 */
export const refusePermissions: Effect.Effect<void, StoreError> = Effect.withFiber((fiber) =>
  attemptOf(fiber)!.journal.entries.some(({ key }) => key.startsWith(items))
    ? onlyOnOwnStore("Permissions.permissions")
    : Effect.void
)
