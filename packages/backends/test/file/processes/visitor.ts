/**
 * A process that opens stores on request. "set" opens a store, sets the key and closes it. "stay" keeps it open until
 * "go". It replies with the store's epoch.
 */
import { Effect, Exit, Scope } from "effect"
import * as Version from "@weft/domain/core/commits/Version"
import * as FileBackend from "../../../src/FileBackend.ts"
import { client } from "../support.ts"

export interface Order {
  readonly todo: "set" | "stay" | "go"
  readonly path: string
  readonly journal: "wal" | "rollback"
  readonly key: string
}

if (process.argv[1] === import.meta.filename) {
  let scope: Scope.Closeable | undefined
  const leave = Effect.suspend(() => (scope === undefined ? Effect.void : Scope.close(scope, Exit.void)))
  const follow = ({ journal, key, path, todo }: Order) =>
    Effect.gen(function* () {
      if (todo === "go") return yield* leave
      scope = yield* Scope.make()
      const backend = yield* Scope.provide(FileBackend.make({ path, journal }), scope)
      const reply = yield* client(backend, `visitor-${key}`).set(key, key)
      if (todo === "set") yield* leave
      return reply._tag === "Committed" ? Version.epochOf(reply.version) : reply._tag
    })
  process.on("message", (order: Order) => {
    Effect.runPromise(follow(order)).then(
      (epoch) => process.send!(epoch ?? "gone"),
      (error: unknown) => process.send!(String(error))
    )
  })
  process.on("disconnect", () => process.exit())
  process.send!("ready")
}
