/**
 * The `authorize` option of live queries. Here it admits the members of a team. Members share the runs of the query,
 * and no user gets a result from a version at which that user was not a member.
 */
import * as NodeHttpServer from "@effect/platform-node/NodeHttpServer"
import { Cause, Effect, Exit, Latch, Layer, Schema, Stream } from "effect"
import { HttpRouter } from "effect/http"
import { RpcClient, RpcSerialization, RpcServer } from "effect/rpc"
import { expect, it } from "vitest"
import { DCounter, DMap, Store, Tx } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import * as FarStore from "@weft/domain/test/FarStore"
import * as Prng from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { until } from "@weft/domain/test/until"
import * as Collections from "../../src/Collections.ts"
import * as Login from "../../src/Login.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import { run, serve } from "../support/served.ts"
import { world } from "./world.ts"

class Banned extends Schema.TaggedError<Banned>()("Banned", {}) {}

const members = DMap.make("members", { key: Schema.String, value: Schema.Boolean })
const edits = DCounter.make("edits")
const login = Login.make({
  authenticate: ({ token }) => Effect.succeed({ user: token!, expiresAtMillis: Infinity }),
  permissions: { default: { functions: ["*"] } }
})

/** One commit changes both a membership and the result. */
const edit = (user: string, isMember: boolean) =>
  Tx.transact(Effect.andThen(isMember ? members.set(user, true) : Effect.asVoid(members.remove(user)), edits.add(1)))

const valueOrErrorTag = (exit: Exit.Exit<unknown, unknown>) => {
  if (Exit.isSuccess(exit)) return exit.value
  const error: any = Cause.squash(exit.cause)
  return error.reason?._tag ?? error._tag
}

const team = Effect.fnUntraced(function* (options: Parameters<typeof world>[1] = {}) {
  const counts = { runs: 0, checks: 0 }
  const gates = { run: Latch.makeUnsafe(true), check: Latch.makeUnsafe(true) }
  const board = ServerQuery.make("board", {
    payload: {},
    success: Schema.Int,
    error: Banned,
    lifetime: Infinity,
    authorize: Effect.fnUntraced(function* () {
      const { user } = yield* login.identity
      if (user === "banned") return yield* new Banned()
      const isMember = yield* members.has(user)
      counts.checks++
      return yield* Effect.as(gates.check.await, isMember)
    }),
    run: () =>
      Effect.tap(edits.get, () => {
        counts.runs++
        return gates.run.await
      })
  })
  const outer = ServerQuery.make("outer", { payload: {}, success: Schema.Int, error: Banned, run: () => board({}) })
  const made = yield* world({ board, outer }, { login, ...options })
  const remote = Collections.remote({ board, outer })
  const query = remote.board.with({})
  const visit = Effect.fnUntraced(function* (user: string) {
    const client = yield* made.client({ credentials: Effect.succeed(user) })
    const seen: Array<unknown> = []
    client.live.onSnapshot((snapshot) => {
      const exit = snapshot.latest(query)
      if (exit !== undefined && valueOrErrorTag(exit) !== seen.at(-1)) seen.push(valueOrErrorTag(exit))
    })
    yield* client.follow(query)
    const untilBlocked = until(() => client.live.snapshot().get(query) === undefined)
    return { ...client, seen, untilBlocked, shows: (last: unknown) => until(() => seen.at(-1) === last) }
  })
  return { ...made, board, counts, gates, remote, visit }
})

const setups = {
  "in memory": Effect.succeed({}),
  "far away": Effect.succeed({ viewOf: (store: Backend["Service"]) => FarStore.remote(store) }),
  "behind a read cache": Effect.map(serve({}), (port) => ({
    open: RemoteStore.layer({ url: `weft://127.0.0.1:${port}` })
  }))
}

it.each(Object.entries(setups))("a write reruns the query once, and reruns no `authorize`: %s", (_, setup) =>
  run(
    Effect.gen(function* () {
      const { counts, local, visit } = yield* team(yield* setup)
      const users = ["ada", "bob", "cy", "dee"]
      for (const user of users) yield* local(edit(user, true))
      const subscribers = yield* Effect.forEach(users, visit)
      Object.assign(counts, { runs: 0, checks: 0 })
      for (let n = 5; n < 15; n++) {
        yield* local(edits.add(1))
        for (const { shows } of subscribers) yield* shows(n)
      }
      expect(counts).toEqual({ runs: 10, checks: 0 })
    })
  )
)

const seed = Prng.chooseSeed()

it.each(Object.entries(setups))(
  `a subscriber gets results only from versions at which it is a member: %s (WEFT_SEED=${seed})`,
  (_, setup) =>
    run(
      Effect.gen(function* () {
        const random = Prng.make(seed)
        const { local, visit } = yield* team(yield* setup)
        const users = ["ada", "bob", "cy"]
        const subscribers = yield* Effect.forEach(users, visit)
        const history = [users.map(() => false)]
        const settle = Effect.forEach(subscribers, ({ shows }, i) =>
          shows(history.at(-1)![i] ? history.length - 1 : "Denied")
        )
        for (let step = 0; step < (isFullScale ? 2000 : 60); step++) {
          const [i, isMember] = [random.below(users.length), random.chance(0.6)]
          history.push(history.at(-1)!.with(i, isMember))
          yield* local(edit(users[i]!, isMember))
          if (random.chance(0.03)) yield* subscribers[i]!.failOver
          yield* random.chance(0.3) ? settle : Effect.yieldNow
        }
        yield* settle
        for (const [i, { seen }] of subscribers.entries())
          expect(seen.filter((n) => n !== "Denied" && !history[Number(n)]?.[i])).toEqual([])
      })
    )
)

it("a subscriber that `authorize` denies causes no runs of the query", () =>
  run(
    Effect.gen(function* () {
      const { counts, local, visit } = yield* team()
      const { shows } = yield* visit("ada")
      expect(counts.runs).toBe(0)
      yield* Effect.andThen(local(edit("ada", true)), shows(1))
      yield* Effect.andThen(local(members.remove("ada")), shows("Denied"))
      counts.runs = 0
      yield* Effect.andThen(local(edits.add(1)), visit("bob"))
      expect(counts.runs).toBe(0)
    })
  ))

it("while `authorize` is still rerunning, the subscriber gets no newer result", () =>
  run(
    Effect.gen(function* () {
      const { gates, holdEnds, local, visit } = yield* team()
      yield* local(edit("ada", true))
      const { seen, shows, untilBlocked } = yield* visit("ada")
      yield* Effect.all([gates.check.close, local(edit("ada", false)), holdEnds.open, untilBlocked])
      yield* Effect.andThen(gates.check.open, shows("Denied"))
      expect(seen).toEqual([1, "Denied"])
    })
  ))

it("while the query is still rerunning, a new member does not get its earlier result", () =>
  run(
    Effect.gen(function* () {
      const { gates, holdEnds, local, visit } = yield* team()
      yield* local(edit("ada", true))
      yield* visit("ada")
      const { seen, shows, untilBlocked } = yield* visit("bob")
      yield* Effect.all([gates.run.close, local(edit("bob", true)), holdEnds.open, untilBlocked])
      yield* Effect.andThen(gates.run.open, shows(2))
      expect(seen).toEqual(["Denied", 2])
    })
  ))

it("every way to call a query authorizes its caller", () =>
  run(
    Effect.gen(function* () {
      const { board, local, remote, visit } = yield* team()
      yield* local(edit("ada", true))
      const first = <E, R>(stream: Stream.Stream<number, E, R>) =>
        Effect.map(Effect.flatten(Stream.toPull(stream)), ([n]) => n)
      for (const [user, expected] of Object.entries({ ada: 1, bob: "Denied", banned: "Banned" })) {
        const { use } = yield* visit(user)
        const calls = [
          ...[remote.board, remote.outer].flatMap((query) => [use(query({})), use(first(query.live({})))]),
          ...[board({}), first(board.live({}))].map((call) =>
            local(login.as({ user, expiresAtMillis: Infinity })(call))
          )
        ]
        for (const call of calls) expect(valueOrErrorTag(yield* Effect.exit(call))).toBe(expected)
      }
      expect(valueOrErrorTag(yield* Effect.exit(local(board({}))))).toBe("Unauthenticated")
    })
  ))

it("`authorize` admits only on `true`, and a ServerFunction rejects the option", async () => {
  const options = { payload: {}, success: Schema.Int, run: () => edits.get, authorize: () => members.get("ada") }
  // @ts-expect-error `Option.none()` is truthy
  const query = ServerQuery.make("careless", options)
  expect(valueOrErrorTag(await Effect.runPromiseExit(Effect.provide(query({}), Store.layerMemory)))).toBe("Denied")
  expect(() => ServerFunction.make("careless", options)).toThrow("has no option `authorize`")
})

it("a query authorizes its callers over plain HTTP, too", () =>
  run(
    Effect.gen(function* () {
      const authorize = () => members.has("ada")
      const all = {
        board: ServerQuery.make("board", { payload: {}, success: Schema.Int, authorize, run: () => edits.get })
      }
      const routes = RpcServer.layerHttp({ group: Collections.rpcs(all), path: "/", protocol: "http" })
      const server = Layer.provide(HttpRouter.serve(routes, { disableLogger: true }), Collections.layerHandlers(all))
      const client = Layer.provide(Collections.layerRemote(all), RpcClient.layerProtocolHttp({ url: "" }))
      const services = [NodeHttpServer.layerTest, RpcSerialization.layerNdjson, Store.layerMemory] as const
      const use = Effect.provideContext(
        yield* Layer.build(Layer.provideMerge(Layer.provide(client, server), Layer.mergeAll(...services)))
      )
      const { board } = Collections.remote(all)
      yield* use(edit("ada", true))
      const next = yield* use(Stream.toPull(board.live({})))
      expect([yield* use(board({})), yield* next]).toEqual([1, [1]])
      yield* use(edit("ada", false))
      expect([yield* Effect.exit(use(board({}))), yield* Effect.exit(next)].map(valueOrErrorTag)).toEqual([
        "Denied",
        "Denied"
      ])
    })
  ))
