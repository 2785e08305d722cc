/** `weft member` on the servers of a Raft cluster, as an administrator and as a user. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Redacted from "effect/Redacted"
import { expect, it } from "vitest"
import * as RaftBackend from "@weft/backends/RaftBackend"
import { makeCluster } from "@weft/backends/test/raftCluster"
import { runWeft } from "../support/runWeft.ts"
import { run, serve } from "../support/served.ts"

const token = Redacted.make("administrator")
const users = { ada: Redacted.make("a") }

const rowsOf = (printed: string): ReadonlyArray<Record<string, unknown>> =>
  printed.split("\n").map((line) => JSON.parse(line))

it("administrators see the members, remove one and choose the leader", () =>
  run(
    Effect.gen(function* () {
      const [cluster, , other] = yield* makeCluster(["a", "b", "c"], () => ({ cluster: "desk" }))
      const port = yield* serve({ token, users }, Layer.succeedContext(cluster!))
      const as = (token: string) => runWeft({ WEFT_STORE: `weft://127.0.0.1:${port}`, WEFT_TOKEN: token })
      const weft = (...args: ReadonlyArray<string>) => Effect.promise(() => as("administrator")(...args, "--json"))
      const members = Effect.map(weft("member", "list"), ({ printed }) => rowsOf(printed))

      const before = yield* members
      expect(before.map(({ id }) => id)).toEqual(["a", "b", "c"])
      const next = before.find(({ role }) => role === "follower")!["id"] as string
      const transfer = Effect.gen(function* () {
        expect(rowsOf((yield* weft("member", "transfer", next)).printed)).toEqual([{ leader: next }])
        return yield* members
      })
      // On a busy machine, the nodes may have elected another one since.
      yield* Effect.repeat(transfer, { until: (all) => all.find(({ id }) => id === next)?.["role"] === "leader" })

      yield* Context.get(other!, RaftBackend.Replica).node.stop
      yield* Effect.repeat(members, { until: (all) => all.some(({ role }) => role === "unreachable") })
      const statusAs = (token: string) => Effect.promise(() => as(token)("status"))
      expect((yield* statusAs("administrator")).printed).toMatch(/cluster +\w{12}\n(.*\n)*problem .* reach node "c"/)
      expect(yield* statusAs("a")).toMatchObject({ exitCode: 0, printed: expect.not.stringMatching(/cluster|problem/) })
      expect(yield* weft("member", "transfer", "c")).toMatchObject({
        exitCode: 1,
        errors: expect.stringContaining("can't reach")
      })
      expect(yield* weft("member", "remove", "c")).toEqual({ printed: "", errors: "", exitCode: 0 })
      expect((yield* members).map(({ id }) => id)).toEqual(["a", "b"])
      expect(yield* weft("member", "remove", "x")).toMatchObject({
        exitCode: 1,
        errors: expect.stringContaining("The members are a, b")
      })
      expect((yield* weft("snapshot")).exitCode).toBe(0)
      expect(yield* weft("member", "raise-epoch")).toEqual({
        printed: expect.stringContaining('{"epoch":1}'),
        errors: expect.stringContaining("The store has no collections"),
        exitCode: 0
      })
      const status = yield* Effect.promise(() => as("administrator")("status", `weft://127.0.0.1:${port}`, "--json"))
      expect(JSON.parse(status.printed)).toMatchObject({ epoch: 1 })
      expect((yield* weft("member", "add", "d")).printed).toContain("id=d&path=d.raft&cluster=desk&join=a,b")
      expect(yield* weft("member", "add", "d", "--replaces", "x")).toMatchObject({ printed: "", exitCode: 1 })

      const refused = yield* Effect.promise(() => as("a")("member", "remove", "b"))
      expect(refused).toMatchObject({ exitCode: 1, errors: expect.stringContaining("Only administrators") })
      expect((yield* members).map(({ id }) => id)).toEqual(["a", "b"])
    })
  ))

it("`weft member` fails on a store that is not a Raft cluster", () =>
  run(
    Effect.gen(function* () {
      const port = yield* serve({})
      for (const store of [`weft://127.0.0.1:${port}`, "memory"]) {
        const { errors, exitCode } = yield* Effect.promise(() => runWeft({ WEFT_STORE: store })("member", "list"))
        expect({ store, exitCode, errors }).toMatchObject({ exitCode: 1, errors: expect.stringContaining("cluster") })
      }
    })
  ))
