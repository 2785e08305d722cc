/**
 * A tenant's Raft store must have a single node. `server/test/cli/raftUrls.processes.test.ts` tests the Raft URLs of
 * commands.
 */
import * as path from "node:path"
import { assert, it } from "@effect/vitest"
import { Effect, Layer } from "effect"
import * as DCounter from "@weft/domain/DCounter"
import { Store } from "@weft/domain/Store"
import * as Tenants from "@weft/domain/Tenants"
import * as Backends from "../../src/Backends.ts"
import { memoryDirectory } from "../file/support.ts"
import { makeCluster } from "../support/raftCluster.ts"
import { quick } from "./support.ts"

const visits = DCounter.make("visits")

class Shared extends Store.named<Shared>()("shared") {}

it.live("a tenant directory on Raft accepts a single-node tenant, and refuses a multi-node one", () =>
  Effect.gen(function* () {
    const directory = yield* memoryDirectory
    const clusters: Record<string, string> = {
      founder: "raft://a=127.0.0.1:0,b=127.0.0.1:1?id=a&openTimeout=0&leaderWaitTimeout=0",
      joiner: "raft://?id=d&listen=127.0.0.1:0&join=127.0.0.1:1&openTimeout=0&leaderWaitTimeout=0"
    }
    class Orgs extends Tenants.Service<Orgs>()("Orgs", {
      directory: Shared,
      backend: (name) => Backends.layer(clusters[name] ?? `raft:?id=a&path=${path.join(directory, name)}`)
    }) {}
    const [node] = yield* makeCluster(["a", "b", "c"], () => quick)
    yield* Effect.gen(function* () {
      for (const name of Object.keys(clusters)) {
        for (const add of [Orgs.create, Orgs.adopt]) {
          const { message } = yield* Effect.flip(add(name))
          assert.match(message, /^InvalidInput: A tenant's store can't have several Raft nodes/)
        }
      }
      assert.match((yield* Effect.flip(Orgs.adopt("missing"))).message, /^InvalidInput: .* does not exist/)
      yield* Orgs.create("single")
      assert.strictEqual(yield* Effect.provide(visits.addAndGet(1), Orgs.get("single")), 1)
    }).pipe(Effect.provide(Layer.provideMerge(Orgs.layer, Shared.layer(Layer.succeedContext(node!)))))
  }).pipe(Effect.scoped)
)
