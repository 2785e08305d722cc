/** A function runs with the server's permissions. So its `StoreError` may quote data that an end user must not see. */
import { inspect } from "node:util"
import { Effect, Layer, Logger, Redacted, References, Schema, Stream } from "effect"
import { expect, it } from "vitest"
import { DMap, Store } from "@weft/domain"
import { commitUnknown, limitExceeded, unavailable } from "@weft/domain/internal/errors"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as Client from "../../src/Client.ts"
import * as Collections from "../../src/Collections.ts"
import * as Login from "../../src/Login.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import * as ServerQuery from "../../src/ServerQuery.ts"
import * as StoreServer from "../../src/StoreServer.ts"
import { portOf, reasonOf } from "../support/endUsers.ts"
import { run } from "../support/served.ts"
import { redactErrors } from "../../src/serve/errors/redactErrors.ts"

const Account = Schema.Struct({ email: Schema.String, cents: Schema.Int.check(Schema.isGreaterThanOrEqualTo(0)) })
const plain = { key: Schema.String, value: Account }
const accounts = DMap.indexed("accounts", {
  ...plain,
  indexes: { email: { key: Schema.String, of: ({ email }) => [email], unique: true } },
  totals: { ofBank: { key: Schema.String, of: () => ["victim's bank"], sum: ({ cents }) => cents } }
})

const failures = {
  Unavailable: unavailable("victim.internal is down", { cause: new Error("in the row of victim") }),
  CommitUnknown: commitUnknown("victim.internal is silent", { client: "", sequence: 0, cause: new Error("victim") }),
  LimitExceeded: limitExceeded("too long", { limit: "valueBytes", max: 10, actual: 7777 })
}

const app = {
  fail: ServerQuery.make("fail", {
    payload: { reason: Schema.Literals(["Unavailable", "LimitExceeded"]) },
    success: Schema.Void,
    run: ({ reason }) => Effect.fail(failures[reason])
  }),
  signUp: ServerFunction.make("signUp", {
    payload: Account.fields,
    success: Schema.Void,
    run: (account) => accounts.set("eve", account)
  }),
  charge: ServerFunction.make("charge", {
    payload: {},
    success: Schema.Void,
    run: () => Effect.asVoid(accounts.modify("victim", (account) => ({ ...account, cents: -account.cents })))
  }),
  count: ServerQuery.make("count", {
    payload: {},
    success: Schema.Int,
    run: () => Effect.map(accounts.totals.ofBank.get("victim's bank"), ({ count }) => count)
  })
}
const { charge, count, fail, signUp } = Collections.remote(app)

it("an end user gets the reason of a function's or a query's error, and only the log gets the details", () => {
  const log: Array<unknown> = []
  return run(
    Effect.gen(function* () {
      const backend = Layer.succeedContext(yield* Layer.build(MemoryBackend.layer()))
      const locally = Effect.provideContext(yield* Layer.build(Store.layer(backend)))
      const token = Redacted.make("administrator")
      const login = Login.make({ authenticate: () => Effect.undefined, permissions: { nobody: { functions: ["*"] } } })
      const server = yield* Layer.build(
        Layer.provide(StoreServer.layerWith(app, { port: 0, login, token }), Store.layer(backend))
      )
      const url = `ws://127.0.0.1:${portOf(server)}`
      const asVisitor = Effect.provideContext(yield* Layer.build(Client.layer(app, url)))
      const redactedReason = (call: Effect.Effect<unknown, unknown, Collections.Remote>) =>
        Effect.map(asVisitor(reasonOf(call)), (reason) => {
          expect(inspect(reason, { depth: null }).replaceAll(/^\s+at .*/gm, "")).not.toMatch(/victim|7777/)
          return reason
        })

      yield* locally(accounts.set("victim", { email: "a@b", cents: 7777 }))
      const duplicateEmail = signUp({ email: "a@b", cents: 0 })
      expect(yield* redactedReason(duplicateEmail)).toMatchObject({ _tag: "NotUnique", index: "email" })
      expect((yield* redactedReason(charge({})))._tag).toBe("InvalidInput")
      // The store finds this overflow only in the commit.
      expect((yield* redactedReason(signUp({ email: "", cents: Number.MAX_SAFE_INTEGER })))._tag).toBe("InvalidInput")
      expect((yield* Effect.provide(reasonOf(duplicateEmail), Client.layer(app, url, { token }))).message).toContain(
        "victim"
      )

      for (const reason of ["Unavailable", "LimitExceeded"] as const)
        expect((yield* redactedReason(fail({ reason })))._tag).toBe(reason)
      // Calls and live queries are retried after this reason, so a client would get it only much later.
      expect((yield* redactedReason(Effect.flip(redactErrors("fail")(failures.CommitUnknown))))._tag).toBe(
        "CommitUnknown"
      )

      const once = (cents: number) => signUp({ email: "", cents }, { idempotencyKey: "k" })
      yield* asVisitor(once(1))
      expect((yield* redactedReason(once(2))).message).toContain("same idempotency key")

      // A process without the total writes an entry that the total can't count.
      yield* locally(DMap.make("accounts", plain).set("victim", { email: "a@b", cents: 0 }, { timeToLive: "1 hour" }))
      for (const call of [count({}), Stream.runDrain(count.live({}))])
        expect((yield* redactedReason(call))._tag).toBe("Undecodable")
      for (const tag of ["NotUnique", "Undecodable"]) expect(log.join("\n")).toMatch(new RegExp(`${tag}.*victim`))
    }).pipe(
      Effect.provide(Logger.layer([Logger.make(({ message }) => void log.push(message))])),
      Effect.provideService(References.MinimumLogLevel, "Warn")
    )
  )
})
