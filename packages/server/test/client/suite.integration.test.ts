/** Runs the conformance suite of all stores on `RemoteBackend`, over TCP and WebSockets. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { BackendSuite } from "@weft/domain/testing"
import { isFullScale } from "@weft/domain/testing/scale"
import * as RemoteBackend from "../../src/client/RemoteBackend.ts"
import { listenWeb, openRemote, protocolWeb, storeServer as server } from "../support/connection.ts"

let stores = 0
BackendSuite.suite("remote, binary", { layer: () => openRemote(`contract ${++stores}`) })
BackendSuite.suite("remote, WebSocket", {
  layer: () =>
    Layer.unwrap(
      Effect.map(listenWeb(server), (port) => RemoteBackend.layer().pipe(Layer.provide(protocolWeb(port))))
    ).pipe(Layer.provide(MemoryBackend.layer())),
  methods: ["effect"],
  ...(isFullScale ? {} : { themes: ["cells", "ranges", "changes"] })
})
