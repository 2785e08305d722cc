/** What a server does with changes and stream chunks that exceed the size limit of one message. */
import * as Effect from "effect/Effect"
import * as Stream from "effect/Stream"
import * as RpcSerialization from "effect/rpc/RpcSerialization"
import { expect, it } from "vitest"
import type { Change } from "@weft/domain/core/commits/Commit"
import { Value } from "@weft/domain/core/values/Value"
import { splitIntoMessages, maxFrameBytes } from "../../src/protocol/messageSize.ts"
import { layerSerialization } from "../../src/protocol/store/StoreRpcs.ts"

const value = new Value(new Uint8Array(50 * 1024 * 1024))

/** A commit with `values` values of 50 MiB. */
const commit = (version: number, values: number): Change => ({
  _tag: "Commit",
  version,
  id: { client: "s", sequence: version },
  atMillis: 0,
  changes: Array.from({ length: values }, (_, i) => ({ key: String(i), before: { value, version: 1 } }))
})

it("changes are split into several messages, and a commit too long for one becomes a Gap", async () => {
  const progress: Change = { _tag: "Progress", version: 7 }
  const all = [commit(1, 1), commit(2, 1), commit(3, 1), commit(4, 3), commit(5, 2), commit(6, 1), progress]
  const messages = await Effect.runPromise(
    Stream.runCollect(Stream.chunks(splitIntoMessages(Stream.fromIterable(all))))
  )
  expect(messages.map((message) => message.map((change) => (change._tag === "Gap" ? "gap" : change.version)))).toEqual([
    [1, 2],
    [3, "gap"],
    [5],
    [6, 7]
  ])
  expect(messages[1]![1]).toEqual({ _tag: "Gap", from: 3, to: 4, reason: "overrun", collections: [""] })
})

it("a stream ends on both client and server if its next chunk is too long", async () => {
  const format = await Effect.runPromise(Effect.provide(RpcSerialization.RpcSerialization, layerSerialization))
  const [server, client] = [format.makeUnsafe(), format.makeUnsafe()]
  const part = { _tag: "Chunk", requestId: 7, values: [new Uint8Array(maxFrameBytes)] }
  expect(client.decode(server.encode(part)!)).toMatchObject([{ _tag: "Exit", requestId: 7 }])
  const ping = () => server.decode(client.encode({ _tag: "Ping" })!)
  expect(ping()).toMatchObject([{ _tag: "Interrupt", requestId: 7 }, { _tag: "Ping" }])
  expect(ping()).toMatchObject([{ _tag: "Ping" }])
})
