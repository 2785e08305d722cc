/**
 * If one process loads two versions of Weft and mixes their handles and stores, it gets an error that names both
 * versions.
 */
import { globSync, readFileSync } from "node:fs"
import { assert, describe, it } from "@effect/vitest"
import { Cause, Effect, Layer, Schema, type Scope, Stream } from "effect"
import { SocketServer } from "effect/socket"
import * as FileBackend from "@weft/backends/FileBackend"
import { Archive, DCounter, Store, Tx } from "@weft/domain"
import { weftVersion } from "@weft/domain/internal/copies"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { StoreError } from "@weft/domain/StoreError"
import * as Client from "@weft/server/Client"
import * as StoreServer from "@weft/server/StoreServer"
import { root } from "../../scripts/files.ts"
import { newFiles } from "../tuples/files.ts"
import { loadWeft } from "./loadCopy.ts"

const other = await loadWeft({ name: "otherVersion", version: "99.0.0" })
const newFile = newFiles()

const assertRefusal = (error: unknown): void => {
  assert.isTrue(StoreError.is(error) && error.reason._tag === "InvalidInput", String(error))
  for (const part of ["99.0.0", weftVersion, "Install one version"]) assert.include(String(error), part)
}

it("the version in every package.json equals weftVersion", () => {
  const files = globSync("packages/*/package.json", { cwd: root })
  assert.isNotEmpty(files)
  for (const file of files) assert.strictEqual(JSON.parse(readFileSync(`${root}/${file}`, "utf8")).version, weftVersion)
})

const value = Schema.Int
const map = other.DMap.make("map", { key: value, value })
const jobs = other.DJobs.make("jobs", { value })
const queue = other.DQueue.make("queue", { value })
const space = other.Tuples.StoreTupleSpace.make("space", { tuple: Schema.Tuple([value]) })

const uses: Record<string, Effect.Effect<unknown, unknown, Store | Scope.Scope>> = {
  "a read": map.get(1),
  "a write in our transaction": Tx.transact(map.set(1, 1)),
  "a transaction of our handles": other.Tx.transact(DCounter.make("visits").add(1)),
  "a live query": Stream.runDrain(other.Tx.live(map.size)),
  "the changes of a map": Stream.runDrain(map.changes()),
  "the changes of the store": Stream.runDrain(other.Store.changes()),
  "a take": queue.take,
  "a consumer": queue.process(() => Effect.void),
  "a new job": jobs.add(1),
  "a worker": jobs.worker(() => Effect.void),
  "a lock": other.Lock.write("/a").withLock(Effect.void),
  "a mutex": other.Coordination.make().mutex("mutex").withLock(Effect.void),
  "a take of a tuple": space.take([1]),
  "a backup": Stream.runDrain(other.Backup.stream()),
  "an export": Stream.runDrain(other.Archive.export([map]))
}

for (const [where, backend] of Object.entries({
  "in memory": () => MemoryBackend.layer(),
  "on a file": () => FileBackend.layer({ path: newFile() })
})) {
  describe(`our store ${where} refuses this operation from another version of Weft:`, () => {
    for (const [name, use] of Object.entries(uses)) {
      it.live(name, () => Effect.map(Effect.provide(Effect.flip(use), Store.layer(backend())), assertRefusal))
    }
  })
}

const diesWithRefusal = <A, E>(self: Effect.Effect<A, E, Scope.Scope>) =>
  Effect.map(Effect.flip(Effect.sandbox(self)), (cause) => assertRefusal(Cause.squash(cause)))

it.live("a store refuses a backend of another version", () =>
  diesWithRefusal(Layer.build(Store.layer(other.FileBackend.layer({ path: newFile() }))))
)

it.live("a server and an export refuse handles of another version", () =>
  Effect.gen(function* () {
    for (const handle of [map, other.Lock.make("locks"), space]) {
      const server = Layer.suspend(() => StoreServer.layerWith({ handle }, { port: 0 }))
      yield* diesWithRefusal(Layer.build(Layer.provide(server, Store.layer(MemoryBackend.layer()))))
    }
    yield* diesWithRefusal(
      Effect.provide(Stream.runDrain(Stream.suspend(() => Archive.export([map]))), Store.layerMemory)
    )
  })
)

it.live("a connection refuses remote handles of another version", () => {
  const shop = { visits: DCounter.make("visits") }
  const { visits } = other.Collections.remote({ visits: other.DCounter.make("visits") })
  return Effect.gen(function* () {
    const { port } = (yield* SocketServer.SocketServer).address as { port: number }
    assertRefusal(yield* Effect.provide(Effect.flip(visits.get), Client.layer(shop, `weft://127.0.0.1:${port}`)))
  }).pipe(Effect.provide(Layer.provide(StoreServer.layerWith(shop, { port: 0 }), Store.layer(MemoryBackend.layer()))))
})

it.live("each version works with its own store", () =>
  Effect.gen(function* () {
    const size = Effect.andThen(map.set(1, 1), map.size)
    assert.strictEqual(yield* Effect.provide(size, other.Store.layerMemory), 1)
    assert.strictEqual(yield* Effect.provide(DCounter.make("visits").get, Store.layerMemory), 0)
  })
)
