/** A client of the next version works with today's servers, or gets typed errors. It is built from today's sources. */
import { execFile } from "node:child_process"
import * as fs from "node:fs"
import { tmpdir } from "node:os"
import * as path from "node:path"
import { promisify } from "node:util"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as RpcServer from "effect/rpc/RpcServer"
import { SocketServer } from "effect/socket/SocketServer"
import { expect, it } from "vitest"
import { Store } from "@weft/domain"
import * as Collections from "../../src/Collections.ts"
import * as Tcp from "../../src/Tcp.ts"
import { collections } from "./newerClient.ts"
import { run, serve } from "../support/served.ts"

/**
 * What the next version changes: one more call and one more field, for stores and for collections. The patterns keep the
 * names of our functions, so that these can change.
 */
const changes: Readonly<Record<string, ReadonlyArray<readonly [find: RegExp, replace: string]>>> = {
  "protocol/store/StoreRpcs.ts": [
    [/  Rpc\.make\("Store\.outcome"/, '  Rpc.make("Store.describe", { error: StoreError }),\n$&'],
    [/    writes: Schema\.Array\(/, "    urgency: Schema.Number,\n$&"]
  ],
  "client/RemoteBackend.ts": [
    [/(payload = \{ requests: requests)/, "$1.map((each) => ({ ...each, urgency: 3 }))"],
    [/    outcome: \(id\) => (.*)"Store\.outcome", \{ id \}(.*)/, '$&,\n    describe: $1"Store.describe", undefined$2']
  ],
  "collections/data/map.ts": [
    [/const at = \{ key: k,/, "const at = { urgency: Schema.Number, key: k,"],
    [/    has: (\w+)\("read", \{ key: k \}/, '    describe: $1("write", {}, Schema.Void, () => Effect.void),\n$&'],
    [/(send\("set", \{ key, value) \}/, "$1, urgency: 3 }"],
    [/    has: \(key\) => send/, '    describe: send("describe", {}),\n$&']
  ]
}

/** Copies the sources of this package into a directory, with the changes. */
const build = (home: string): void => {
  const own = path.join(import.meta.dirname, "../..")
  fs.cpSync(path.join(own, "src"), path.join(home, "src"), { recursive: true })
  fs.mkdirSync(path.join(home, "test/protocol"), { recursive: true })
  fs.copyFileSync(path.join(own, "test/protocol/newerClient.ts"), path.join(home, "test/protocol/newerClient.ts"))
  fs.copyFileSync(path.join(own, "package.json"), path.join(home, "package.json"))
  fs.symlinkSync(path.join(own, "../../node_modules"), path.join(home, "node_modules"))
  for (const [name, edits] of Object.entries(changes)) {
    const file = path.join(home, "src", name)
    let text = fs.readFileSync(file, "utf8")
    for (const [find, replace] of edits) {
      expect(text, `${name} must contain this`).toMatch(find)
      text = text.replace(find, replace)
    }
    fs.writeFileSync(file, text)
  }
}

const collectionServer = RpcServer.layer(Collections.rpcs(collections), { disableTracing: true }).pipe(
  Layer.provide(Collections.layerHandlers(collections)),
  Layer.provide(Store.layerMemory),
  Layer.provideMerge(Tcp.layerServer({ port: 0 }))
)

it("a newer client gets typed errors for what these servers do not know", () =>
  run(
    Effect.gen(function* () {
      const home = yield* Effect.acquireRelease(
        Effect.sync(() => fs.mkdtempSync(path.join(tmpdir(), "weft-newer-"))),
        (made) => Effect.sync(() => fs.rmSync(made, { recursive: true }))
      )
      build(home)
      const { address } = Context.get(yield* Layer.build(collectionServer), SocketServer)
      const ports = [yield* serve({}), "port" in address ? address.port : 0]
      const program = ["--no-warnings", path.join(home, "test/protocol/newerClient.ts"), ...ports.map(String)]
      const { stdout } = yield* Effect.promise(() => promisify(execFile)(process.execPath, program))
      expect(JSON.parse(stdout)).toEqual({
        store: {
          "a call that the server does not know": "Denied",
          "a commit with one more field": "done",
          "a read after it": "done"
        },
        collections: {
          "a call that the server does not know": "Denied",
          "a write with one more field": "done",
          "a read after it": "done"
        }
      })
    })
  ))
