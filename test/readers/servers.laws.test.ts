/**
 * Long read-only transactions must see one consistent version, and block no writer (see `ReaderSuite`). This checks
 * that behind a server: in server queries, and for a user whose permissions are narrow, or change midway. `subjects`
 * are the suite's collections. `playRounds` checks readers during writes, and `throughFault` checks readers that are
 * open across a fault.
 */
import { assert, describe, it } from "@effect/vitest"
import { Effect, Layer, Redacted, Schema, Stream } from "effect"
import * as RpcServer from "effect/rpc/RpcServer"
import type { StoreError } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { withoutSyncMethods } from "@weft/domain/test/CollectionSuite"
import { plainMap } from "@weft/domain/test/readers/keyedSubjects"
import type { Subject, Run } from "@weft/domain/test/readers/Subject"
import { subjects } from "@weft/domain/test/readers/subjects"
import type { Mode } from "@weft/domain/test/readers/Reader"
import { isLostByReadOnly, throughFault } from "@weft/domain/test/readers/reports"
import { playRounds } from "@weft/domain/test/readers/rounds"
import { World } from "@weft/domain/test/readers/World"
import { isFullScale } from "@weft/domain/testing/scale"
import * as Collections from "@weft/server/Collections"
import * as RemoteStore from "@weft/server/RemoteStore"
import { permissions } from "@weft/server/Permissions"
import * as ServerQuery from "@weft/server/ServerQuery"
import { listen, protocol } from "../../packages/server/test/support/connection.ts"
import { serve } from "../../packages/server/test/support/served.ts"

const rounds = (isFullScale ? 20 : 1) * subjects.length

const inMemory = () => Layer.succeed(Backend, MemoryBackend.make())

describe.each([
  ["in memory", inMemory],
  ["on an asynchronous store", () => withoutSyncMethods(inMemory())]
])("server queries %s", (_, layerOf) => {
  it.live("give results of one version, and no writer waits", () =>
    Effect.gen(function* () {
      const world = yield* World.make({ backend: layerOf() }, subjects)
      const bodies: Array<Run<ReadonlyArray<unknown>>> = []
      const report = ServerQuery.make("report", {
        payload: { number: Schema.Int },
        success: Schema.String,
        run: ({ number }) => Effect.map(bodies[number]!, (results) => JSON.stringify(results)) as Effect.Effect<string>
      })
      const server = RpcServer.layer(Collections.rpcs({ report })).pipe(
        Layer.provide(Collections.layerHandlers({ report }))
      )
      const port = yield* world.inOwn(listen(server))
      const client = yield* Layer.build(Layer.provide(Collections.layerRemote({ report }), protocol(port)))
      const call = (number: number) => Effect.provideContext(Collections.remote({ report }).report({ number }), client)
      const mode: Mode = {
        name: "server query",
        results: (body) => Stream.fromEffect(Effect.map(call(bodies.push(body) - 1), (text) => JSON.parse(text)))
      }
      yield* playRounds(world, subjects, rounds, { modes: [mode], restarts: false })
    })
  )
})

/** Reading an index that is behind may need write permission. */
const readable = subjects.filter(({ name }) => name !== "behind")
const [firstHalf, secondHalf] = [readable.filter((_, i) => i % 2 === 0), readable.filter((_, i) => i % 2 === 1)]

/** The readers' process is a user who may read only `granted`. */
const asUser = Effect.fnUntraced(function* (granted: ReadonlyArray<Subject>) {
  const [backend, token] = [inMemory(), Redacted.make("ada's")]
  const port = yield* serve({ token: Redacted.make("secret"), users: { ada: token } }, backend)
  const world = yield* World.make(
    { backend, readersBackend: RemoteStore.layer({ url: `weft://127.0.0.1:${port}`, token }) },
    subjects
  )
  const grant = (to: ReadonlyArray<Subject>) =>
    world.inOther(permissions.set("ada", { read: [...new Set([plainMap, ...to])].map(({ name }) => name), write: [] }))
  yield* grant(granted)
  return { world, grant }
})

const isLostOrDenied = (error: StoreError, mode: Mode) =>
  error.reason._tag === "Denied" || isLostByReadOnly(error, mode)

describe("a user who may read only some collections", () => {
  it.live("gets results of one version, and no writer waits", () =>
    Effect.gen(function* () {
      const { grant, world } = yield* asUser(firstHalf)
      yield* playRounds(world, firstHalf, rounds / 2)
      yield* grant(secondHalf)
      yield* playRounds(world, secondHalf, rounds / 2)
    })
  )

  it.live("keeps its snapshot while the other collections change", () =>
    Effect.gen(function* () {
      const { world } = yield* asUser(firstHalf)
      const fault = world.writeMany(20, secondHalf)
      assert.deepStrictEqual(yield* throughFault(world, { before: [], after: firstHalf, fault }), [])
    })
  )

  it.live("misses no entry of a collection that is granted midway", () =>
    Effect.gen(function* () {
      const { grant, world } = yield* asUser(firstHalf)
      yield* throughFault(world, { before: firstHalf, after: readable, fault: grant(readable) })
    })
  )

  it.live("misses no entry of a collection that is revoked midway, and granted again", () =>
    Effect.gen(function* () {
      const { grant, world } = yield* asUser(readable)
      // The rounds let the server's streams catch up with the permissions and the writes.
      const reads = playRounds(world, firstHalf, 2, { restarts: false })
      const fault = Effect.all([grant(firstHalf), reads, world.writeMany(30, secondHalf), reads, grant(readable)])
      yield* throughFault(world, { before: firstHalf, after: readable, fault })
    })
  )

  it.live("gets nothing of a collection that is revoked midway", () =>
    Effect.gen(function* () {
      const { grant, world } = yield* asUser(readable)
      const failed = yield* throughFault(world, {
        before: firstHalf,
        after: secondHalf,
        fault: grant(firstHalf),
        mayFail: isLostOrDenied
      })
      assert.lengthOf(failed, 4)
    })
  )
})
