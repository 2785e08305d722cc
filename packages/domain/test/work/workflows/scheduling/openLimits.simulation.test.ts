/**
 * Callers start, signal, interrupt, resume and remove executions with open limits, while workers are killed, replies
 * are lost, and executions expire. No key may have more open executions than its limit, those of the key "fifo" must
 * begin in the order of their starts, all must end, and no place may be left.
 *
 * The default run has 6 seeds, `WEFT_SCALE=full` 2,000. `WEFT_SEED` and `WEFT_HISTORIES` choose a range of seeds.
 */
import { hash } from "node:crypto"
import { Clock, Effect, Layer, Logger, Option, Schema } from "effect"
import { WebCrypto } from "effect/crypto/WebCrypto"
import { Workflow } from "effect/workflow"
import { assert, it } from "vitest"
import { storeError } from "../../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../../src/backend/MemoryBackend.ts"
import * as StoreError from "../../../../src/backend/StoreError.ts"
import * as DList from "../../../../src/data/collections/DList.ts"
import * as DMap from "../../../../src/data/collections/map/DMap.ts"
import * as Tx from "../../../../src/stm/Tx.ts"
import * as inspect from "../../../../src/work/workflows/inspect.ts"
import * as WeftWorkflow from "../../../../src/work/workflows/WeftWorkflow.ts"
import { chooseSeed, Prng } from "../../../../testing/Prng.ts"
import { isFullScale } from "../../../../testing/scale.ts"
import { Sim } from "../../../../testing/Sim.ts"
import { openProcess, remote } from "../../../support/FarStore.ts"
import { Situations } from "../../../support/Situations.ts"
import { executions, signal, sleep, step, transactional } from "../../../support/workflows/support.ts"
import { inOrder, type WorkflowCode } from "../laws.ts"

const limits = { fifo: 1, one: 1, three: 3 } as const
const Payload = Schema.Struct({
  name: Schema.String,
  key: Schema.Literals(["fifo", "one", "three"]),
  onFull: Schema.Literals(["wait", "skip", "interrupt"]),
  does: Schema.Literals(["sleeps", "waits", "fails", "continues"])
})
type Payload = typeof Payload.Type

const options = { payload: Payload, error: Schema.Any, idempotencyKey: ({ name }: Payload) => name }
const Sync = WeftWorkflow.withScheduling(
  Workflow.make("Sync", options).annotate(Workflow.SuspendOnFailure, true),
  ({ key, onFull }) => ({ open: { key, max: limits[key], onFull } })
)
const Parent = Workflow.make("Parent", options)
const found = inspect.of(executions, "Sync")

/** The executions that have run a step, each with the time of its start. It knows nothing of places. */
const begun = DMap.make("begun", { key: Schema.Tuple([Schema.String, Schema.String]), value: Schema.Finite })
const events = DList.make("events", { value: Schema.Tuple([Schema.String, Schema.String]) })

const startOf = (id: string) => Effect.map(executions.entry(["Sync", id], "start"), (start) => start?.at)

const countOpen = Effect.fnUntraced(function* ({ key, name }: Payload, id: string) {
  const at = (yield* startOf(id))!
  const before = Option.getOrUndefined(yield* begun.get([key, id]))
  yield* begun.set([key, id], at)
  if (before !== at) yield* events.append([before === undefined ? `begins ${key}` : "begins again", name])
  for (const [[, other], since] of yield* begun.entries({ prefix: [key] }))
    if (since !== 0 && (since !== (yield* startOf(other)) || (yield* executions.results.has(["Sync", other]))))
      yield* begun.set([key, other], 0)
  const open = (yield* begun.entries({ prefix: [key] })).filter(([, since]) => since !== 0).length
  if (open >= limits[key]) yield* events.append([open > limits[key] ? "exceeds" : `fills ${key}`, name])
})

const sync = (payload: Payload, id: string): WorkflowCode => {
  const counted = (name: string) => Effect.orDie(transactional(name, countOpen(payload, id)))
  const successor = { ...payload, name: `${payload.name}+`, does: "sleeps" } as const
  const work = {
    sleeps: sleep("nap", 2_500),
    waits: Effect.raceFirst(signal("go"), sleep("limit", 20_000)),
    fails: step("fails", Effect.fail("no")),
    continues: Sync.execute(successor, { discard: true, detached: true })
  }[payload.does]
  const undo = () => Effect.andThen(sleep("undoing", 1_500), counted("undo"))
  return inOrder(Workflow.withCompensation(counted("first"), undo), work, counted("last"))
}

/** The child may lose the race, and then starts again. An uncaught skip would leave the parent failed. */
const parent = (payload: Payload) =>
  inOrder(Effect.raceFirst(Sync.execute(payload), sleep("limit", 2_000)), Sync.execute(payload)).pipe(
    Effect.catchDefect((it) => ((it as Error).name === "WorkflowSkipped" ? Effect.fail("skipped") : Effect.die(it)))
  )

const engine = () => WeftWorkflow.layer({ grace: 0, keep: "40 seconds" })
const noReply = storeError(new StoreError.CommitUnknown({ message: "The reply was lost", client: "", sequence: 0 }))
/** Real hashes would finish at any simulated time. */
const crypto = {
  subtle: { digest: async (_: unknown, bytes: Uint8Array) => Uint8Array.from(hash("sha256", bytes, "buffer")).buffer }
} as unknown as typeof WebCrypto.Service

const situations = new Situations(["fills three", "begins again", "a kill", "a lost reply", "a line", "an expiry"])

const simulate = Effect.fnUntraced(function* (sim: Sim, random: Prng) {
  const server = MemoryBackend.make()
  /** A process that is killed after a commit reaches the store no more, and another one takes its place. */
  const connect = (onKill?: () => void) => {
    let isDead = false
    const ifAlive = Effect.suspend(() => (isDead ? Effect.never : Effect.void))
    const afterCommit = Effect.suspend(() => {
      if (onKill !== undefined && !isDead && random.chance(0.006)) {
        isDead = true
        situations.note("a kill")
        onKill()
      }
      const isLost = random.chance(0.03)
      situations.note("a lost reply", isLost)
      return isLost ? Effect.fail(noReply) : Effect.void
    })
    const way = Effect.suspend(() => Effect.andThen(Effect.sleep(random.between(1, 6)), ifAlive))
    const commit: typeof server.commit = (requests) => Effect.tap(server.commit(requests), afterCommit)
    const clock: Clock.Clock = { ...sim.clock, sleep: (duration) => Effect.andThen(sim.clock.sleep(duration), ifAlive) }
    return { backend: remote({ ...server, commit }, { there: way, back: way }), clock, kill: () => (isDead = true) }
  }
  const [context, kills] = [yield* Effect.context<never>(), [] as Array<() => void>]
  const startWorker = (): void => {
    const { backend, clock, kill } = connect(startWorker)
    const handlers = Layer.mergeAll(Sync.toLayer(sync), Parent.toLayer(parent))
    const work = Effect.flatMap(openProcess(backend), ({ run }) => run(Layer.launch(Layer.provide(handlers, engine()))))
    kills.push(kill)
    Effect.runForkWith(context)(Effect.provideService(Effect.scoped(work), Clock.Clock, clock) as Effect.Effect<never>)
  }
  yield* Effect.addFinalizer(() => Effect.sync(() => kills.forEach((kill) => kill())))
  startWorker()
  startWorker()

  const started: Array<Payload> = []
  const act = Effect.fnUntraced(function* (name: string) {
    const key = random.pick(["fifo", "one", "one", "three", "three", "three"] as const)
    const onFull = key === "fifo" ? "wait" : random.pick(["wait", "wait", "skip", "interrupt"] as const)
    const payload = { name, key, onFull, does: random.pick(Payload.fields.does.literals) }
    const earlier = random.pick([{ ...payload, key: "one" } as const, ...started.slice(-8)])
    const id = yield* Sync.executionId(earlier)
    const start = (it: Payload) => Sync.execute(it, { discard: true })
    const inOrderOfStarts = Tx.transact(inOrder(start(payload), events.append([`starts ${key}`, name])))
    // A second start of an execution that is gone would have two places in the order.
    const again = earlier.key === "fifo" ? Effect.void : start(earlier)
    const others = [
      again,
      Tx.transact(executions.signal(["Sync", id], "go", { value: "go" })),
      inspect.stop(found, id, random.pick(["interrupt", "abort"] as const)),
      inspect.resume(found, id),
      inOrder(inspect.remove(found, id), again),
      random.chance(0.3) ? WeftWorkflow.interruptAll(Sync, { key }) : Effect.void,
      key === "fifo" ? Effect.void : Parent.execute(payload, { discard: true }),
      key === "fifo" ? Effect.void : Parent.execute(payload, { discard: true })
    ]
    const isNew = random.chance(0.5)
    if (isNew) started.push(payload)
    yield* Effect.exit(isNew ? inOrderOfStarts : random.pick<WorkflowCode>(others))
  })
  const caller = (name: string) =>
    Effect.forEach(Array(25).keys(), (i) => Effect.delay(act(`${name}${i}`), random.pick([0, 0, 300, 3_000])))
  const { run } = yield* openProcess(connect().backend)
  yield* run(Effect.provide(Effect.forEach(["a", "b"], caller, { concurrency: 2 }), engine()))

  // An operator interrupts the failed executions, and nothing else.
  const tend = Effect.gen(function* () {
    for (const id of (yield* inspect.failureIds(found, "failed")).keys()) yield* inspect.stop(found, id, "interrupt")
    situations.note(
      "a line",
      (yield* executions.places.map.entries()).some(([, { isWaiting }]) => isWaiting)
    )
    const starts = (yield* executions.journal.keys()).filter(([, , kind]) => kind === "start")
    situations.note("an expiry", starts.length < started.length)
    return (yield* executions.results.getMany(starts.map(([workflow, id]) => [workflow, id]))).every(Option.isSome)
  }).pipe(Tx.transact)
  const judge = yield* openProcess(server)
  const hasEnded = yield* judge.run(Effect.repeat(Effect.delay(tend, 5_000), { until: (it) => it, times: 200 }))
  return { hasEnded, places: yield* judge.run(executions.places.map.size), all: yield* judge.run(events.values()) }
}, Effect.scoped)

const count = Number(process.env["WEFT_HISTORIES"] ?? (isFullScale ? 2_000 : 6))
const first = chooseSeed()

it(`no key exceeds its limit, and every execution ends, in ${count} seeds`, { timeout: 7_200_000 }, async () => {
  for (let seed = first; seed < first + count; seed++) {
    const sim = new Sim({ seed, idleIterations: 1 })
    const { all, hasEnded, places } = await sim.run(
      simulate(sim, new Prng(seed)).pipe(
        Effect.withTracerEnabled(false),
        Effect.provideService(WebCrypto, crypto),
        Effect.provide(Logger.layer([]))
      ) as Effect.Effect<Effect.Success<ReturnType<typeof simulate>>>
    )
    const named = (what: string) => all.flatMap(([each, name]) => (each === what ? [name] : []))
    const once = named("starts fifo").filter((name) => named("begins fifo").includes(name))
    assert.deepStrictEqual(
      {
        exceeds: named("exceeds"),
        hasEnded,
        places,
        order: named("begins fifo").filter((name) => once.includes(name))
      },
      { exceeds: [], hasEnded: true, places: 0, order: once },
      `WEFT_SEED=${seed} WEFT_HISTORIES=1 npx vitest run openLimits.simulation`
    )
    for (const what of ["fills three", "begins again"] as const) situations.note(what, named(what).length > 0)
  }
  situations.assertAllReached()
})
