/** A server of the board in Express. Its arguments are its release, its port, and the file of its store. */
import { Effect, Layer, ManagedRuntime } from "effect"
import express from "express"
import { jwtVerify } from "jose"
import * as FileBackend from "@weft/backends/FileBackend"
import { Store } from "@weft/domain"
import { Api, Login, ServerFunction, ServerQuery } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import { boardOf, NotMember } from "./api.ts"
import { edits, members, presence, secret, tasksOf } from "./data.ts"

const [release, port, path] = [Number(process.argv[2]), Number(process.argv[3]), process.argv[4]!]
const { api, Column } = boardOf(release)
const tasks = tasksOf(release)

const login = Login.make({
  authenticate: ({ cookies }) =>
    Effect.match(
      Effect.tryPromise(() => jwtVerify(cookies["login"] ?? "", secret)),
      {
        onFailure: () => undefined,
        onSuccess: ({ payload }) => ({ user: payload.sub!, expiresAtMillis: payload.exp! * 1000 })
      }
    ),
  permissions: { default: { functions: Object.keys(api) } }
})

const member = Effect.fnUntraced(function* (team: string) {
  const { user } = yield* login.identity
  return (yield* members.has([user, team])) ? user : yield* new NotMember()
})

const authorize = ({ team }: { readonly team: string }) => Effect.as(member(team), true)

const edit = <E>(team: string, text: string, change: Effect.Effect<unknown, E, Store>) =>
  Effect.flatMap(member(team), (user) => Effect.all([change, edits.append([user, text])], { discard: true }))

const served = Api.implement(api, {
  me: ServerQuery.make("me", { ...api.me.options, run: () => Effect.map(login.identity, ({ user }) => user) }),
  tasks: ServerQuery.make("tasks", {
    ...api.tasks.options,
    authorize,
    run: Effect.fnUntraced(function* ({ team, ...span }) {
      const page = yield* tasks.page({ ...span, prefix: [team], reverse: true, limit: 20 })
      return { ...page, entries: page.entries.map(([, task]) => task) }
    })
  }),
  counts: ServerQuery.make("counts", {
    ...api.counts.options,
    authorize,
    run: Effect.fnUntraced(function* ({ team }) {
      const totals = yield* tasks.totals.column.getMany(Column.literals.map((column) => [team, column] as const))
      return totals.map(({ count }) => count)
    })
  }),
  online: ServerQuery.make("online", {
    ...api.online.options,
    authorize,
    run: ({ team }) => Effect.map(presence.keys({ prefix: [team] }), (keys) => keys.map(([, user]) => user))
  }),
  add: ServerFunction.make("add", {
    ...api.add.options,
    run: ({ team, ...task }) => edit(team, `add ${task.id}`, tasks.set([team, task.id], { ...task, column: "todo" }))
  }),
  move: ServerFunction.make("move", {
    ...api.move.options,
    run: ({ column, id, team }) =>
      edit(
        team,
        `${column} ${id}`,
        tasks.modify([team, id], (task) => ({ ...task, column }))
      )
  }),
  remove: ServerFunction.make("remove", {
    ...api.remove.options,
    run: ({ id, team }) => edit(team, `remove ${id}`, tasks.remove([team, id]))
  }),
  beat: ServerFunction.make("beat", {
    ...api.beat.options,
    run: ({ team }) => Effect.flatMap(member(team), (user) => presence.set([team, user], true))
  })
})

const app = express()
const server = app.listen(port, "127.0.0.1")
const mount = StoreServer.layerMount(served, { server, path: "/weft", login })
const runtime = ManagedRuntime.make(Layer.provide(mount, Store.layer(FileBackend.layer({ path }))))
await runtime.context()
process.on("SIGTERM", () => void runtime.dispose().then(() => server.close()))
app.get("/ready", (_, response) => void response.end())
