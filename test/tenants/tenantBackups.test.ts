/**
 * Tests the backup and the restore of all tenants. `stores.before(call, tenant, effect)` injects a failure or a
 * concurrent call before a call to a tenant's store. `save` makes a backup, and `load` restores it.
 */
import { copyFileSync, readdirSync, statSync, writeFileSync } from "node:fs"
import * as NodeFileSystem from "@effect/platform-node/NodeFileSystem"
import { Array as Arr, Effect, FileSystem, Layer, Logger, Option, Schema, Stream } from "effect"
import { expect, it } from "vitest"
import { stableText } from "@weft/domain/test/stableText"
import { backUp } from "../../packages/domain/src/application/backUp.ts"
import { verify } from "../../packages/domain/src/application/manifest.ts"
import { restore } from "../../packages/domain/src/application/restore.ts"
import { unavailable } from "../../packages/domain/src/backend/errors.ts"
import { partitionMarker, restoreMarker } from "../../packages/domain/src/core/SystemKeys.ts"
import { jsonValue } from "../../packages/domain/src/core/values/JsonValue.ts"
import { fromCounter } from "../../packages/domain/src/core/values/Value.ts"
import { DRef, Store, type StoreError, Tx } from "../../packages/domain/src/index.ts"
import * as Operation from "../../packages/domain/src/stm/operations/Operation.ts"
import { importingValue } from "../../packages/domain/src/stm/store/restoreMarker.ts"
import { Directory } from "../../packages/domain/src/tenants/Directory.ts"
import { directorySchemas } from "../../packages/domain/src/tenants/marker.ts"
import { TenantStores } from "../../packages/domain/src/tenants/TenantStores.ts"
import { keysIn, Shared } from "../../packages/domain/test/support/tenantSuite.ts"
import { TappedStores } from "../../packages/domain/test/tenants/TappedStores.ts"

const note = DRef.make("note", { value: Schema.String, initial: "" })
const plan = DRef.make("plan", { value: Schema.String, initial: "", store: Shared })
const directory = new Directory("Tenants", Shared)
const down = unavailable("down")

const setUp = Effect.gen(function* () {
  const folder = `${yield* (yield* FileSystem.FileSystem).makeTempDirectoryScoped()}/backup`
  const stores = new TappedStores()
  const tenants = new TenantStores(directory, { backend: stores.backend })
  /** Runs an effect in a new process. */
  const script = <A, E, R>(self: Effect.Effect<A, E, R>) =>
    Effect.provide(self, Shared.layer(stores.backend("shared"), { reportInterval: 0 }), { local: true })
  const inTenant = <A>(name: string, self: Effect.Effect<A, StoreError, Store>) =>
    script(Effect.provide(self, tenants.layer(name)))
  const parts = Effect.map(Shared, (store) => [
    { kind: "store" as const, name: "shared", store },
    { kind: "tenants" as const, name: "Tenants", all: tenants }
  ])
  const saveTo = (to: string) => script(Effect.flatMap(parts, (all) => backUp(all, to)))
  return {
    saveTo,
    folder,
    stores,
    tenants,
    script,
    write: (name: string, text: string) => Effect.andThen(script(tenants.create(name)), inTenant(name, note.set(text))),
    notes: Effect.flatMap(script(Stream.runCollect(directory.names)), (names) =>
      Effect.forEach(names, (name) => inTenant(name, note.get))
    ),
    states: Effect.map(script(directory.all), (all) => all.map(([name, { state }]) => `${name} ${state}`)),
    save: saveTo(folder),
    load: (onBegin: Effect.Effect<unknown, StoreError> = Effect.void, replace = true) =>
      script(
        Effect.flatMap(Effect.all([parts, verify(folder)]), ([all, verified]) =>
          restore(all, verified, { replace, onBegin: Effect.orDie(Effect.asVoid(onBegin)) })
        )
      )
  }
})

type Tools = Effect.Success<typeof setUp>

const test = (name: string, body: (tools: Tools) => Generator<Effect.Effect<any, any, FileSystem.FileSystem>, void>) =>
  it(name, () =>
    Effect.flatMap(setUp, Effect.fnUntraced(body)).pipe(
      Effect.scoped,
      Effect.provide(Layer.merge(NodeFileSystem.layer, Logger.layer([]))),
      Effect.runPromise
    )
  )

test("a backup writes one file per tenant, whatever its name, into a folder with mode 0700", function* ({
  folder,
  load,
  notes,
  save,
  write
}) {
  const names = ["../a", "___a", "x".repeat(255)]
  for (const name of names) yield* write(name, name)
  yield* Effect.all([save, load()])
  expect(yield* notes).toEqual(names)
  expect(readdirSync(`${folder}/1-Tenants`)).toHaveLength(3)
  if (process.platform !== "win32") expect(statSync(folder).mode & 0o777).toBe(0o700)
})

test("a backup records the tenants that are being created or removed meanwhile", function* (tools) {
  const { load, save, script, states, stores, tenants, write } = tools
  yield* write("removed", "monday")
  stores.before("open", "unfinished", down)
  yield* Effect.flip(script(tenants.create("unfinished")))
  stores.before("open", "removed", script(tenants.remove("removed")))
  yield* save
  stores.servers.clear()
  yield* load()
  expect(yield* states).toEqual(["removed removed", "unfinished creating"])
  // A later restore does not undo the end of that `create`.
  yield* Effect.all([write("unfinished", "tuesday"), load()])
  expect(yield* states).toEqual(["removed removed", "unfinished ready"])
})

test("a backup that lacks a tenant fails, and can't be restored", function* ({ load, save, stores, write }) {
  yield* write("a", "monday")
  stores.before("open", "a", down)
  expect((yield* Effect.flip(save)).message).toContain("not complete")
  expect((yield* Effect.flip(load())).message).toContain("no readable application.json")
})

test("a backup of a later format is refused as such, whatever else its manifest has", function* ({
  folder,
  load,
  save
}) {
  yield* save
  writeFileSync(`${folder}/application.json`, JSON.stringify({ format: 2, stores: {} }))
  expect((yield* Effect.flip(load())).message).toMatch(
    /has format 2, and this version of Weft .* A newer Weft wrote it/
  )
  writeFileSync(`${folder}/application.json`, JSON.stringify({ format: 1, stores: {} }))
  expect((yield* Effect.flip(load())).message).toContain("no readable application.json")
})

test("verify rejects the copy of the directory from another backup", function* ({ folder, save, saveTo, write }) {
  yield* Effect.all([write("a", "monday"), save, write("b", "tuesday"), saveTo(`${folder}2`)])
  copyFileSync(`${folder}2/0-shared.backup`, `${folder}/0-shared.backup`)
  expect(stableText((yield* Effect.flip(verify(folder))).message)).toMatchSnapshot()
})

test("a restore fails before it begins if a store is not empty, is down, or is a partition", function* ({
  load,
  save,
  stores,
  write
}) {
  yield* Effect.all([write("a", "monday"), write("b", "monday"), save])
  const refusal = (replace: boolean) =>
    Effect.map(Effect.flip(load(Effect.die("The restore has begun"), replace)), ({ message }) => message)
  for (const name of ["shared", "a"]) stores.servers.delete(name)
  expect(yield* refusal(false)).toMatch(/"b": .* not empty/)
  stores.before("open", "b", down)
  expect(yield* refusal(true)).toMatch(/"b": down/)
  yield* stores.directly("a")(Operation.make(Store, "mark", (tx) => tx.set(partitionMarker, jsonValue({ index: 0 }))))
  expect(yield* refusal(true)).toContain("is a partition")
})

test("a restore revives no tenant that is removed before or during it", function* (tools) {
  const { load, save, script, states, stores, tenants, write } = tools
  const remove = (name: string) => Effect.map(script(tenants.remove(name)), () => stores.servers.delete(name))
  for (const name of ["before", "during", "stays"]) yield* write(name, "monday")
  yield* Effect.all([save, remove("before")])
  const { parts } = yield* load(remove("during"))
  expect(yield* states).toEqual(["before removed", "during removed", "stays ready"])
  expect(parts[1]!.files.map(({ tenant }) => tenant)).not.toContain("before")
  expect(yield* keysIn(stores.backend("before"))).toEqual([])
  const wakeUps = yield* script(Effect.forEach(["before", "during", "stays"], directory.wakeUps.jobs.get))
  expect(wakeUps.map(Option.isSome)).toEqual([false, false, true])
})

test("a restore preserves the job that completes an unfinished removal of a tenant", function* (tools) {
  const { load, save, script, stores, tenants, write } = tools
  yield* Effect.all([write("a", "monday"), save])
  stores.before("commit", "a", down)
  yield* Effect.all([Effect.flip(script(tenants.remove("a"))), load()])
  expect(Option.isSome(yield* script(directory.removals.get("a")))).toBe(true)
})

test("a restore stops if it can't read the directory", function* ({ load, notes, save, stores, write }) {
  yield* Effect.all([write("a", "monday"), save, write("newer", "tuesday")])
  const error = yield* Effect.flip(load(Effect.sync(() => stores.before("read", "shared", down))))
  expect(error.message).toContain("The restore is not complete")
  yield* load()
  expect(yield* notes).toEqual(["monday", "tuesday"])
})

test("a restore that fails in a tenant's store can be run again", function* (tools) {
  const { load, notes, save, stores, write } = tools
  yield* Effect.all([write("a", "monday"), save])
  stores.servers.clear()
  yield* Effect.flip(load(Effect.sync(() => stores.before("commit", "a", down))))
  yield* stores.directly("a")(Operation.make(Store, "kill", (tx) => tx.set(restoreMarker, fromCounter(1))))
  yield* load()
  expect(yield* notes).toEqual(["monday"])
})

test("a restore after a killed import keeps the newer tenants, however many", function* (tools) {
  const { load, save, script, states, tenants, write } = tools
  yield* Effect.all([write("a", "monday"), save])
  yield* script(Effect.forEach(Arr.range(1, 250), (index) => tenants.create(`newer${index}`)))
  yield* script(Operation.make(Shared, "kill", (tx) => tx.set(restoreMarker, importingValue)))
  yield* load()
  expect(yield* states).toHaveLength(251)
  expect(yield* script(directory.entries.size)).toBe(251)
})

test("a restore replaces a directory that a killed restore of its store has half deleted", function* (tools) {
  const { load, notes, save, script, write } = tools
  yield* Effect.all([write("a", "monday"), save])
  const kill = Operation.make(Shared, "kill", (tx) => {
    tx.set(restoreMarker, fromCounter(1))
    tx.deleteRange(directorySchemas.start, directorySchemas.end)
  })
  yield* Effect.all([script(kill), load()])
  expect(yield* notes).toEqual(["monday"])
})

test("a restore replaces a tenant of the same name, and the data in the shared store", function* (tools) {
  const { load, notes, save, script, stores, write } = tools
  yield* Effect.all([write("a", "production"), script(plan.set("production")), save])
  stores.servers.clear()
  yield* Effect.all([write("a", "staging"), script(plan.set("staging")), load()])
  expect([yield* notes, yield* script(plan.get)]).toEqual([["production"], "production"])
})

test("a restore refuses to run inside a transaction", function* ({ load, save, stores }) {
  yield* save
  const exit = yield* Effect.exit(stores.directly("other")(Tx.transact(load())))
  expect(String(exit)).toContain("A restore can't run inside a transaction")
})
