/**
 * Backs up two stores while processes add jobs to one, and these jobs write to the other. Each restore must be a state
 * that the application has had.
 */
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { Effect, Layer, Option, Random, Schema } from "effect"
import { expect, it } from "vitest"
import { Backends } from "@weft/backends"
import { DJobs, DMap, Store, Tenants } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { priorityPrefix } from "@weft/domain/core/commits/Footprint"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { DirectWriter } from "../../packages/domain/src/backend/DirectWriter.ts"
import { until } from "../../packages/domain/test/support/until.ts"
import { runWeft } from "../../packages/server/test/support/runWeft.ts"
import { run } from "../../packages/server/test/support/served.ts"
import { directory } from "../../packages/server/test/support/serveProcess.ts"

class Queues extends Store.named<Queues>()("queues") {}
const credits = DJobs.make("credits", { value: Schema.Int, store: Queues })
const ledger = DMap.make("ledger", { key: Schema.Int, value: Schema.Literals(["placed", "credited"]) })

const seed = Number(process.env["WEFT_SEED"] ?? 1)

type UrlOf = (name: string) => string

const storesAt = (urlOf: UrlOf): [Layer.Layer<Queues, unknown>, Layer.Layer<Store, unknown>] => [
  Queues.layer(Backends.layer(urlOf("queues"))),
  Store.layer(Backends.layer(urlOf("main")))
]

const setUp = Effect.map(directory, (folder) => {
  let modules = 0
  /** A module in a temporary folder can't import Weft, so it gets its exports from here. */
  const weft = (exports: object, ...args: ReadonlyArray<string>) => {
    const file = join(folder, `${modules++}.mjs`)
    Object.assign(globalThis, { [file]: exports })
    writeFileSync(file, `export const { stores, Orgs } = globalThis[${JSON.stringify(file)}]`)
    return Effect.promise(() => runWeft({})(...args, "--module", file))
  }
  return { folder, inFolder: (name: string) => `file:${join(folder, name)}`, weft }
})

/** Runs two processes. Each adds the job of an order, places that order, and credits one. */
const startLoad = Effect.fnUntraced(function* (urlOf: UrlOf) {
  const state = { orders: 0 }
  const place = Effect.suspend(() => {
    const order = ++state.orders
    const unlessCredited = ledger.modifyAt(order, (now) => Option.orElseSome(now, () => "placed" as const))
    return Effect.andThen(credits.add(order), unlessCredited)
  })
  const pause = Effect.flatMap(Random.nextIntBetween(0, 2), Effect.sleep)
  const step = Effect.all([place, credits.process((order) => ledger.set(order, "credited")), pause])
  const life = Effect.andThen(Effect.replicateEffect(place, 3), Effect.forever(step))
  for (const i of [0, 1])
    yield* Effect.forkScoped(Random.withSeed(Effect.provide(life, storesAt(urlOf), { local: true }), seed + i))
  const progress = Effect.suspend(() => {
    const wanted = state.orders + 3
    return until(Effect.sync(() => state.orders > wanted))
  })
  return yield* Effect.as(progress, progress)
})

/** Says what no moment of the application can have had. */
const impossible = Effect.gen(function* () {
  const lists = yield* Effect.forEach(["waiting", "active", "delayed"] as const, (it) =>
    credits.list(it, { limit: 1_000 })
  )
  const open = new Set(lists.flat().map(({ value }) => Option.getOrThrow(value)))
  const entries = new Map(yield* ledger.entries())
  expect(entries.size).toBeGreaterThan(0)
  const unplaced = [...open].filter((order) => !entries.has(order))
  // Each process may be about to add the job of one order, or to place it.
  const missing = Math.max(...entries.keys()) - entries.size
  return [
    ...[...entries].flatMap(([order, state]) => (state === "placed" && !open.has(order) ? `${order} has no job` : [])),
    ...(unplaced.length > 2 ? [`${unplaced} are not placed`] : []),
    ...(missing > 2 ? [`${missing} orders are missing`] : [])
  ]
})

/** A backend that lets the application make `progress` before each read of a range, until it holds the writers. */
const overtaken = (url: string, progress: Effect.Effect<unknown, unknown>) => {
  let isHolding = false
  const slow = Effect.map(Backend, (backend): Backend["Service"] => ({
    ...backend,
    read: (request) =>
      isHolding || request.ranges.length === 0
        ? backend.read(request)
        : Effect.flatMap(Effect.orDie(progress), () => backend.read(request)),
    commit: (requests) => {
      isHolding ||= requests.some(({ writes }) => writes.some((it) => "key" in it && it.key.startsWith(priorityPrefix)))
      return backend.commit(requests)
    }
  }))
  return Layer.provide(Layer.effect(Backend, slow), Backends.layer(url))
}

const restoresAreCuts = (urlOf: (folder: string, name: string) => string) =>
  run(
    Effect.gen(function* () {
      const { folder, inFolder, weft } = yield* setUp
      const live: UrlOf = (name) => urlOf(folder, name)
      const backups = [0, 1].map((i) => join(folder, `backup${i}`))
      yield* Effect.gen(function* () {
        const progress = yield* startLoad(live)
        for (const [i, backup] of backups.entries()) {
          const [queues, main] = ["queues", "main"].map((name, index) =>
            index === i ? overtaken(live(name), progress) : Backends.layer(live(name))
          )
          const stores = [Queues.layer(queues!), Store.layer(main!)]
          expect(yield* weft({ stores }, "backup", backup, "--max-pause", "1m")).toMatchObject({ exitCode: 0 })
        }
      }).pipe(Effect.scoped)
      for (const [i, backup] of backups.entries()) {
        const stores = storesAt((name) => inFolder(`${name}${i}.weft`))
        expect(yield* weft({ stores }, "restore", backup)).toMatchObject({ exitCode: 0 })
        expect(yield* Effect.provide(impossible, stores)).toEqual([])
      }
    })
  )

const timeout = 120_000

it("each backup of two busy files is one cut", { timeout }, () =>
  restoresAreCuts((folder, name) => `file:${join(folder, name)}`)
)

it("tenants are copied afterwards, with a note", { timeout }, () =>
  run(
    Effect.gen(function* () {
      const { folder, inFolder, weft } = yield* setUp
      const backend = (name: string) => Backends.layer(inFolder(name))
      class Orgs extends Tenants.Service<Orgs>()("Orgs", { directory: Queues, backend }) {}
      yield* Effect.provide(Orgs.create("acme"), storesAt(inFolder))
      const { errors, exitCode } = yield* weft({ stores: storesAt(inFolder), Orgs }, "backup", join(folder, "backup"))
      expect([exitCode, errors]).toEqual([
        0,
        expect.stringContaining(`Copied after the other stores: the tenants "Orgs"`)
      ])
    })
  )
)

onPostgres("PostgreSQL", ({ url }) => {
  it("each backup of two busy stores is one cut", { timeout }, () =>
    restoresAreCuts((_, name) => `${url()}?namespace=${name}`)
  )
})

it("a backup that is no cut is complete, and fails unless that is allowed", { timeout }, () =>
  run(
    Effect.gen(function* () {
      const { folder, inFolder, weft } = yield* setUp
      yield* Effect.provide(Effect.all([credits.add(1), ledger.set(1, "placed")]), storesAt(inFolder))
      /** A writer that can't be held commits before each read of the backup. */
      const busy = (name: string) =>
        Layer.effect(
          Backend,
          Effect.gen(function* () {
            const backend = yield* Backend
            const writer = yield* DirectWriter.make(backend)
            const writes = [{ _tag: "Add", key: encode(["noise"]), delta: 1 }] as const
            const noise = Effect.flatMap(backend.read({ keys: [], ranges: [] }), ({ version }) =>
              writer.commit({ base: version, reads: [], writes })
            )
            return { ...backend, read: (request) => Effect.andThen(noise, backend.read(request)) }
          })
        ).pipe(Layer.provide(Backends.layer(inFolder(name))))
      const stores = [Queues.layer(busy("queues")), Store.layer(busy("main"))]
      for (const [exitCode, flags] of [
        [0, ["--allow-inconsistent"]],
        [1, []],
        [1, ["--partial"]]
      ] as const) {
        const backup = join(folder, `backup${flags}`)
        expect(yield* weft({ stores }, "backup", backup, "--max-pause", "20ms", ...flags)).toMatchObject({
          exitCode,
          errors: expect.stringMatching(/was written, but .* within 20 ms/)
        })
        expect(yield* weft({ stores }, "restore", backup, "--check")).toMatchObject({ exitCode: 0 })
      }
    })
  )
)
