/**
 * Stores must work if the global `Uint8Array` is of another JavaScript realm. That happens under jsdom, where web
 * projects run all their tests, also those that open a store.
 */
import { spawnSync } from "node:child_process"
import * as path from "node:path"
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import { inDirectory } from "./file/inDirectory.ts"
import { onPostgres } from "./services/onPostgres.ts"

const assertWorks = (settings: object): void => {
  const worker = path.join(import.meta.dirname, "otherRealmWorker.ts")
  const { stderr, stdout } = spawnSync(process.execPath, [worker, JSON.stringify(settings)], { encoding: "utf8" })
  assert.include(stdout, "2 fichiers créés,3,100000", stderr)
}

inDirectory("a file works with the Uint8Array of another realm", (file) =>
  Effect.sync(() => assertWorks({ _tag: "file", path: file }))
)

inDirectory("a Raft node works with the Uint8Array of another realm", (file) =>
  Effect.sync(() => assertWorks({ _tag: "raft", id: "a", members: { a: "127.0.0.1:0" }, path: file }))
)

onPostgres("PostgreSQL", ({ fresh }) => {
  it("works with the Uint8Array of another realm", () => assertWorks({ _tag: "postgres", ...fresh() }))
})
