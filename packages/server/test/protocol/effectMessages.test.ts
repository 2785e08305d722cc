/**
 * `effect/rpc` has no error code for an unknown call or an undecodable result, so the client recognizes both by their
 * messages. This test notices if Effect rewords them.
 */
import { Effect, Layer, Schema } from "effect"
import { expect, it } from "vitest"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { Store } from "@weft/domain/Store"
import { Client, Collections, ServerFunction } from "../../src/index.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { portOf } from "../support/endUsers.ts"
import { run } from "../support/served.ts"

const returning = <A>(name: string, success: Schema.Codec<A>, value: A) =>
  ServerFunction.make(name, { payload: {}, success, run: () => Effect.succeed(value) })

/** The comparison of declarations can't see the code of a check. */
const only = (text: string) => Schema.String.check(Schema.makeFilter((given: string) => given === text))

const served = { changed: returning("changed", only("new"), "new") }
const known = { changed: returning("changed", only("old"), "old"), missing: returning("missing", Schema.Int, 1) }
const { changed, missing } = Collections.remote(known)

it("an unknown call fails with SchemaMismatch, and a write with an unreadable result with Undecodable", () =>
  run(
    Effect.gen(function* () {
      const server = yield* Layer.build(
        Layer.provide(StoreServer.layerWith(served, { port: 0 }), Store.layer(MemoryBackend.layer()))
      )
      const calls = Effect.all([Effect.flip(missing({})), Effect.flip(changed({}))])
      const errors = yield* Effect.provide(calls, Client.layer(known, `ws://127.0.0.1:${portOf(server)}`))
      expect(errors.map((error) => [error.reason._tag, error.isRetryable, error.mayHaveTakenEffect])).toEqual([
        ["SchemaMismatch", false, false],
        ["Undecodable", false, true]
      ])
    })
  ))
