/**
 * `node otherRealmWorker.ts SETTINGS` writes to a store, opens it again, and prints what it reads. As under Vitest's jsdom,
 * the global `Uint8Array` is of another realm than the bytes that Node returns.
 */
import { runInNewContext } from "node:vm"

Object.assign(globalThis, runInNewContext("({ Uint8Array, ArrayBuffer })"))

const { Effect, Schema } = await import("effect")
const { DMap, DQueue, Store, Tx } = await import("@weft/domain")
const { builtIn } = await import("../src/BackendRegistry.ts")

const files = DMap.make("files", { key: Schema.Uint8Array, value: Schema.Uint8Array })
const queue = DQueue.make("queue", { value: Schema.String })

const write = Effect.gen(function* () {
  for (const [i, length] of [3, 100_000].entries()) yield* files.set(Uint8Array.of(i), new Uint8Array(length))
  yield* Tx.transact(Effect.flatMap(files.keys(), ({ length }) => queue.offer(`${length} fichiers créés`)))
})

const read = Effect.gen(function* () {
  console.log([yield* queue.take, ...(yield* files.values()).map(({ length }) => length)].join())
})

for (const step of [write, read])
  await Effect.runPromise(Effect.provide(step, Store.layer(builtIn.layer(JSON.parse(process.argv[2]!)))))
