/**
 * A process of the migration test: `migrateWorker.ts FILE migrate`, or `migrateWorker.ts FILE write COUNT SEED`. The
 * writer updates random entries one after another, and answers each message with what it has done since the last one.
 */
import { Effect, Schema } from "effect"
import { DMap, Migrations, Store } from "@weft/domain"
import { Prng } from "@weft/domain/testing/Prng"
import * as FileBackend from "../../../src/FileBackend.ts"

const key = Schema.Int
const Old = Schema.Struct({ euros: Schema.Int })
const value = Schema.Struct({ cents: Schema.Int, updates: Schema.Int })
const migrations = [Migrations.migration(Old, ({ euros }) => ({ cents: euros * 100, updates: 0 }))]

export const before = DMap.make("prices", { key, value: Old })
const during = DMap.make("prices", { key, value, migrations })
export const after = DMap.make("prices", { key, value })

/** The acknowledged updates of the writer: their keys, and how many milliseconds each took. */
export interface Writes {
  readonly keys: Array<number>
  readonly millis: Array<number>
}

export type WriterMessage = "report" | "stop"

const send = (message: object) => Effect.sync(() => process.send!(message))

const write = Effect.fnUntraced(function* (count: number, random: Prng) {
  const asked: Array<WriterMessage> = []
  process.on("message", (message: WriterMessage) => asked.push(message))
  for (let message: WriterMessage | undefined; message !== "stop"; message = asked.shift()) {
    const writes: Writes = { keys: [], millis: [] }
    do {
      const id = random.below(count)
      const start = performance.now()
      yield* during.modify(id, (price) => ({ ...price, updates: price.updates + 1 }))
      writes.millis.push(performance.now() - start)
      writes.keys.push(id)
      // Lets messages arrive.
      yield* Effect.promise(() => new Promise((resolve) => setImmediate(resolve)))
    } while (asked.length === 0)
    yield* send(writes)
  }
})

if (process.argv[1] === import.meta.filename) {
  const [, , path, role, count, seed] = process.argv as [string, string, string, string, string, string]
  process.on("disconnect", () => process.exit(0))
  const migrate = Effect.flatMap(Migrations.migrate(during, { onProgress: send }), (end) =>
    send({ ...end, isDone: true })
  )
  const program = role === "write" ? write(Number(count), new Prng(Number(seed))) : Effect.asVoid(migrate)
  await program.pipe(Effect.provide(Store.layer(FileBackend.layer({ path }))), Effect.runPromise)
}
