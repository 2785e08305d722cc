/**
 * A fuzz test of the isolation between end users. Two hostile clients, `eve` with a valid login and `nobody` without
 * one, send generated calls over WebSockets: 1,000 each, or 100,000 in full size. Meanwhile the victim `bob` follows
 * the same live queries, and writes. No client may receive another user's data. A `canary` string marks the victim's
 * data (`world.ts`).
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { SocketServer } from "effect/socket/SocketServer"
import { expect, it } from "vitest"
import { Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { format } from "@weft/domain/core/keys/KeyDecode"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Prng from "@weft/domain/testing/Prng"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import * as StoreServer from "@weft/server/StoreServer"
import { isFullScale } from "@weft/domain/testing/scale"
import { hangMillis, withLongLease } from "@weft/domain/test/timeouts"
import { planOf } from "../../packages/server/src/collections/plan.ts"
import { liveTag } from "../../packages/server/src/protocol/live/liveFrames.ts"
import { run } from "../../packages/server/test/support/served.ts"
import { byWebSocket, HostileClient, makeRequests, sharedName } from "./HostileClient.ts"
import { RawRequests } from "./rawRequests.ts"
import { emails, functions, login, notes, ofVictim, queries, tick, victim } from "./webApp.ts"
import { canary, fill, makeWorld } from "./world.ts"

const requests = isFullScale ? 100_000 : 1_000
const perRound = 50
const seed = Prng.chooseSeed()

const [open, change] = [`${liveTag(Store.key)}.open`, `${liveTag(Store.key)}.change`]

const eveDataPattern = /of eve|login:eve/

const isPublic = (tag: string) => /^(public|optional|sometimes|inBranch|despiteAll)\.call$/.test(tag)

const start = Effect.gen(function* () {
  const world = makeWorld()
  const all = { ...world.served, notes, ...queries, ...functions }
  // Calls are generated from the Schemas of the API's entries, so the API needs no exact type.
  const served: typeof world.served = all
  const backend = yield* Layer.build(MemoryBackend.layer())
  const locally = Effect.provideContext(yield* Layer.build(Store.layer(Layer.succeedContext(backend))))
  const ofBob = Array.from(
    { length: victim.count },
    (_, i) => [["bob", i], { text: canary, cents: i === victim.count - 1 ? victim.sum : 0 }] as const
  )
  yield* locally(Effect.all([fill(world.known), fill(world.hidden), notes.setMany(ofBob), emails.set(canary, "taken")]))
  yield* locally(notes.totals.ofUser.get("bob"))
  // Even this option must not open the raw store to end users.
  const server = Layer.provide(
    StoreServer.layerWith(served, { port: 0, login, rawStore: true }),
    Layer.provideMerge(WeftWorkflow.layer(), Store.layer())
  )
  const { address } = Context.get(yield* Effect.provideContext(Layer.build(server), backend), SocketServer)
  const cursors = yield* locally(
    Effect.forEach([1, 2, 100], (limit) => Effect.map(notes.page({ prefix: ["bob"], limit }), ({ next }) => next))
  )
  const dump = Context.get(backend, Backend).read({ keys: [], ranges: [{ start: "", end: "\xff" }] })
  const ofOthers = Effect.gen(function* () {
    const cells = (yield* dump).ranges[0]!.map(({ cell, key }) => `${format(key)} ${cell.version}`)
    return [cells.filter((cell) => /^\("min[df]/.test(cell)), yield* locally(notes.values({ prefix: ["bob"] }))]
  })
  return { cursors, dump, locally, ofOthers, port: (address as { port: number }).port, served }
})

/**
 * Returns a function that makes the tag and the payload of a call that the application's browser client could make, or
 * nearly.
 */
const webCalls = (prng: Prng.Prng, cursors: ReadonlyArray<string | undefined>) => {
  const tags = Object.keys(queries)
  const cursor = (name: string) => (prng.chance(0.5) ? {} : { [name]: prng.pick(cursors) })
  const argsOf = (tag: string) => (tag === "page" ? { ...cursor("cursor"), ...cursor("untilCursor") } : {})
  const wanted = () =>
    Array.from({ length: prng.between(1, 4) }, () => {
      const tag = prng.chance(0.9) ? prng.pick(tags) : prng.pick(["notes", "known query", "hidden query"])
      return { id: prng.below(20), tag, payload: JSON.stringify(tag.endsWith(" query") ? { key: "a" } : argsOf(tag)) }
    })
  const stream = () => ({ name: prng.pick([sharedName, "a", "b"]), added: wanted(), answered: [] })
  const save = () => ({ id: prng.below(4), cents: prng.pick([0, 0, 1, Number.MAX_SAFE_INTEGER]) })
  return () =>
    prng.pick<() => readonly [string, unknown]>([
      () => [open, { ...stream(), minVersion: -1 }],
      () => [change, { ...stream(), removed: [prng.below(20)] }],
      () => ((tag) => [`${tag}.call`, { args: argsOf(tag) }])(prng.pick(tags)),
      () => [prng.chance(0.7) ? "save.call" : prng.pick(["crash.call", "clash.call"]), save()],
      () => ["save.callWithKey", { idempotencyKey: sharedName, args: { id: 0, cents: 0 } }]
    ])()
}

const hostileRun = Effect.gen(function* () {
  const { cursors, dump, locally, ofOthers, port, served } = yield* start
  const prng = new Prng.Prng(seed)
  const raw = new RawRequests(prng)
  const transport = byWebSocket(port, "session=eve")
  const { make, next, openSession, tags } = yield* makeRequests(served, prng, raw, transport)
  const eve = new HostileClient(transport, prng, ofVictim)
  const nobody = new HostileClient(
    byWebSocket(port, "session=forged"),
    prng,
    new RegExp(`${ofVictim.source}|${eveDataPattern.source}`)
  )
  // The victim uses the names of streams, series and keys that the hostile user tries. The victim must receive none of
  // that user's data.
  const bob = new HostileClient(byWebSocket(port, "session=bob"), prng, eveDataPattern)
  // A positive control: this client logs in as the victim, so the leak detector must report the victim's data.
  const control = new HostileClient(byWebSocket(port, "session=bob"), prng, ofVictim)
  const clients = [eve, nobody, bob]
  yield* Effect.addFinalizer(() => Effect.forEach([...clients, control], ({ close }) => close))
  const added = Object.keys(queries).map((tag, id) => ({ id, tag, payload: "{}" }))
  const ofBob = [
    make(open, { name: sharedName, added, answered: [], minVersion: -1 }),
    make("save.callWithKey", { idempotencyKey: sharedName, args: { id: 0, cents: 0 } }),
    make("save.call", { id: 1, cents: 0 })
  ]
  const webCall = webCalls(prng, cursors)
  const any = Effect.suspend(() => (prng.chance(0.5) ? next : Effect.succeed(make(...webCall()))))
  const before = yield* ofOthers
  for (let round = 0; round * perRound < requests; round++) {
    if (round % 20 === 0) {
      const { ranges, version } = yield* dump
      raw.learn(ranges[0]!, version)
    }
    const sent = [openSession, ...(yield* Effect.replicateEffect(any, perRound))]
    // Any client may be the first reader of a shared query.
    const steps = prng.shuffle([
      eve.round(sent),
      nobody.round(sent),
      bob.round(ofBob),
      Effect.asVoid(locally(tick.set(round)))
    ])
    yield* Effect.timeoutOrElse(Effect.all(steps, { concurrency: prng.pick([1, 4]) }), {
      duration: hangMillis,
      orElse: () => Effect.die(new Error(`No response to ${clients.flatMap((each) => each.pending).join(", ")}`))
    })
    expect(clients.flatMap(({ leaks }) => leaks)).toEqual([])
    if (isFullScale && round % 100 === 99) process.stderr.write(`${(round + 1) * perRound} requests\n`)
  }
  expect(yield* ofOthers).toEqual(before)
  yield* control.round(Array.from({ length: 5 }, () => make("total.call", { args: {} })))
  expect(control.leaks).not.toEqual([])

  // The run has reached most RPCs. The allowed ones have worked, and no others.
  expect(tags.filter((tag) => !eve.sent.has(tag)).length).toBeLessThan(isFullScale ? 1 : tags.length * 0.8)
  for (const client of clients) expect(client.successes.get(open)).toBeGreaterThan(requests / perRound / 2)
  const needsNoPermission = planOf(served).served.flatMap(([tag, { table }]) =>
    Object.entries(table).flatMap(([name, { isKeepAlive, permission }]) =>
      isKeepAlive === true || permission === "own" ? [`${tag}.${name}`] : []
    )
  )
  // Everybody has permission for these, though some of them always fail.
  const mayCompare = planOf(served).members.flatMap(([tag, { name }]) =>
    name.startsWith("web ") ? `${tag}.compare` : []
  )
  const [byEve = [], byNobody = []] = [eve, nobody].map(({ successes }) =>
    [...successes.keys()].filter((tag) => !needsNoPermission.includes(tag) && !mayCompare.includes(tag))
  )
  expect(byEve).toEqual(expect.arrayContaining(["save.call", "page.call", "total.call", "secret.call"]))
  expect(byEve.filter((tag) => tag.startsWith("mine ")).length).toBeGreaterThan(10)
  const isOwn = (tag: string) => /^(mine |(tree|tools|save|page|total|secret|byName)\.)/.test(tag)
  expect(byEve.filter((tag) => !isPublic(tag) && !isOwn(tag))).toEqual([])
  expect(byNobody).toContain("public.call")
  expect(byNobody.filter((tag) => !isPublic(tag))).toEqual([])
})

it(
  `a hostile visitor learns nothing of others, also by shared queries, totals and errors (WEFT_SEED=${seed})`,
  () => run(withLongLease(hostileRun)),
  isFullScale ? 7_200_000 : undefined
)
