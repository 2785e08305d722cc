/**
 * Runs the shared `cases` on PostgreSQL and Redis: the Weft calls inside a library's async callback must form one
 * transaction. Each process has its own connection.
 */
import { describe, it } from "@effect/vitest"
import * as Backends from "@weft/backends/Backends"
import { Store } from "@weft/domain"
import { Effect, Layer } from "effect"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { onRedis } from "../../packages/backends/test/services/onRedis.ts"
import { cases, processOf } from "../../packages/domain/test/stm/besideEffect/callbackCases.ts"

const run = (address: () => string) => {
  for (const [i, [name, test]] of Object.entries(cases).entries()) {
    it.live(name, () =>
      Effect.gen(function* () {
        const url = address()
        const open = Effect.suspend(() => Effect.map(Layer.build(Store.layer(Backends.layer(url))), processOf))
        const [here, other] = [yield* open, yield* open]
        yield* Effect.promise(() => test(`case ${i}`, here, other))
      })
    )
  }
}

describe("an async callback as one transaction", () => {
  onPostgres("on PostgreSQL", ({ url }) => run(url))
  onRedis("on Redis", ({ address }) => run(address))
})
