/**
 * The inbox of jobs that SQL adds with `weft.add_job`: how the CLI and the dashboard report invalid jobs, and that
 * workers in a server's clients receive the valid ones.
 */
import { assert, it } from "@effect/vitest"
import { Deferred, Effect, Layer, Schema } from "effect"
import * as PostgresBackend from "@weft/backends/PostgresBackend"
import { DJobs, Store } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import * as InboxCells from "@weft/domain/core/InboxCells"
import { encodePart } from "@weft/domain/core/keys/KeyCodec"
import { until } from "@weft/domain/test/until"
import { longLeaseStore } from "@weft/domain/test/timeouts"
import * as Client from "@weft/server/Client"
import * as Collections from "@weft/server/Collections"
import * as RemoteStore from "@weft/server/RemoteStore"
import * as StoreServer from "@weft/server/StoreServer"
import { SocketServer } from "effect/socket/SocketServer"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { query } from "../../packages/backends/test/services/postgres.ts"
import { maxRows } from "../../packages/domain/src/work/jobs/inbox/Inbox.ts"
import { client, served } from "../../packages/server/test/admin/servedDashboard.ts"
import { runWeft } from "../../packages/server/test/support/runWeft.ts"

const mails = DJobs.make("mails", { value: Schema.String })

onPostgres("the inbox", ({ url }) => {
  const storeAt = (namespace: string) => Layer.orDie(PostgresBackend.layer({ url: url(), namespace }))
  const add = (namespace: string, queue: string, json: string) =>
    Effect.promise(() => query(url(), "select weft.add_job($1, $2, '{}', $3)", [queue, json, namespace]))

  it.live("invalid jobs and unknown queues are reported as problems until they are removed", () =>
    Effect.gen(function* () {
      const weft = (...args: Array<string>) => Effect.promise(() => runWeft({ WEFT_STORE: url() })(...args))
      yield* Effect.all([add("default", "mails", "1"), add("default", "mials", '"a"'), add("default", "mails", '"b"')])
      assert.strictEqual(yield* mails.process(Effect.succeed), "b")
      yield* add("default", "mails", '"waits"')
      const { problems } = yield* (yield* client)["Admin.status"]()
      assert.deepStrictEqual(
        problems.map(({ collection = "store", message }) => `${collection}: ${message}`),
        [
          "mails: has refused 1 job from SQL",
          "mials: SQL has added jobs for an unknown queue",
          "store: The store's server has unsafe settings"
        ]
      )
      const { exitCode, printed } = yield* weft("problems")
      assert.strictEqual(exitCode, 3)
      assert.match(printed, /Expected string.*mails: has refused 1 job.*\n.*mials: .*unknown queue/s)
      assert.match((yield* weft("inbox", "list")).printed, /mails .*Expected string.*\nmails .* waits\nmials .* a$/)

      assert.strictEqual((yield* weft("inbox", "remove", "mails")).exitCode, 1)
      assert.strictEqual((yield* weft("inbox", "remove", "mails", "--id", "none")).exitCode, 2)
      yield* Effect.all([weft("inbox", "remove", "mails", "--refused"), weft("inbox", "remove", "mials", "--all")])
      // The server of the tests does not sync.
      assert.match((yield* weft("problems")).printed, /^warning .* has fsync off.*$/)
      assert.strictEqual(yield* mails.process(Effect.succeed), "waits")
    }).pipe(Effect.scoped, Effect.provide(served({}, storeAt("default"))))
  )

  it.live("workers in typed and raw clients of a server receive jobs from SQL", () => {
    // Each kind of client has a queue of its own. With a shared queue, one client's scheduler would keep the other's
    // worker from parking.
    const [typed, raw] = [DJobs.make("typed", { value: Schema.String }), DJobs.make("raw", { value: Schema.String })]
    const [followed, relayed] = [new Set<string>(), new Set<string>()]
    const observed = (backend: Backend["Service"]): Backend["Service"] => ({
      ...backend,
      read: (request) => {
        const ofRelays = request.ranges.filter(({ limit }) => limit === maxRows)
        return Effect.tap(backend.read(request), () =>
          Effect.sync(() => ofRelays.map(({ start }) => relayed.add(start)))
        )
      },
      changes: (request) => {
        for (const { start } of request.ranges ?? []) followed.add(start)
        return backend.changes(request)
      }
    })
    /** Whether a worker has found neither a job nor an inbox row, and waits for changes of its queue. */
    const isIdle = (queue: string) =>
      followed.has(encodePart(queue)) && relayed.has(InboxCells.rangeOf(queue, "waiting").start)
    type Jobs<R> = Pick<DJobs.DJobs<string, unknown, R>, "counts" | "remove" | "worker">
    const assertReceivesJob = Effect.fnUntraced(function* <R>(jobs: Jobs<R>, queue: string) {
      const id = Object((yield* add("served", queue, '"early"'))[0]).add_job
      assert.deepStrictEqual([(yield* jobs.counts).waiting, yield* jobs.remove(id)], [1, true])
      relayed.clear()
      followed.clear()
      const got = yield* Deferred.make<string>()
      yield* Effect.forkScoped(jobs.worker((job) => Deferred.succeed(got, job)))
      yield* until(() => isIdle(queue))
      yield* add("served", queue, '"late"')
      assert.strictEqual(yield* Deferred.await(got), "late")
      yield* until(jobs.counts, ({ active }) => active === 0)
    }, Effect.scoped)
    const store = Store.layer(Layer.provide(Layer.effect(Backend, Effect.map(Backend, observed)), storeAt("served")))
    return Effect.gen(function* () {
      const { address } = yield* SocketServer
      const server = `weft://127.0.0.1:${"port" in address ? address.port : 0}`
      yield* Effect.provide(
        assertReceivesJob(Collections.remote({ typed }).typed, "typed"),
        Client.layer({ typed }, server)
      )
      yield* Effect.provide(assertReceivesJob(raw, "raw"), longLeaseStore(RemoteStore.layer({ url: server })))
    }).pipe(Effect.provide(Layer.provide(StoreServer.layerWith({ typed }, { port: 0, rawStore: true }), store)))
  })
})
