/** Serves the raw store without a `StoreServer`, and so without logins and permissions. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Backend } from "@weft/domain/Backend"
import { withTurns } from "@weft/domain/internal"
import { administrator, Caller } from "../../src/auth/Caller.ts"
import { layerForwarding } from "../../src/serve/store/layerForwarding.ts"
import { ConnectionStore, layerStoreHandlers } from "../../src/serve/store/storeHandlers.ts"
import { withJoinedCommits } from "../../src/serve/store/withJoinedCommits.ts"

// Without `fresh`, a `StoreServer` in the same program could share these handlers, and their store with all
// permissions.
/** Serves the whole store of the context to every client. */
export const layerHandlers: typeof layerStoreHandlers = Layer.provide(
  Layer.fresh(layerStoreHandlers),
  Layer.effect(ConnectionStore, Backend.pipe(Effect.flatMap(withJoinedCommits), Effect.flatMap(withTurns)))
).pipe(Layer.provide([layerForwarding(), Layer.succeed(Caller, administrator)]))
