/**
 * Tests that a replaced store is detected, as the table in docs/internals/GUARANTEES-STORES.md says. Each process and
 * client gets a sign (an error or a warning), unless the replacement has every commit that it has seen.
 */
import { it } from "@effect/vitest"
import { ConfigProvider, Context, Effect, Fiber, Layer, Logger, type Scope, Stream } from "effect"
import { SocketServer } from "effect/socket/SocketServer"
import { expect } from "vitest"
import { DCounter, Store } from "@weft/domain"
import * as Backup from "@weft/domain/Backup"
import type { StoreError } from "@weft/domain/StoreError"
import { Client, Collections } from "@weft/server"
import * as RemoteStore from "@weft/server/RemoteStore"
import * as StoreServer from "@weft/server/StoreServer"
import { awaitWorkers } from "../../packages/server/src/admin/lostWorkers.ts"
import { statusOf } from "../../packages/server/src/admin/status.ts"
import { administrator } from "../../packages/server/src/admin/Viewer.ts"
import { proxy } from "../../packages/server/test/support/connection.ts"
import type { Opener, Replacement, Site } from "./sites.ts"

type Event = "another store" | "an older copy" | "a clone" | "an older backup" | "an emptied store" | "a whole backup"

/** `OtherStore` and `Closed` are errors. After `gone back` and `emptied` the process continues, with one warning. */
type Sign = "OtherStore" | "Closed" | "gone back" | "emptied" | "nothing"

/**
 * The expected signs: for a process and the clients of a server that keeps running, and for both kinds of client after
 * they switch to the next server.
 */
type Row = readonly [event: Event, running: Sign | undefined, nextRaw: Sign, nextTyped: Sign]

const onServers: ReadonlyArray<Row> = [
  ["another store", "OtherStore", "OtherStore", "OtherStore"],
  ["an older copy", "gone back", "gone back", "gone back"],
  ["a clone", "gone back", "gone back", "gone back"],
  ["an older backup", "gone back", "gone back", "gone back"],
  ["an emptied store", "emptied", "OtherStore", "OtherStore"],
  ["a whole backup", "nothing", "nothing", "nothing"]
]

/** These stores can't be replaced while a process has them open. Their copies begin no new epoch. */
const inProcesses = (running?: Sign): ReadonlyArray<Row> => [
  ["another store", running, "OtherStore", "OtherStore"],
  ["a clone", running, "OtherStore", "gone back"],
  ["an older backup", running, "gone back", "gone back"],
  ["an emptied store", running, "OtherStore", "OtherStore"],
  ["a whole backup", running, "nothing", "nothing"]
]

const table = {
  memory: inProcesses().filter(([event]) => event !== "a clone"),
  file: inProcesses("Closed"),
  raft: inProcesses(),
  postgres: onServers,
  redis: onServers,
  ceph: [
    ["another store", "OtherStore", "OtherStore", "OtherStore"],
    ["an older copy", "gone back", "gone back", "gone back"],
    ["an older backup", "gone back", "gone back", "gone back"],
    ["an emptied store", "emptied", "emptied", "emptied"]
  ]
} satisfies Record<string, ReadonlyArray<Row>>

export const invoices = DCounter.make("invoices", { partitionBy: "local" })
const remote = Collections.remote({ invoices }).invoices

/** Builds a Layer as a process of its own, and collects its warnings about lost commits. */
export const start = Effect.fnUntraced(function* <A>(layer: Layer.Layer<A, unknown>) {
  const warnings: Array<string> = []
  const logger = Logger.make(({ message }) => warnings.push(...lossesIn(String(message))))
  const context = yield* Layer.build(Layer.fresh(Layer.provideMerge(layer, Logger.layer([logger]))))
  return { context, warnings, run: Effect.provideContext(context) }
})

const lossesIn = (text: string) => /^The store \w+ (gone back|emptied)/.exec(text)?.slice(1) ?? []

export const processOn = (open: Opener) => start(Store.layer(open, { reportInterval: 0 }))

export const problems = Effect.map(statusOf(administrator, [], [], awaitWorkers), (status) =>
  status.problems.flatMap(({ message }) => lossesIn(message))
)

const serve = (open: Opener) =>
  Effect.map(
    start(Layer.provide(StoreServer.layerWith({ invoices }, { port: 0, rawStore: true }), Store.layer(open))),
    ({ context }) => (Context.get(context, SocketServer).address as { readonly port: number }).port
  )

interface Actor {
  readonly warnings: ReadonlyArray<string>
  readonly read: Effect.Effect<number, StoreError>
  readonly write: Effect.Effect<unknown, StoreError>
  /** Further calls that must fail if these do. */
  readonly others: ReadonlyArray<Effect.Effect<unknown, unknown>>
}

const withStore = Effect.fnUntraced(function* (open: Opener) {
  const { run, warnings } = yield* processOn(open)
  const stream = yield* Effect.forkScoped(run(Stream.runDrain(Store.changes())))
  const others = [Fiber.join(stream), run(Store.outcome({ client: "a client", sequence: 1 }))]
  return { warnings, others, read: run(invoices.get), write: run(invoices.add(1)) } satisfies Actor
})

const typed = (layer: ReturnType<typeof Client.layer>) =>
  Effect.map(start(layer), ({ run, warnings }): Actor => ({
    warnings,
    read: run(remote.get),
    write: run(remote.add(1)),
    others: [run(Stream.runDrain(remote.changes()))]
  }))

const clientsOf = (port: number) =>
  Effect.all({
    raw: withStore(RemoteStore.layer({ url: `weft://127.0.0.1:${port}` })),
    typed: typed(Client.layer({ invoices }, `weft://127.0.0.1:${port}`)),
    page: typed(Client.layer({ invoices }, `ws://127.0.0.1:${port}`))
  })

const expectSign = Effect.fnUntraced(function* (name: string, { others, read, warnings, write }: Actor, sign: Sign) {
  if (sign === "Closed") return expect((yield* Effect.flip(write)).reason._tag, name).toBe(sign)
  if (sign === "OtherStore") {
    for (const call of [read, write, ...others])
      expect(yield* Effect.result<unknown, unknown, never>(call), name).toMatchObject({
        failure: { reason: { code: sign } }
      })
    return
  }
  const before = yield* read
  yield* write
  expect(yield* read, name).toBe(before + 1)
  // A typed client asks beside its calls.
  yield* Effect.repeat(read, { until: () => sign === "nothing" || warnings.length > 0, times: 1000 })
  expect(warnings, name).toEqual(sign === "nothing" ? [] : [sign])
})

/** Prepares the store's replacement. `write` lets everyone commit. */
const replacementFor = Effect.fnUntraced(function* (
  event: Event,
  site: Site,
  write: Effect.Effect<unknown, StoreError>
) {
  if (event === "an emptied store" && site.empty !== undefined) return { open: site.open, takeOver: site.empty }
  const next: Replacement = yield* event === "an older copy" || event === "a clone" ? site.copy! : site.fresh
  const there = event === "an older copy" ? undefined : yield* processOn(next.open)
  // It is past the versions of the original.
  if (event === "another store") yield* there!.run(Effect.replicateEffect(invoices.add(1), 40))
  if (event === "an older backup" || event === "a whole backup") {
    const backup = yield* (yield* processOn(site.open)).run(Stream.runCollect(Backup.stream()))
    yield* there!.run(Backup.restore(Stream.fromIterable(backup)))
  }
  // Each warning is a commit in the copy, and these commits must not make up for the lost commits.
  if (event !== "a whole backup") yield* Effect.replicateEffect(write, 3)
  if (event === "an older copy") yield* site.stop ?? Effect.void
  return next
})

export const identityLaw = (kind: keyof typeof table, makeSite: Effect.Effect<Site, unknown, Scope.Scope>): void =>
  it.live.each<Row>(table[kind])(`${kind}: %s`, ([event, running, nextRaw, nextTyped]) =>
    Effect.gen(function* () {
      const site = yield* makeSite
      let port = yield* serve(site.open)
      const address = yield* proxy(() => port)
      const staying = { process: yield* withStore(site.open), ...(yield* clientsOf(port)) }
      const leaving = yield* clientsOf(address.port)
      const write = Effect.forEach([staying, leaving].flatMap(Object.values<Actor>), (actor) => actor.write)
      yield* write
      const next = yield* replacementFor(event, site, write)
      // Nothing listens on that port. So the clients that fail over learn nothing more from the first server.
      port = 1
      address.cut()
      yield* next.takeOver

      if (running === "Closed") yield* expectSign("process", staying.process, running)
      else if (running !== undefined)
        for (const [name, actor] of Object.entries(staying)) yield* expectSign(name, actor, running)

      const open = running === undefined || running === "Closed" ? next.open : site.open
      port = yield* serve(open)
      for (const [name, actor] of Object.entries(leaving))
        yield* expectSign(`${name}, at the next server`, actor, name === "raw" ? nextRaw : nextTyped)

      const { run } = yield* processOn(open)
      const loss = [running, nextTyped].find((sign) => sign === "gone back" || sign === "emptied")
      expect(yield* run(problems)).toEqual(loss === undefined ? [] : [loss])
      if (event === "another store") expect(yield* run(invoices.get)).toBe(40)
    }).pipe(Effect.provide(withoutReports))
  )

/** A report is a commit, which a whole backup would lack. */
const withoutReports = ConfigProvider.layer(ConfigProvider.fromUnknown({ WEFT_REPORT_INTERVAL: 0 }))
