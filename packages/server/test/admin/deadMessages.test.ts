/** The dead letters of subscriptions in a typed client, the dashboard, the command line and `weft problems`. */
import { Effect, Layer, Redacted, Schedule, Schema } from "effect"
import { expect, it } from "vitest"
import { DTopic, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { giveUp } from "@weft/domain/test/collections/deadMessageLaws"
import { withLongLease } from "@weft/domain/test/timeouts"
import { until } from "@weft/domain/test/until"
import { permissions } from "../../src/auth/Permissions.ts"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import { serveApi } from "../support/clients.ts"
import { runWeft } from "../support/runWeft.ts"
import { run } from "../support/served.ts"
import { loggedIn, served } from "./servedDashboard.ts"

const news = DTopic.make("news", { value: Schema.Tuple([Schema.String, Schema.Redacted(Schema.String)]) })
const api = { news }
const remote = Collections.remote(api)
const taskOf = (path: string) => [path, Redacted.make("hunter2")] as const
const shown = (path: string) => [path, { $weft: "redacted" }]
const token = Redacted.make("root")
const users = { ada: Redacted.make("ada") }

/** A client's worker gives up on the messages a, b and c of "mail". The topic is empty then. Ada may only read. */
const incident = Effect.gen(function* () {
  yield* permissions.set("ada", { write: ["news"] })
  const url = `weft://127.0.0.1:${(yield* serveApi(api, yield* Backend, { token, users })).port}`
  const client = yield* Layer.build(Client.layer(api, url, { token: users.ada }))
  const asAda = <A, E>(call: Effect.Effect<A, E, any>) => Effect.provideContext(withLongLease(call), client)
  const mail = yield* asAda(remote.news.subscribe("mail"))
  yield* news.publishAll(Array.from("abc", taskOf))
  const worker = mail.worker(() => Effect.fail("syntax error"), { retry: Schedule.recurs(0) })
  yield* asAda(
    Effect.raceFirst(
      worker,
      until(mail.deadLetters(), ({ length }) => length === 3)
    )
  )
  yield* Effect.andThen(news.trim({ last: 0 }), permissions.set("ada", { read: ["news"] }))
  const weft = (user: string, ...args: ReadonlyArray<string>) =>
    Effect.promise(() => runWeft({ WEFT_STORE: url, WEFT_TOKEN: user })(...args))
  return { asAda, mail, weft }
})

const test = (title: string, body: () => Effect.fn.Return<void, unknown, any>) =>
  // The cast is right, because `served` provides all that the tests need.
  it(title, () => run(Effect.provide(Effect.scoped(Effect.gen(body)), served({ token, users })) as Effect.Effect<void>))

const denied = { reason: { _tag: "Denied" } }

test("a client lists dead letters, and only a writer retries or removes them", function* () {
  const { asAda, mail } = yield* incident
  const local = yield* (yield* news.subscribe("mail")).deadLetters()
  expect(yield* asAda(mail.deadLetters({ after: local[0]!.stamp, limit: 1 }))).toEqual([local[1]])
  expect(yield* Effect.flip(asAda(mail.retryDeadLetters()))).toMatchObject(denied)
  expect(yield* Effect.flip(asAda(mail.removeDeadLetters()))).toMatchObject(denied)
  yield* permissions.set("ada", { write: ["news"] })
  yield* until(Effect.isSuccess(asAda(mail.removeDeadLetters([]))), (isAllowed) => isAllowed)
  expect(yield* asAda(Effect.all([mail.retryDeadLetters([local[1]!.stamp]), mail.removeDeadLetters()]))).toEqual([1, 2])
  expect(yield* asAda(mail.process(({ value }) => Effect.succeed(value[0])))).toBe("b")
})

test("the dashboard lists those of all subscriptions in pages, and only a writer changes them", function* () {
  yield* incident
  yield* Effect.andThen(news.subscribe("audit"), news.publishAll(Array.from({ length: 60 }, () => taskOf("x"))))
  yield* Tx.transact(Effect.replicateEffect(giveUp(news, "audit"), 60))
  const [root, ada] = yield* Effect.all([loggedIn("root"), loggedIn("ada")])
  const dead = { collection: "news", section: "dead" }
  const first = yield* ada["Admin.rows"](dead)
  const rows = [...first.rows, ...(yield* ada["Admin.rows"]({ ...dead, cursor: first.next! })).rows]
  expect(rows.map(({ cells }) => cells).slice(59)).toMatchObject([
    { subscription: "audit", deliveries: 1, error: "no" },
    ...Array.from("abc", () => ({ subscription: "mail", deliveries: 1, error: "syntax error" }))
  ])
  expect(JSON.stringify(rows)).not.toContain("hunter2")
  const ofMail = yield* ada["Admin.rows"]({ ...dead, letterSearch: { subscription: "mail" } })
  expect(ofMail.rows).toEqual(rows.slice(60))
  // A slow machine makes "mail" overdue. The failures that its server reports meanwhile add no problem.
  const { problems } = yield* ada["Admin.status"]()
  expect(problems.filter(({ kind }) => kind === "failing")).toMatchObject([
    { name: "audit", message: "60 dead letters", list: "dead" },
    { name: "mail", message: "3 dead letters", list: "dead" }
  ])
  const retry = { ...dead, id: rows[61]!.id, action: "retry" } as const
  const remove = { ...dead, id: rows[60]!.id, action: "remove" } as const
  for (const change of [retry, remove]) expect(yield* Effect.flip(ada["Admin.change"](change))).toMatchObject(denied)
  expect(yield* Effect.forEach([retry, retry, remove], (it) => root["Admin.change"](it))).toEqual([true, false, true])
  expect((yield* Tx.transact((yield* news.subscribe("mail")).take)).value[0]).toBe("b")
})

test("on the dashboard, only a writer skips a message, and only the one that was shown", function* () {
  yield* Effect.andThen(incident, news.publishAll(Array.from("de", taskOf)))
  const [root, ada] = yield* Effect.all([loggedIn("root"), loggedIn("ada")])
  const [mail] = yield* ada["Admin.subscriptions"]({ collection: "news" })
  const skip = { collection: "news", subscription: "mail", id: mail!.next! }
  expect(yield* Effect.flip(ada["Admin.skipMessage"](skip))).toMatchObject(denied)
  expect(yield* Effect.replicateEffect(Effect.isSuccess(root["Admin.skipMessage"](skip)), 2)).toEqual([true, false])
  expect((yield* Tx.transact((yield* news.subscribe("mail")).take)).value[0]).toBe("e")
})

test("the command line reports, lists, retries and removes them", function* () {
  const { weft } = yield* incident
  const rows = (user: string, word: string, ...args: ReadonlyArray<string>) =>
    Effect.map(weft(user, "topic", word, "news", "mail", ...args, "--json"), ({ printed }) =>
      printed.split("\n").flatMap((line) => (line ? [JSON.parse(line)] : []))
    )
  expect((yield* weft("root", "problems")).printed).toContain(
    'syntax error · news, subscriber "mail": 3 dead letters · `weft topic list news mail --dead` lists them'
  )
  expect(yield* rows("ada", "list", "--dead")).toEqual(
    Array.from("abc", (path) => ({ deliveries: 1, failure: "syntax error", value: shown(path) }))
  )
  for (const word of ["retry", "remove-dead"]) {
    expect(yield* weft("ada", "topic", word, "news", "mail")).toMatchObject({ exitCode: 1 })
    expect((yield* weft("root", "topic", word, "news", "typo")).errors).toContain("never existed")
  }
  yield* news.publish(taskOf("d"))
  expect(yield* rows("root", "retry", "--limit", "2")).toEqual([{ retried: 2 }])
  expect(yield* rows("root", "remove-dead")).toEqual([{ removed: 1 }])
  expect(yield* rows("ada", "list")).toEqual(Array.from("abd", (it) => ({ id: expect.any(String), value: shown(it) })))
  const [{ id }] = yield* rows("ada", "list")
  const show = (id: string) => weft("ada", "topic", "show", "news", id)
  expect(JSON.parse((yield* show(id)).printed)).toMatchObject({ id, value: shown("a"), failsIn: [] })
  expect(yield* show("1.9")).toMatchObject({ exitCode: 2 })
  expect(yield* news.subscriptions).toEqual(["mail"])
})
