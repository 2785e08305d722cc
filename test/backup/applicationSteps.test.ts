/** Kills the restore of an application at each of its steps, and counts the tenants that a backup holds open. */
import * as NodeFileSystem from "@effect/platform-node/NodeFileSystem"
import { Deferred, Effect, FileSystem, Layer, Logger, Stream } from "effect"
import { expect, it } from "vitest"
import { backUp } from "../../packages/domain/src/application/backUp.ts"
import { verify } from "../../packages/domain/src/application/manifest.ts"
import type { Part } from "../../packages/domain/src/application/Part.ts"
import { restore } from "../../packages/domain/src/application/restore.ts"
import { Backend } from "../../packages/domain/src/backend/Backend.ts"
import { denied } from "../../packages/domain/src/backend/errors.ts"
import { encode } from "../../packages/domain/src/core/keys/KeyCodec.ts"
import { restoreMarker } from "../../packages/domain/src/core/SystemKeys.ts"
import { fromCounter, toCounter } from "../../packages/domain/src/core/values/Value.ts"
import { Partitions, Store, type StoreError } from "../../packages/domain/src/index.ts"
import * as Operation from "../../packages/domain/src/stm/operations/Operation.ts"
import { Directory } from "../../packages/domain/src/tenants/Directory.ts"
import { TenantStores } from "../../packages/domain/src/tenants/TenantStores.ts"
import { TappedStores } from "../../packages/domain/test/tenants/TappedStores.ts"

class Shared extends Store.named<Shared>()("shared") {}
class Other extends Store.named<Other>()("other") {}

const dayKey = encode(["day"])
const [monday, tuesday] = [1, 2]

type BackendOf = (name: string) => Layer.Layer<Backend, StoreError>

/** One process of an application with a default store, two partitions, and two directories of tenants. */
const processOn = (backend: BackendOf) => {
  class Bank extends Partitions.Service<Bank>()("Bank", { count: 2, backend: (index) => backend(`bank${index}`) }) {}
  const orgs = new TenantStores(new Directory("Orgs", Shared), { backend })
  const teams = new TenantStores(new Directory("Teams", Other), { backend })
  const parts = Effect.map(Effect.all([Store, Shared, Other]), ([main, shared, other]): ReadonlyArray<Part<any>> => [
    { kind: "store", name: "default", store: main },
    { kind: "store", name: "shared", store: shared },
    { kind: "store", name: "other", store: other },
    { kind: "partitions", name: "Bank", all: Bank["~wholeSet"] },
    { kind: "tenants", name: "Orgs", all: orgs },
    { kind: "tenants", name: "Teams", all: teams }
  ])
  const options = { reportInterval: 0 }
  const inStores = Effect.provide([
    Store.layer(backend("main"), options),
    Shared.layer(backend("shared"), options),
    Other.layer(backend("other"), options)
  ])
  return {
    create: (names: ReadonlyArray<string>) =>
      inStores(Effect.all([Effect.forEach(names, (name) => orgs.create(name)), teams.create("team")])).pipe(
        Effect.provide(Bank.layer)
      ),
    names: inStores(Stream.runCollect(Stream.concat(orgs.directory.names, teams.directory.names))),
    backUp: (folder: string) => inStores(Effect.flatMap(parts, (all) => backUp(all, folder))),
    restore: (folder: string) =>
      Effect.flatMap(Effect.all([parts, verify(folder)]), ([all, verified]) =>
        restore(all, verified, { replace: true, onBegin: Effect.void })
      ).pipe(inStores)
  }
}

const test = (name: string, body: (folder: string) => Generator<Effect.Effect<any, any, any>, void>) =>
  it(name, { timeout: 120_000 }, () =>
    Effect.flatMap(
      FileSystem.FileSystem.use((fs) => fs.makeTempDirectoryScoped()),
      Effect.fnUntraced(body) as (folder: string) => Effect.Effect<void, unknown>
    ).pipe(Effect.scoped, Effect.provide(Layer.merge(NodeFileSystem.layer, Logger.layer([]))), Effect.runPromise)
  )

test("a restore that is killed at any step has opened no store too early, and succeeds when run again", function* (folder) {
  const stores = new TappedStores()
  const usual = processOn(stores.backend)
  yield* usual.create(["acme"])
  const names = [...stores.servers.keys()]
  const setDay = (day: number) =>
    Effect.forEach(names, (name) =>
      stores.directly(name)(Operation.make(Store, "day", (tx) => tx.set(dayKey, fromCounter(day))))
    )
  const states = Effect.forEach(names, (name) =>
    Effect.map(stores.server(name).read({ keys: [restoreMarker, dayKey], ranges: [] }), ({ cells: [marker, day] }) => ({
      name,
      isOpen: marker === undefined,
      day: day && toCounter(day.value)
    }))
  )
  yield* Effect.all([setDay(monday), usual.backUp(folder), usual.create(["newer"])])

  /** A step is a commit that closes, clears, fills or opens a store. Returns whether the restore had that many. */
  const killAfter = Effect.fnUntraced(function* (steps: number) {
    const killed = Deferred.makeUnsafe<true>()
    const seen = new Set([JSON.stringify(yield* states)])
    const count = Effect.flatMap(states, (now) =>
      seen.add(JSON.stringify(now)).size > steps ? Deferred.succeed(killed, true) : Effect.void
    )
    const backend: BackendOf = (name) =>
      Layer.succeed(Backend, {
        ...stores.server(name),
        sync: undefined,
        // A process that is killed can't undo anything.
        commit: (requests) =>
          Effect.suspend(() =>
            Deferred.isDoneUnsafe(killed) ? denied("killed") : Effect.tap(stores.server(name).commit(requests), count)
          )
      })
    yield* Effect.raceFirst(Deferred.await(killed), Effect.ignore(processOn(backend).restore(folder)))
    return Deferred.isDoneUnsafe(killed)
  })

  let steps = 1
  for (; yield* Effect.andThen(setDay(tuesday), killAfter(steps)); steps++) {
    const left = yield* states
    const reopened = left.filter(({ day, isOpen }) => isOpen && day !== tuesday).map(({ name }) => name)
    if (reopened.length > 0) expect(left.filter(({ day }) => day !== monday)).toEqual([])
    if (reopened.includes("acme") || reopened.includes("team"))
      expect(reopened).toEqual(expect.arrayContaining(["main", "shared", "other", "bank0", "bank1"]))
    yield* usual.restore(folder)
    expect(yield* states).toEqual(names.map((name) => ({ name, isOpen: true, day: monday })))
    expect(yield* usual.names).toEqual(["acme", "newer", "team"])
  }
  // Steps of concurrent stores may fall together, but each store has its own commit to close and to open.
  expect(steps).toBeGreaterThan(2 * names.length)
})

test("a restore does not open a tenant that another restore has taken over", function* (folder) {
  const stores = new TappedStores()
  const usual = processOn(stores.backend)
  yield* Effect.all([usual.create(["acme"]), usual.backUp(folder)])
  const takeOver = Operation.make(Store, "take", (tx) => tx.set(restoreMarker, fromCounter(1)))
  stores.before("raiseEpoch", "acme", stores.directly("acme")(takeOver))
  expect((yield* Effect.flip(usual.restore(folder))).message).toMatch(/"acme": Another restore/)
})

test("a backup of 1,000 tenants holds at most 8 of them open", function* (folder) {
  const stores = new TappedStores()
  yield* processOn(stores.backend).create(Array.from({ length: 999 }, (_, index) => `tenant${index}`))
  let [open, most] = [0, 0]
  const counted = Effect.acquireRelease(
    Effect.sync(() => (most = Math.max(most, ++open))),
    () => Effect.sync(() => open--)
  )
  const backend: BackendOf = (name) =>
    name.startsWith("te") ? Layer.merge(stores.backend(name), Layer.effectDiscard(counted)) : stores.backend(name)
  const { parts } = yield* processOn(backend).backUp(folder)
  expect(parts.flatMap(({ files }) => files).filter(({ tenant }) => tenant !== undefined)).toHaveLength(1000)
  expect([most, open]).toEqual([8, 0])
})
