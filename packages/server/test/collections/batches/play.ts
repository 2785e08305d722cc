/** Runs a plan against a real server in simulated time, and compares a run in batches with a run of single calls. */
import { isDeepStrictEqual } from "node:util"
import { Array, Cause, Effect, Exit, Fiber, identity, Latch, Redacted, Semaphore } from "effect"
import { Store, StoreError } from "@weft/domain"
import { prefixEnd } from "@weft/domain/core/keys/Key"
import { prefixes, sidOf } from "@weft/domain/core/sessions/SessionCells"
import { ClientSessions } from "@weft/domain/internal"
import { Operation } from "@weft/domain/unstable"
import { slack } from "@weft/domain/test/luck"
import { batchTag } from "../../../src/collections/batches/batches.ts"
import * as Live from "../../../src/Live.ts"
import * as Permissions from "../../../src/Permissions.ts"
import { tokenOf } from "../../client/simulation/Cluster.ts"
import { type SimulatedApi, withApi } from "../../support/simulatedApi.ts"
import {
  contentsOfEveryKind,
  everyKind,
  fillEveryKind,
  recordChanges,
  spareItems,
  spareItemsLeft
} from "./everyKind.ts"
import { maxValueBytes, type Plan, type Step } from "./plan.ts"
import { api, contents, layouts, permissions, remote } from "./shop.ts"

type Client = Effect.Success<ReturnType<SimulatedApi["connect"]>>

/** The result of a call, or the name of its error. */
const outcomeOf = (exit: Exit.Exit<unknown, unknown>): unknown => {
  if (Exit.isSuccess(exit)) return { result: exit.value }
  const error: any = Cause.squash(exit.cause)
  if (!StoreError.is(error)) return error._tag ?? String(error)
  return error.reason._tag === "Unavailable" ? (error.reason.code ?? "Unavailable") : error.reason._tag
}

/** Ends all sessions, as `weft lock free` does. */
const endSessions = Effect.flatMap(
  Operation.make(Store, "sessions", (tx) =>
    tx.peek({ start: prefixes.exists, end: prefixEnd(prefixes.exists), limit: 100 })
  ),
  Effect.forEach(({ key }) => ClientSessions.close(Store, sidOf(key, prefixes.exists)))
)

/** Takes the lock of a step, if it has one. Returns the effect that starts its call. */
const prepare = Effect.fnUntraced(function* ({ start }: Client, { call, hasLostLock }: Step, index: number) {
  if (!hasLostLock) return start(call)
  const [isHeld, mayWrite] = [Latch.makeUnsafe(), Latch.makeUnsafe()]
  const fiber = yield* start(remote.locks.write(`/${index}`).withLock(Effect.all([isHeld.open, mayWrite.await, call])))
  yield* isHeld.await
  return Effect.as(mayWrite.open, fiber)
})

const run = ({ setting, steps }: Plan, hasBatches: boolean) =>
  withApi(
    api,
    function* ({ connect, network, serve, sim }) {
      const direct = Effect.provideService(Store, yield* serve("server", setting.storeMillis))
      if (setting.faults.length > 0) yield* serve("other", setting.storeMillis)
      const client = yield* connect(setting.faults.length > 0 ? ["server", "other"] : "server", {
        timeout: "10 minutes"
      })
      const isMixed = steps.some(({ name }) => Object.hasOwn(everyKind, name.split(".")[0]!))
      if (isMixed) yield* direct(fillEveryKind)
      const changes = isMixed ? yield* direct(recordChanges) : () => []
      yield* direct(api.prices.setMany(Array.makeBy(10, (i) => [i, 100 + i])))
      yield* direct(Permissions.permissions.set(client.host.name, permissions))
      yield* client.use(remote.prices.size)
      const live = yield* client.use(Live.client)
      const query = remote.logLength.with({})
      if (setting.hasLiveQuery) live.subscribe(query)
      const starts = yield* Effect.forEach(steps, (step, index) => prepare(client, step, index))
      yield* direct(endSessions)
      network.latencies.set(client.host.name, setting.linkMillis)

      const [sinceMillis, slots] = [sim.elapsedMillis, Semaphore.makeUnsafe(setting.concurrency)]
      const fault = ({ afterMillis, kind }: Plan["setting"]["faults"][number]) =>
        Effect.map(Effect.sleep(afterMillis), () => {
          if (kind === "failover") network.partition((from, to) => from === "server" || to === "server")
          network.cut(client.host)
        })
      if (hasBatches) yield* Effect.forkChild(Effect.forEach(setting.faults, fault))
      const fibers = []
      for (const [index, { interruptMillis, pauseMillis }] of steps.entries()) {
        if (pauseMillis > 0) yield* Effect.sleep(pauseMillis)
        yield* slots.take(1)
        const fiber = yield* starts[index]!
        fiber.addObserver(() => Effect.runSync(slots.release(1)))
        if (interruptMillis !== undefined)
          yield* Effect.forkChild(Effect.delay(Fiber.interrupt(fiber), interruptMillis))
        fibers.push(fiber)
      }
      const outcomes = (yield* Fiber.awaitAll(fibers)).map(outcomeOf)
      const millis = sim.elapsedMillis - sinceMillis
      // A write returns only when the live queries show it.
      const shown = setting.hasLiveQuery ? live.snapshot().get(query) : undefined
      // A requeue may continue in the background, and streams lag behind.
      if (isMixed) yield* Effect.sleep(setting.faults.length > 0 ? "6 seconds" : "1 second")
      const data = { ...(yield* direct(contents)), ...(isMixed && (yield* direct(contentsOfEveryKind))) }
      const batches = client.sent.filter((tag) => tag === batchTag).length
      const spareLeft = isMixed ? yield* direct(spareItemsLeft) : undefined
      return { changes: changes(), spareLeft, batches, copies: client.sent.length, data, millis, outcomes, shown }
    },
    {
      seed: setting.seed,
      user: "client",
      hasNoCache: setting.hasNoCache,
      limits: { requestWrites: setting.requestWrites, valueBytes: maxValueBytes },
      servicesOf: layouts[setting.layout],
      state: hasBatches ? identity : (heard) => ({ ...heard, batches: "none" }),
      server: {
        maxCalls: setting.maxCalls,
        // Only `maxCalls` refuses calls as overloaded.
        maxQueueTime: "1 minute",
        ...(setting.isRestricted && {
          token: Redacted.make("administrator"),
          users: { client: Redacted.make(tokenOf("client")) }
        })
      }
    }
  )

/** How many round trips a run in batches may take beyond twice the time of single calls. */
const spareRoundTrips = 6 * slack

/** Returns the laws that a plan breaks, and what has happened in its run with batches. */
export const play = async (plan: Plan) => {
  const { setting, steps } = plan
  const batched = await run(plan, true)
  // Which calls are overloaded depends on their timing. They must have no effect, so the other run leaves them out.
  const wasOverloaded = (index: number) => setting.maxCalls !== undefined && batched.outcomes[index] === "Overloaded"
  const admitted = steps.map((step, index) =>
    wasOverloaded(index) ? { ...step, call: Effect.fail({ _tag: "Overloaded" }), hasLostLock: false } : step
  )
  const alone = await run({ setting: { ...setting, maxCalls: undefined }, steps: admitted }, false)

  const violations: Array<string> = []
  const compare = (what: string, found: unknown, expected: unknown) => {
    if (isDeepStrictEqual(found, expected)) return
    violations.push(`${what}: ${JSON.stringify(found)} in batches, but ${JSON.stringify(expected)} alone`)
  }
  const taken: Array<number> = []
  for (const [index, { interruptMillis, name }] of steps.entries()) {
    const [found, expected]: Array<any> = [batched.outcomes[index], alone.outcomes[index]]
    // After a lost copy, a denial says nothing about that copy. A single call gets the same error then.
    const isDeniedAfterLoss = setting.faults.length > 0 && found === "CommitUnknown" && expected === "Denied"
    if (interruptMillis !== undefined) taken.push(...(found.result ?? []))
    else if (!isDeniedAfterLoss) compare(`call ${index} (${name})`, found, expected)
  }
  // Each spare item has reached one caller, or is still there.
  if (batched.spareLeft !== undefined)
    compare(
      "the spare items",
      [...taken, ...batched.spareLeft].toSorted(),
      spareItems.flatMap((n) => [n, -n]).toSorted()
    )
  const [some, others] = [new Set(batched.changes), new Set(alone.changes)]
  compare("the changes", [...some.difference(others)].slice(0, 3), [...others.difference(some)].slice(0, 3))
  for (const [name, found] of Object.entries(batched.data)) compare(name, found, Reflect.get(alone.data, name))
  if (alone.batches > 0) violations.push("the single calls were sent in batches")
  if ([...batched.outcomes, ...alone.outcomes].includes("Overtaken")) violations.push("a call was overtaken")
  const { data, shown } = batched
  if (data.log.length > 0 && shown !== undefined) compare("the live query", shown, Exit.succeed(data.log.length))
  // The simulated network adds up to 3 ms in each direction.
  const roundTripMillis = 2 * (setting.linkMillis + 3) + (setting.storeMillis ?? 0)
  if (
    setting.maxCalls === undefined &&
    setting.faults.length === 0 &&
    batched.millis > 2 * alone.millis + spareRoundTrips * roundTripMillis
  )
    violations.push(`batches took ${Math.round(batched.millis)} ms, and single calls ${Math.round(alone.millis)} ms`)
  return { ...batched, aloneMillis: alone.millis, violations }
}
