/**
 * A recording is a store's data as one release has written it, for the tests of backward compatibility. This file says
 * how to record each format, and how to make a store from its recording.
 */
import { execFileSync } from "node:child_process"
import * as fs from "node:fs"
import { join, resolve } from "node:path"
import { gunzipSync } from "node:zlib"
import { Effect, Layer, References, type Scope, Stream } from "effect"
import { Archive, Backup, Store } from "@weft/domain"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as CephBackend from "@weft/backends/CephBackend"
import * as FileBackend from "@weft/backends/FileBackend"
import * as PostgresBackend from "@weft/backends/PostgresBackend"
import * as RaftBackend from "@weft/backends/RaftBackend"
import * as RedisBackend from "@weft/backends/RedisBackend"
import type { Backend } from "@weft/domain/Backend"
import { type CephCluster, startCeph } from "../../packages/backends/test/services/ceph.ts"
import { runProgram, startPostgres } from "../../packages/backends/test/services/postgres.ts"
import { serverOf } from "../../packages/backends/test/redis/support.ts"
import { directory } from "../../packages/server/test/support/serveProcess.ts"
import * as Additions from "./additions.ts"
import { recordClient, replayClient } from "./client.ts"
import { checkCollections, checkTuples, collections, fill } from "./contents.ts"
import { checkWorkflow, startWorkflow } from "./workflow.ts"

type Work<A> = Effect.Effect<A, unknown, Scope.Scope>

export interface Recording {
  /** Runs `fill` on a new store, and returns the bytes to keep. */
  readonly record: Work<Uint8Array>
  /** Makes a store from such bytes. */
  readonly open: (bytes: Buffer) => Work<Layer.Layer<Backend, unknown>>
}

const allCollections = [...collections, ...Additions.collections]
const fillAll = Effect.all([fill, startWorkflow, Additions.fill, Additions.startWorkflows])
const fillOn = <E>(backend: Layer.Layer<Backend, E>) => Effect.provide(fillAll, Store.layer(backend))

/** A store in files of one folder. They are kept as one JSON object. */
const inFiles = <E>(layer: (path: string) => Layer.Layer<Backend, E>): Recording => ({
  record: Effect.gen(function* () {
    const folder = yield* directory
    yield* fillOn(layer(join(folder, "store")))
    const files = fs.readdirSync(folder, { withFileTypes: true }).filter((entry) => entry.isFile())
    const contents = files.map(({ name }) => [name, fs.readFileSync(join(folder, name), "hex")])
    return Buffer.from(JSON.stringify(Object.fromEntries(contents)))
  }),
  open: (bytes) =>
    Effect.map(directory, (folder) => {
      const files: Record<string, string> = JSON.parse(bytes.toString())
      for (const [name, hex] of Object.entries(files)) fs.writeFileSync(join(folder, name), hex, "hex")
      return layer(join(folder, "store"))
    })
})

/** A format that is written from a store, and read into one. */
const ofCopies = (
  write: Effect.Effect<Uint8Array, unknown, Store>,
  read: (bytes: Buffer) => Effect.Effect<unknown, unknown, Store>
): Recording => ({
  record: Effect.provide(Effect.andThen(fillAll, write), Store.layerMemory),
  open: Effect.fnUntraced(function* (bytes) {
    const backend = Layer.succeedContext(yield* Layer.build(MemoryBackend.layer()))
    yield* Effect.provide(read(bytes), Store.layer(backend))
    return backend
  })
})

const started = <A extends { remove: () => unknown }>(start: () => Promise<A>) =>
  Effect.acquireRelease(Effect.promise(start), (server) => Effect.promise(async () => server.remove()))

const redis: Recording = {
  record: Effect.gen(function* () {
    const server = yield* serverOf()
    yield* fillOn(RedisBackend.layer({ url: server.url }))
    yield* Effect.promise(() => server.ask("SAVE"))
    return fs.readFileSync(join(server.directory, "dump.rdb"))
  }),
  open: Effect.fnUntraced(function* (bytes) {
    const server = yield* serverOf()
    fs.writeFileSync(join(server.directory, "dump.rdb"), bytes)
    yield* Effect.promise(() => server.ask("DEBUG", "RELOAD", "NOSAVE"))
    return RedisBackend.layer({ url: server.url })
  })
}

const postgres: Recording = {
  record: Effect.gen(function* () {
    const { url } = yield* started(startPostgres)
    yield* fillOn(PostgresBackend.layer({ url }))
    const dump = yield* Effect.promise(() => runProgram("pg_dump", ["--no-owner", url]))
    // Older versions of psql don't know these lines.
    return Buffer.from(dump.replace(/^\\(un)?restrict .*$/gm, ""))
  }),
  open: Effect.fnUntraced(function* (bytes) {
    const { url } = yield* started(startPostgres)
    yield* Effect.promise(() => runProgram("psql", ["--set", "ON_ERROR_STOP=1", url], bytes.toString()))
    return PostgresBackend.layer({ url })
  })
}

const rados = (cluster: CephCluster, command: string, input?: Buffer): Buffer =>
  execFileSync("rados", ["--conf", cluster.conf, "--pool", cluster.options("").pool, command, "-"], {
    input,
    stdio: "pipe"
  })

const ceph: Recording = {
  record: Effect.gen(function* () {
    const cluster = yield* started(startCeph)
    yield* fillOn(CephBackend.layer({ ...cluster.options("recorded"), flushRows: 8 }))
    return rados(cluster, "export")
  }),
  open: Effect.fnUntraced(function* (bytes) {
    const cluster = yield* started(startCeph)
    rados(cluster, "import", bytes)
    return CephBackend.layer(cluster.options("recorded"))
  })
}

/** Small limits make a store keep its cells in both places: its log, and its tables, snapshot or shards. */
export const recordings = {
  file: inFiles((path) => FileBackend.layer({ path, flushCells: 32 })),
  raft: inFiles((path) => RaftBackend.layer({ id: "a", path, raftLimits: { snapshotEntries: 16 } })),
  backup: ofCopies(
    Effect.map(Stream.runCollect(Backup.stream()), (chunks) => Buffer.concat(chunks)),
    (bytes) => Backup.restore(Stream.succeed(bytes))
  ),
  export: ofCopies(
    Effect.map(Stream.mkString(Archive.export(allCollections)), (text) => Buffer.from(text)),
    (bytes) => Stream.runDrain(Archive.import(allCollections, Stream.succeed(bytes.toString())))
  ),
  client: { record: recordClient, open: replayClient },
  redis,
  postgres,
  ceph
} satisfies Record<string, Recording>

/**
 * The folders of recordings. Each has the name of the released commit that wrote it, except `0.1.0`. That one came with
 * 634d63edc, and was written a few hours before it.
 */
export const releases = fs
  .readdirSync(import.meta.dirname, { withFileTypes: true })
  .filter((entry) => entry.isDirectory())
  .map(({ name }) => name)

export const bytesOf = (folder: string, name: string): Buffer =>
  gunzipSync(fs.readFileSync(resolve(import.meta.dirname, folder, `${name}.gz`)))

/** The folders that lack what `additions.ts` writes. */
const beforeAdditions = new Set(["0.1.0", "634d63edc", "8045a955e"])

/** Rejects unless this version can read a recording in a folder, and write to its store. */
export const checkRecording = (folder: string, name: string): Promise<void> => {
  const { open } = new Map(Object.entries<Recording>(recordings)).get(name)!
  const check = Effect.gen(function* () {
    yield* checkCollections
    if (name !== "export") yield* checkTuples
    // The calls of a worker have no fixed order, so the recorded client runs none.
    if (name !== "export" && name !== "client") yield* checkWorkflow
    if (name === "client" || beforeAdditions.has(folder)) return
    yield* Additions.checkCollections
    if (name !== "export") yield* Additions.checkWorkflows
  })
  return open(bytesOf(folder, name)).pipe(
    Effect.flatMap((backend) => Effect.provide(check, Store.layer(backend))),
    Effect.scoped,
    Effect.provideService(References.MinimumLogLevel, "Error"),
    Effect.runPromise
  )
}
