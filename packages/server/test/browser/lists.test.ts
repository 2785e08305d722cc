/**
 * Tests `client.pages`: a live list in a browser keeps its loaded rows, and unchanged rows keep their object identity.
 * `collections/paging.test.ts` has the law for generated edits.
 */
import { assert, it } from "@effect/vitest"
import { Array, Context, Effect, Layer, Schema } from "effect"
import { AsyncResult, AtomRegistry } from "effect/reactivity"
import { DCounter, DMap } from "@weft/domain"
import { until } from "@weft/domain/test/until"
import * as Api from "../../src/Api.ts"
import * as Atoms from "../../src/Atoms.ts"
import * as Paging from "../../src/Paging.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import { world } from "../live/world.ts"

const Task = Schema.Struct({ id: Schema.Int })
const api = {
  all: Api.query("all", { payload: {}, success: Schema.Array(Task) }),
  list: Api.query("list", { payload: Paging.payload, success: Paging.page(Task) }),
  add: Api.fn("add", { payload: Task.fields, success: Schema.Void })
}
const tasks = DMap.indexed("tasks", {
  key: Schema.Int,
  value: Task,
  indexes: { id: { key: Schema.Int, of: ({ id }) => [id] } }
})
const [deploys, bans] = [DCounter.make("deploys"), DCounter.make("bans")]
const served = Api.implement(api, {
  all: ServerQuery.make("all", { ...api.all.options, run: () => tasks.values() }),
  list: ServerQuery.make("list", {
    ...api.list.options,
    authorize: () => Effect.map(bans.get, (count) => count === 0),
    // The first deploy invalidates all cursors. After the second, the query always fails with `InvalidInput`.
    run: Effect.fnUntraced(function* (span) {
      const release = yield* deploys.get
      const page = yield* (release === 0 ? tasks : tasks.by.id).page({ ...span, limit: release < 2 ? 2 : 0 })
      return { ...page, entries: page.entries.map(([, task]) => task) }
    })
  }),
  add: ServerFunction.make("add", { ...api.add.options, run: (task) => tasks.set(task.id, task) })
})

const store = (...ids: ReadonlyArray<number>) => tasks.setMany(ids.map((id) => [id, { id }]))

const start = Effect.fnUntraced(function* (ids: ReadonlyArray<number>, limits: { maxLiveBytes?: number } = {}) {
  const { local, ports } = yield* world(served, limits)
  yield* local(store(...ids))
  const registry = Context.get(yield* Layer.build(AtomRegistry.layer), AtomRegistry.AtomRegistry)
  const client = Atoms.make(api, `ws://127.0.0.1:${ports[0]}`)
  const list = client.pages("list", {})
  const rows = () => AsyncResult.getOrElse(registry.get(list), () => undefined)?.entries ?? []
  const text = () =>
    rows()
      .map(({ id }) => id)
      .join()
  const shows = (wanted: string) => until(() => text() === wanted && !registry.get(list).waiting)
  const seen: Array<string> = []
  registry.subscribe(list, () => void (text() !== (seen.at(-1) ?? "") && seen.push(text())), { immediate: true })
  yield* shows("1,2")
  return { client, list, local, registry, rows, seen, shows }
})

it.live("an inserted row displaces no loaded row, and unchanged rows keep their object identity", () =>
  Effect.gen(function* () {
    const { client, local, registry, rows, seen, shows } = yield* start([1, 2, 3])
    registry.mount(client.query("all", {}))
    const all = () => AsyncResult.getOrElse(registry.get(client.query("all", {})), () => [])
    yield* until(() => all().length === 3)
    const [row, task] = [rows()[0], all()[0]]
    yield* Effect.andThen(local(store(0)), shows("0,1,2"))
    assert.deepStrictEqual(seen, ["1,2", "0,1,2"])
    assert.strictEqual(rows()[1], row)
    assert.strictEqual(all()[1], task)
  })
)

it.live("an optimistic row at the end of a fully loaded list stays visible after its commit", () =>
  Effect.gen(function* () {
    const { client, local, registry, seen, shows } = yield* start([1, 2])
    const add = client.mutation("add", { optimistic: (task) => ({ list: (rows) => [...rows, task] }) })
    registry.mount(add)
    registry.set(add, { id: 3 })
    yield* until(() => registry.get(add)._tag === "Success")
    yield* Effect.all([shows("1,2,3"), local(store(4)), shows("1,2,3,4")])
    assert.deepStrictEqual(seen, ["1,2", "1,2,3", "1,2,3,4"])
  })
)

it.live("a list keeps its rows when a deploy invalidates its cursors, and shows a persistent error", () =>
  Effect.gen(function* () {
    const { list, local, registry, seen, shows } = yield* start([1, 2, 3, 5, 6])
    registry.set(list, undefined)
    yield* shows("1,2,3,5")
    let hasWaited = false
    registry.subscribe(list, ({ waiting }) => (hasWaited ||= waiting))
    yield* Effect.all([local(deploys.add(1)), until(() => hasWaited), shows("1,2,3,5")])
    yield* Effect.andThen(local(store(4)), shows("1,2,3,4,5"))
    assert.deepStrictEqual(seen, ["1,2", "1,2,3,5", "1,2,3,4,5"])
    yield* local(deploys.add(1))
    yield* until(() => registry.get(list)._tag === "Failure")
  })
)

it.live("a busy list keeps its loaded rows, unless it has maxExtraPages", () =>
  Effect.gen(function* () {
    const { client, local, registry, seen, shows } = yield* start([1, 2, 3])
    const bounded = client.pages("list", {}, { maxExtraPages: 1 })
    registry.mount(bounded)
    yield* AtomRegistry.getResult(registry, bounded)
    yield* local(store(...Array.range(-250, 0)))
    yield* shows(Array.range(-250, 2).join())
    assert.isTrue(seen.every((text) => text.endsWith("1,2")))
    const { entries, hasMore } = yield* AtomRegistry.getResult(registry, bounded, { suspendOnWaiting: true })
    assert.deepStrictEqual([entries[0], entries.length <= 16, hasMore], [{ id: -250 }, true, true])
    assert.throws(() => client.pages("list", {}, { maxExtraPages: -1 }), /maxExtraPages must be a whole number/)
  })
)

it.live("a list that outgrows maxLiveBytes fails, and keeps its rows", () =>
  Effect.gen(function* () {
    const { list, local, registry, seen } = yield* start([1, 2, 3], { maxLiveBytes: 20_000 })
    yield* local(store(...Array.range(-250, 0)))
    yield* until(() => registry.get(list)._tag === "Failure")
    assert.deepStrictEqual(seen, ["1,2"])
  })
)

it.live("a list has no rows while its reader is not authorized", () =>
  Effect.gen(function* () {
    const { local, seen, shows } = yield* start([1, 2, 3])
    yield* Effect.all([local(bans.add(1)), local(store(0)), shows("")])
    yield* Effect.andThen(local(bans.add(-1)), shows("0,1,2"))
    assert.deepStrictEqual(seen, ["1,2", "", "0,1,2"])
  })
)
