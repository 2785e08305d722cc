/** The `worker` of each kind in a typed client, with permissions. `test/leases` has the rules that need none. */
import { Effect, Logger, Redacted } from "effect"
import { expect, it } from "vitest"
import { Store } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { any } from "@weft/tuplespace/TupleSpace"
import { permissions } from "../../src/auth/Permissions.ts"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import { desk, layerOf, serveDesk } from "../support/clients.ts"

const { inbox, reports, tasks } = Collections.remote(desk)
const reader = Redacted.make("reader")

it.each([
  ['Queue "inbox"', "Denied", inbox.worker(Effect.succeed)],
  ['Space "tasks"', "Denied", tasks.worker([any], Effect.succeed)],
  ['Job queue "reports"', "Denied", reports.worker(Effect.succeed)],
  ['Space "tasks"', "InvalidInput", tasks.worker("no template" as never, Effect.succeed)]
])("%s: a worker fails with %s, and logs that once", (label, reason, worker) =>
  Effect.runPromise(
    Effect.gen(function* () {
      const backend = MemoryBackend.make()
      const grant = permissions.set("reader", { read: ["inbox", "tasks", "reports"] })
      yield* Effect.provide(grant, Store.layer(layerOf(backend)))
      const { port } = yield* serveDesk(backend, { token: Redacted.make("root"), users: { reader } })
      const log: Array<string> = []
      const logger = Logger.layer([Logger.make(({ logLevel, message }) => log.push(`${logLevel} ${String(message)}`))])
      const client = Client.layer(desk, `weft://127.0.0.1:${port}`, { token: reader })
      const error = yield* Effect.flip(Effect.provide(worker, [logger, client]))
      expect(error.reason._tag).toBe(reason)
      expect(log).toEqual([expect.stringContaining(`Error ${label}: a worker stopped with an error`)])
    }).pipe(Effect.scoped)
  )
)
