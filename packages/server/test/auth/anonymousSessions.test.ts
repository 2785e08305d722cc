/** All visitors without a login are one user. Only the secret name of a session keeps them apart. */
import { Deferred, Effect, Layer, Option } from "effect"
import * as RpcClient from "effect/rpc/RpcClient"
import { expect, it } from "vitest"
import { Store } from "@weft/domain"
import * as Collections from "../../src/Collections.ts"
import * as Login from "../../src/Login.ts"
import { sessionsTag } from "../../src/protocol/calls/sessionHeaders.ts"
import { desk } from "../support/clients.ts"
import { protocol, serve } from "../support/connection.ts"
import { run } from "../support/served.ts"

const login = Login.make({
  authenticate: () => Effect.undefined,
  permissions: { nobody: { write: ["reports"], locks: [{ tree: "locks", path: "/" }] } }
})
const { locks, reports } = Collections.remote(desk)

it("a visitor can't close another visitor's session with the ids that jobs and locks expose", () =>
  run(
    Effect.gen(function* () {
      const group = Collections.rpcs(desk)
      const port = yield* serve(group, Collections.layerHandlers(desk, { login }))
      const visitor = () => Layer.build(Layer.provideMerge(Collections.layerRemote(desk), protocol(port)))
      const [victim, attacker] = [Effect.provideContext(yield* visitor()), Effect.provideContext(yield* visitor())]
      const holding = yield* Deferred.make<string>()
      const work = reports.process((_, { lease }) =>
        locks.write("/a").withLock(Effect.andThen(Deferred.succeed(holding, lease.session), Effect.never))
      )
      yield* desk.reports.add(1, { id: "a" })
      yield* Effect.forkScoped(victim(work))
      const name = yield* Deferred.await(holding)

      const { session } = Option.getOrThrow(yield* attacker(reports.get("a")))
      const held = yield* attacker(locks.status)
      const seen = `${session} ${held[0]!.owner}`.match(/[\w-]+/g)!
      // The types of the group leave out the calls of sessions.
      const send: any = yield* attacker(RpcClient.make(group, { flatten: true }))
      const close = (session: string): Effect.Effect<void> => send(`${sessionsTag(Store.key)}.close`, { session })
      yield* Effect.forEach(seen, close)
      expect(yield* desk.locks.status).toHaveLength(held.length)

      // A job shows the hash of the name, so an attacker could brute-force the unknown characters offline.
      const known = Math.max(0, ...seen.filter((word) => name.startsWith(word)).map((word) => word.length))
      const bitsPerCharacter = 6
      expect((name.length - known) * bitsPerCharacter).toBeGreaterThanOrEqual(128)

      yield* close(name)
      expect(yield* desk.locks.status).toEqual([])
    }).pipe(Effect.scoped, Effect.provide(Store.layerMemory))
  ))
