/** `PostgresTx.transact` of two copies of Weft, nested in each other. */
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import * as PostgresTx from "@weft/backends/PostgresTx"
import { bothLayers, makeTable, locationAt } from "../../packages/backends/test/postgres/withSql/support.ts"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { loadCopy, second } from "./loadCopy.ts"

const copy = await loadCopy<typeof PostgresTx>(second, "@weft/backends/PostgresTx")

onPostgres("PostgresTx of a second copy", ({ url }) => {
  it.live("commits the SQL and the Weft writes together or not at all", () => {
    const location = locationAt(url())
    return Effect.gen(function* () {
      const { write, written } = yield* makeTable(location)
      const failing = Effect.andThen(write("a"), Effect.fail("no"))
      assert.strictEqual(yield* Effect.flip(copy.transact(failing)), "no")
      yield* copy.transact(Effect.andThen(write("b"), Effect.flip(PostgresTx.transact(failing))))
      yield* PostgresTx.transact(copy.transact(write("c")))
      assert.deepStrictEqual(yield* written, [
        ["b", "c"],
        ["b", "c"]
      ])
    }).pipe(Effect.provide(bothLayers(location)))
  })
})
