/** A function that only reads is a reader, although the server stores the outcome of its call. */
import { Effect, Schema } from "effect"
import { expect, it } from "vitest"
import { DMap, Tx } from "@weft/domain"
import * as Collections from "../../src/Collections.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import { run } from "../support/served.ts"
import { twoServers } from "../support/twoServers.ts"

const accounts = DMap.make("accounts", { key: Schema.Int, value: Schema.Int })

it("a long function that only reads runs at most twice beside a writer", () =>
  run(
    Effect.gen(function* () {
      let runs = 0
      let write: Effect.Effect<unknown> = Effect.void
      const overtake = Effect.suspend(() => (++runs < 3 ? Tx.outside(write) : Effect.void))
      const report = ServerFunction.make("report", {
        payload: {},
        success: Schema.Int,
        run: () => Effect.andThen(accounts.values(), Effect.andThen(overtake, accounts.size))
      })
      const { client, local } = yield* twoServers({ report })
      write = Effect.orDie(local(accounts.update(0, (balance) => balance + 1)))
      yield* local(accounts.setMany(Array.from({ length: 40 }, (_, key) => [key, 0])))
      const { use } = yield* client()
      expect(yield* use(Collections.remote({ report }).report({}))).toBe(40)
      expect(runs).toBeLessThanOrEqual(2)
    })
  ))
