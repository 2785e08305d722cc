/**
 * One commit may be larger than the whole window of recent commits that a Raft store keeps. Readers of other
 * collections must neither rerun nor lose their snapshot because of it.
 */
import { assert, it } from "@effect/vitest"
import { Array, Context, Effect, Layer, Number, Option, Schema, Stream } from "effect"
import { Archive, DMap, Migrations, Store, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { steady } from "./support.ts"

const accounts = DMap.make("accounts", { key: Schema.Int, value: Schema.Int })
const sums = DMap.make("sums", { key: Schema.String, value: Schema.Int })
const files = DMap.make("files", { key: Schema.Int, value: Schema.Uint8Array })

const count = 1500
const total = 100 * count
const upload = (id: number, bytes: number) => files.set(id, new Uint8Array(bytes))
const transfer = Tx.transact(
  Effect.all([accounts.update(0, Number.decrement), accounts.update(count - 1, Number.increment)])
)

const onOneNode = <A, E>(test: Effect.Effect<A, E, Store>) =>
  Effect.gen(function* () {
    const [node] = yield* steady({ nodes: 1 })
    const store = Store.layer(Layer.succeed(Backend, Context.get(node!, Backend)))
    const fill = accounts.setMany(Array.makeBy(count, (id) => [id, 100]))
    yield* Effect.provide(Effect.andThen(fill, test), store)
  }).pipe(Effect.scoped)

it.live("a transaction on unchanged accounts needs one attempt despite a concurrent 10 MB commit", () =>
  onOneNode(
    Effect.gen(function* () {
      yield* upload(0, 5e6)
      for (const saves of [false, true]) {
        const report = Effect.gen(function* () {
          const first = yield* accounts.values({ until: 1100 })
          yield* Tx.outside(upload(0, 5e6))
          const sum = Number.sumAll([...first, ...(yield* accounts.values({ from: 1100 }))])
          if (saves) yield* sums.set("today", sum)
          return [sum, (yield* Tx.attempt).number]
        })
        assert.deepStrictEqual(yield* Tx.transact(report), [total, 1])
      }
    })
  )
)

it.live("a transaction, a stream and an export keep their snapshot if another collection of 21 MB is dropped", () =>
  onOneNode(
    Effect.gen(function* () {
      yield* Effect.all([upload(0, 7e6), upload(1, 7e6), upload(2, 7e6), sums.set("today", 0)])
      const exportAccounts = Archive.export([accounts])
      const expected = (yield* Stream.runCollect(exportAccounts)).slice(1)
      const [pullEntries, pullLines] = [yield* Stream.toPull(accounts.stream()), yield* Stream.toPull(exportAccounts)]
      const [firstEntries, firstLines] = [yield* pullEntries, yield* pullLines]
      const others = Effect.all([transfer, sums.set("today", 1), Migrations.drop(files), transfer])
      const report = Effect.all([
        accounts.values({ until: 10 }),
        Tx.outside(others),
        accounts.values({ from: 10 }),
        sums.get("today"),
        Effect.flip(files.get(0))
      ])
      const [first, , rest, today, { reason }] = yield* Tx.transactWith(report, { readOnly: true })
      assert.deepStrictEqual([Array.dedupe([...first, ...rest]), today], [[100], Option.some(0)])
      assert.deepInclude(reason, { _tag: "Unavailable", code: "SnapshotLost" })
      const entries = [...firstEntries, ...(yield* Stream.runCollect(Stream.fromPull(Effect.succeed(pullEntries))))]
      assert.deepStrictEqual([entries.length, Array.dedupe(entries.map(([, cents]) => cents))], [count, [100]])
      const lines = [...firstLines, ...(yield* Stream.runCollect(Stream.fromPull(Effect.succeed(pullLines))))]
      assert.deepStrictEqual(lines.slice(1), expected)
    }).pipe(Effect.scoped)
  )
)
