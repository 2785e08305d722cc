/** Transactions of `PostgresTx` keep the store's lock during their sync, so only one of them at a time may wait for it. */
import { assert, it } from "@effect/vitest"
import { Effect, Fiber, Option } from "effect"
import * as PostgresTx from "../../../src/PostgresTx.ts"
import { onPostgres } from "../../services/onPostgres.ts"
import { sessionOf, untilRow } from "../operations/support.ts"
import { bothLayers, locationAt, makeTable, names, type StoreLocation } from "./support.ts"

const lockOf = (table: "stores" | "log", { namespace }: StoreLocation) =>
  `('weft.${table}'::regclass::int, hashtext('${namespace}'))`

onPostgres("transactions of PostgresTx that wait for the store's lock", (on) => {
  const untilWaiting = (count: number) =>
    untilRow(on.server(), `select from pg_locks where locktype = 'advisory' and not granted having count(*) = ${count}`)

  it.live("let a later write pass all but the first of them", () => {
    const location = locationAt(on.url())
    return Effect.gen(function* () {
      const { write } = yield* makeTable(location)
      const admin = yield* sessionOf(on.url())
      const joint = ["a", "b", "c", "d", "e", "f"]
      yield* Effect.replicateEffect(names.set("plain", 0), 3)
      yield* admin(`select pg_advisory_lock${lockOf("stores", location)}`)
      const fibers = yield* Effect.forEach(joint, (name) => Effect.forkChild(PostgresTx.transact(write(name))))
      yield* untilWaiting(joint.length)
      const plain = yield* Effect.forkChild(names.set("plain", 1))
      yield* untilWaiting(joint.length + 1)
      yield* admin(`select pg_advisory_unlock${lockOf("stores", location)}`)
      yield* Effect.andThen(Fiber.joinAll(fibers), Fiber.join(plain))
      const versionOf = (name: string) =>
        Effect.map(names.getVersioned(name), (entry) => Option.getOrThrow(entry).version)
      const [plainVersion, versions] = [yield* versionOf("plain"), yield* Effect.forEach(joint, versionOf)]
      assert.lengthOf(
        versions.filter((version) => version < plainVersion),
        1
      )
    }).pipe(Effect.scoped, Effect.provide(bothLayers(location)))
  })

  it.live("hold up neither plain writes, nor plain SQL, nor another store", () => {
    const [location, other] = [locationAt(on.url()), locationAt(on.url())]
    return Effect.gen(function* () {
      const { insert, write, written } = yield* makeTable(location)
      const admin = yield* sessionOf(on.url())
      yield* admin(`select pg_advisory_lock${lockOf("log", location)}`)
      yield* Effect.forkChild(PostgresTx.transact(write("stuck")))
      yield* untilWaiting(1)
      yield* names.set("plain", 1)
      yield* PostgresTx.transact(insert("alone"))
      yield* Effect.provide(PostgresTx.transact(names.set("other", 1)), bothLayers(other))
      assert.deepStrictEqual(yield* written, [["alone"], ["plain"]])
      yield* admin(`select pg_advisory_unlock${lockOf("log", location)}`)
    }).pipe(Effect.scoped, Effect.provide(bothLayers(location)))
  })
})
