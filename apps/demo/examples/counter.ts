/**
 * The counter of PySyncObj's README: `node counter.ts SELF PARTNER...`. Start a process for each address, for example:
 *
 *     node counter.ts localhost:4321 localhost:4322 localhost:4323
 *     node counter.ts localhost:4322 localhost:4321 localhost:4323
 *     node counter.ts localhost:4323 localhost:4321 localhost:4322
 *
 * When all have met, each adds 1 every second and prints the result. End one of them: the others go on. Start it again:
 * it catches up.
 */
import * as NodeRuntime from "@effect/platform-node/NodeRuntime"
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import * as Replicated from "@weft/raft/Replicated"
import * as SqliteLogStorage from "@weft/raft/SqliteLogStorage"
import * as TcpTransport from "@weft/raft/TcpTransport"

const Counter = Replicated.define({
  state: Schema.Int,
  initial: 0,
  commands: { inc: { success: Schema.Int } },
  apply: { inc: (counter) => (counter.state += 1) }
})

const program = Effect.fnUntraced(function* (self: string, partners: ReadonlyArray<string>) {
  const { objects } = yield* Replicated.make({
    id: self,
    members: Object.fromEntries([self, ...partners].map((address) => [address, address])),
    transport: yield* TcpTransport.make({ listen: self }),
    storage: SqliteLogStorage.layer({ path: `counter-${self.replace(":", "-")}.weft` }),
    objects: { counter: Counter }
  })
  const step = Effect.flatMap(objects.counter.inc(), (count) => Console.log(count))
  return yield* Effect.forever(Effect.delay(step, "1 second"))
})

const [, , self = "localhost:4321", ...partners] = process.argv
NodeRuntime.runMain(Effect.scoped(program(self, partners)))
