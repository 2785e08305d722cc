/** A function that can do each thing that a group must handle, and a simulated scene in which a client calls it. */
import { Array, Cause, Effect, Exit, Fiber, identity, Option, Redacted, Schema, Stream } from "effect"
import { DCounter, DMap, DQueue, DRef, type Store, StoreError, Tx } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import { Prng } from "@weft/domain/testing/Prng"
import { batchTag } from "../../../src/collections/batches/batches.ts"
import * as Collections from "../../../src/Collections.ts"
import * as Permissions from "../../../src/Permissions.ts"
import * as ServerFunction from "../../../src/ServerFunction.ts"
import { tokenOf } from "../../client/simulation/Cluster.ts"
import { type SimulatedApi, withApi } from "../../support/simulatedApi.ts"

const { Int } = Schema

class Overdrawn extends Schema.TaggedError<Overdrawn>()("Overdrawn", { balance: Int }) {}

const accounts = DMap.make("accounts", { key: Int, value: Int })
const fees = DCounter.make("fees")
const notes = DMap.make("notes", { key: Int, value: Int })
const gate = DRef.make("gate", { value: Schema.Boolean, initial: false })

/** The ids of the calls that have taken effect. */
export const log = DQueue.make("log", { value: Int })

/** What a call does besides its transfer. */
const extras = {
  fee: () => fees.add(1),
  note: (id: number) => notes.set(0, id),
  clear: () => notes.clear,
  version: () => Effect.asVoid(notes.getVersioned(0)).pipe(Effect.catch(() => new Overdrawn({ balance: -1 }))),
  nap: () => Effect.sleep(2),
  sleep: () => Effect.sleep(200),
  hang: () => Effect.sleep(15_000),
  acquire: (id: number) => Effect.uninterruptible(Effect.andThen(Effect.sleep(200), notes.set(1, id))),
  wait: () => Effect.flatMap(gate.get, Tx.check),
  open: () => gate.set(true),
  die: () => Effect.die("a bug"),
  invalid: () => fees.add(0.5),
  hook: () => Tx.onCommit(Effect.sleep(200))
}

export type Extra = keyof typeof extras

const payload = { id: Int, from: Int, to: Int, extra: Schema.optionalKey(Schema.String) }

const run = Effect.fnUntraced(function* ({ extra, from, id, to }: Schema.Struct.Type<typeof payload>) {
  yield* log.offer(id)
  if (extra !== undefined) yield* extras[extra as Extra](id) as Effect.Effect<unknown, Overdrawn, Store>
  const balance = Option.getOrElse(yield* accounts.get(from), () => from % 4)
  yield* accounts.set(from, balance - 1)
  if (balance < 1) return yield* new Overdrawn({ balance })
  yield* accounts.set(to, Option.getOrElse(yield* accounts.get(to), () => to % 4) + 1)
  return balance
})

const declared = { payload, success: Int, error: Overdrawn, run }

const api = {
  transfer: ServerFunction.make("transfer", declared),
  patient: ServerFunction.make("patient", { ...declared, timeout: "1 minute" }),
  hasty: ServerFunction.make("hasty", { ...declared, timeout: 1 })
}

const remote = Collections.remote(api)

export interface Transfer {
  readonly id: number
  readonly from: number
  readonly to: number
  readonly extra?: Extra
}

/** Without `size`, no two calls share an account, and none is overdrawn. */
export const transfers = (count: number, given: Readonly<Record<number, Extra>> = {}, size?: number, seed = 1) => {
  const prng = new Prng(seed)
  return Array.makeBy(count, (id): Transfer => {
    const [from, to] = size === undefined ? [4 * id + 1, 4 * id + 2] : [prng.between(0, size), prng.between(0, size)]
    return { id, from, to, ...(given[id] && { extra: given[id] }) }
  })
}

const outcomeOf = (exit: Exit.Exit<unknown, unknown>): unknown => {
  if (Exit.isSuccess(exit)) return exit.value
  if (Cause.hasInterrupts(exit.cause)) return "interrupted"
  const error: any = Cause.squash(exit.cause)
  return StoreError.is(error) ? error.reason._tag : error instanceof Overdrawn ? [error.balance] : error._tag
}

export interface Stage extends SimulatedApi {
  readonly client: Effect.Success<ReturnType<SimulatedApi["connect"]>>
  readonly fibers: ReadonlyArray<Fiber.Fiber<unknown, unknown>>
  /** Takes the permission for the functions from the client's user. */
  readonly revoke: Effect.Effect<unknown, unknown>
}

export interface Scene {
  readonly calls: ReadonlyArray<Transfer>
  readonly name?: keyof typeof api | undefined
  readonly keyOf?: ((call: Transfer) => string) | undefined
  readonly storeMillis?: number | undefined
  readonly wrap?: (store: Backend["Service"]) => Backend["Service"]
  readonly setting?: Parameters<typeof withApi>[2]
  readonly timeout?: number
  readonly around?: <A, E, R>(call: Effect.Effect<A, E, R>, id: number) => Effect.Effect<A, E, R>
  readonly onServer?: <A, E, R>(serve: Effect.Effect<A, E, R>) => Effect.Effect<A, E, R>
  readonly meanwhile?: (stage: Stage) => Effect.Effect<unknown, unknown>
}

const users = { token: Redacted.make("administrator"), users: { ada: Redacted.make(tokenOf("ada")) } }

/** Starts all calls at once. Without `hasGroups`, the client believes that its servers take no batches. */
export const play = ({ around = identity, calls, name = "transfer", ...scene }: Scene, hasGroups = true) =>
  withApi(
    api,
    function* (given) {
      const { connect, local, serve, sim } = given
      const grant = (functions: ReadonlyArray<string>) => local(Permissions.permissions.set("ada", { functions }))
      yield* grant(Object.keys(api))
      const opened = Effect.all([accounts.size, log.size, notes.size, fees.get, gate.get])
      const { version: from } = yield* local(Effect.andThen(opened, Tx.versioned(log.size)))
      const changes: Record<string, Array<unknown>> = {}
      const versions = new Map<unknown, number>()
      const streams = { accounts, fees, log, notes }
      for (const [collection, handle] of Object.entries(streams)) {
        const record = (change: any) => {
          if (handle === log) versions.set(change.value, change.version)
          const key = handle === log ? collection : `${collection} ${change.key}`
          if (change._tag !== "Position") (changes[key] ??= []).push([change._tag, change.value])
        }
        const stream: Stream.Stream<unknown, unknown, Store> = handle.changes({ from })
        yield* Effect.forkScoped(local(Stream.runForEach(stream, (change) => Effect.sync(() => record(change)))))
      }
      const { engine } = yield* (scene.onServer ?? identity)(serve("one", scene.storeMillis, scene.wrap))
      yield* serve("two", scene.storeMillis)
      const client = yield* connect(["one", "two"], { timeout: scene.timeout })
      yield* Effect.sleep(100)
      const [since, millis] = [sim.elapsedMillis, [] as Array<number>]
      const fibers = yield* Effect.forEach(calls, (call) =>
        client.start(around(remote[name](call, { idempotencyKey: scene.keyOf?.(call) }), call.id))
      )
      /** What the log had when each interruption returned. */
      const logged: Array<Fiber.Fiber<ReadonlyArray<number>, unknown>> = []
      const fork = Effect.runForkWith(yield* Effect.context<never>())
      for (const [i, fiber] of fibers.entries())
        fiber.addObserver((exit) => {
          millis[i] = sim.elapsedMillis - since
          if (Exit.hasInterrupts(exit)) logged[i] = fork(local(log.values()))
        })
      yield* scene.meanwhile?.({ ...given, client, fibers, revoke: grant([]) }) ?? Effect.void
      const outcomes = (yield* Fiber.awaitAll(fibers)).map(outcomeOf)
      yield* Effect.sleep(4000)
      const data = yield* local(Effect.all({ accounts: accounts.entries(), fees: fees.get, log: log.values() }))
      const late: Array<number> = []
      for (const [i, { id }] of calls.entries())
        if (logged[i] && data.log.includes(id) && !(yield* Fiber.join(logged[i])).includes(id)) late.push(id)
      const count = (isCounted: (tag: string) => boolean) => client.sent.filter(isCounted).length
      return {
        same: { outcomes, data, changes },
        /** The interrupted calls that have taken effect after their interruption had returned. */
        late,
        millis,
        versions,
        commits: new Set(versions.values()).size,
        audited: yield* local(Permissions.audit.values({ limit: 100 })),
        report: engine.reporter?.transaction(`${name}.call`).take({ process: "", atMillis: 0, monotonicMillis: 0 }),
        groups: count((tag) => tag === batchTag),
        alone: count((tag) => tag.startsWith(`${name}.call`))
      }
    },
    {
      user: "ada",
      store: { reportInterval: "1 hour" },
      ...scene.setting,
      server: { ...users, ...scene.setting?.server },
      state: hasGroups ? identity : (heard) => heard && { ...heard, batches: "none" }
    }
  )
