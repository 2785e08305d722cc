/**
 * A program of the next version, which `newerClient.processes.test.ts` runs with modified sources. It uses today's
 * servers, and prints the outcome of each call.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import { DMap, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { StoreError } from "@weft/domain/StoreError"
import * as Collections from "../../src/Collections.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import * as Tcp from "../../src/Tcp.ts"

const notes = DMap.make("notes", { key: Schema.String, value: Schema.String })
export const collections = { notes }

/** What only the next version has. */
interface Newer<R> {
  readonly describe: Effect.Effect<unknown, StoreError, R>
}

const outcomeOf = <A, E, R>(call: Effect.Effect<A, E, R>): Effect.Effect<string, never, R> =>
  Effect.map(Effect.exit(call), (exit) => {
    if (Exit.isSuccess(exit)) return "done"
    const reason = exit.cause.reasons[0]
    return reason?._tag === "Fail" && reason.error instanceof StoreError ? reason.error.reason._tag : "a defect"
  })

const overStore = Effect.gen(function* () {
  const { describe } = (yield* Backend) as unknown as Newer<never> // the next version has it
  return {
    "a call that the server does not know": yield* outcomeOf(describe),
    "a commit with one more field": yield* outcomeOf(notes.set("a", "1")),
    "a read after it": yield* outcomeOf(notes.get("a"))
  }
})

const overCollections = Effect.gen(function* () {
  const remote = Collections.remote(collections).notes
  const { describe } = remote as unknown as Newer<Collections.Remote> // the next version has it
  return {
    "a call that the server does not know": yield* outcomeOf(describe),
    "a write with one more field": yield* outcomeOf(remote.set("b", "2")),
    "a read after it": yield* outcomeOf(remote.get("b"))
  }
})

if (process.argv[1] === import.meta.filename) {
  const [store, port] = process.argv.slice(2) as [string, string]
  const backend = RemoteStore.layer({ url: `weft://127.0.0.1:${store}` })
  const connection = Collections.layerRemote(collections).pipe(Layer.provide(Tcp.layerClient({ port: Number(port) })))
  const outcomes = Effect.all({
    store: Effect.provide(overStore, Layer.provideMerge(Store.layer(backend), backend)),
    collections: Effect.provide(overCollections, connection)
  })
  process.stdout.write(JSON.stringify(await Effect.runPromise(outcomes)))
}
