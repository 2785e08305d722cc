/** Two releases make their first writes to a collection concurrently, and both take the same schema number. */
import { Effect, Option, Schema } from "effect"
import { expect, it } from "vitest"
import { DMap, Migrations, Tx } from "../../../src/index.ts"
import { Sim } from "../../../testing/Sim.ts"
import { farStore } from "../../stm/verify/support/farStore.ts"

const key = Schema.String
const Euros = Schema.Struct({ euros: Schema.Int })

it("a transaction decodes its own write with its own Schema, even after the other Schema took that number", () =>
  Effect.gen(function* () {
    const older = DMap.make("prices", { key, value: Euros })
    const migrations = [Migrations.migration(Euros, ({ euros }) => 100 * euros)]
    const newer = DMap.make("prices", { key, value: Schema.FiniteFromString, migrations })
    const open = farStore()({ hasCache: true })
    const [here, there] = [yield* open, yield* open]
    const rival = Effect.andThen(there.run(older.set("tea", { euros: 2 })), here.run(newer.get("tea")))
    yield* Effect.forkChild(Effect.delay(rival, 100))
    const errors: Array<string> = []
    const get = Effect.tapError(newer.get("milk"), ({ message }) => Effect.sync(() => errors.push(message)))
    const body = Effect.andThen(newer.set("milk", 90), Effect.delay(get, 200))
    expect(yield* here.run(Tx.transact(body))).toEqual(Option.some(90))
    expect(errors).toEqual([])
  }).pipe(Effect.scoped, (program) => new Sim().run(program)))
