/**
 * A node of `raft-lock`: `lockChild.ts {id, members, path}`. Says whether it leads. For each message with a number of
 * clients, it lets them take and release the lock, and responds with their rate.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as RaftBackend from "@weft/backends/RaftBackend"
import { Store } from "@weft/domain/Store"
import * as Lock from "@weft/domain/Lock"
import * as Context from "effect/Context"
import { fiberRate } from "../support/disk.ts"

export interface Load {
  readonly clients: number
  readonly seconds: number
}

const lock = Lock.make("bench").write("/lock").withLock(Effect.void)

const received = Effect.callback<Load>((resume) => {
  process.once("message", (load) => resume(Effect.succeed(load as Load)))
})

// The parent was stopped before it could end this process.
process.once("disconnect", () => process.exit(1))

const main = Effect.fnUntraced(function* (options: RaftBackend.Options) {
  const node = yield* RaftBackend.make(options)
  /** Each client has a session of its own, like another process. */
  const client = Layer.build(Layer.fresh(Store.layer(Layer.succeedContext(node))))
  process.send!(Context.get(node, RaftBackend.Replica).node.driver.raft.role === "leader")
  while (true) {
    const { clients, seconds } = yield* received
    const stores = yield* Effect.replicateEffect(client, clients)
    const rate =
      clients === 0 ? 0 : yield* fiberRate((i) => () => Effect.provideContext(lock, stores[i]!), clients, seconds)
    process.send!(rate)
  }
})

if (process.argv[1] === import.meta.filename) {
  const options = JSON.parse(process.argv[2]!) as RaftBackend.Options
  await Effect.runPromise(Effect.scoped(main(options)))
}
