/**
 * Tests `weft job`: `show`, `list`, `add`, `change` and the bulk commands. They use the stored Schemas, without the
 * application's code.
 */
import * as path from "node:path"
import { Effect, Logger, Schedule, Schema } from "effect"
import { expect, it } from "vitest"
import * as FileBackend from "@weft/backends/FileBackend"
import { DJobs, Store } from "@weft/domain"
import { runWeft } from "../support/runWeft.ts"
import { run } from "../support/served.ts"
import { directory } from "../support/serveProcess.ts"

class Bounced extends Schema.TaggedError<Bounced>()("Bounced", { code: Schema.Int }) {}

const mails = DJobs.make("mails", { value: Schema.String, error: Bounced, retry: Schedule.recurs(0) })

function sendMail() {
  return Effect.fail(new Bounced({ code: 552 }))
}

it("job show prints the stack and the typed error of each attempt", () =>
  run(
    Effect.gen(function* () {
      const file = path.join(yield* directory, "desk.weft")
      const fail = Effect.andThen(mails.add("ada", { id: "m1" }), Effect.flip(mails.process(sendMail)))
      yield* Effect.provide(fail, [Store.layer(FileBackend.layer({ path: file })), Logger.layer([])])
      const show = (...args: ReadonlyArray<string>) =>
        Effect.promise(() => runWeft({ WEFT_STORE: `file:${file}` })("job", "show", "mails", ...args))
      expect((yield* show("m1")).printed).toMatch(/state +dead.*Attempt 1\b.*sendMail.*552/s)
      expect(JSON.parse((yield* show("m1", "--json")).printed)).toMatchObject({
        value: "ada",
        failures: [{ attempt: 1, error: { _tag: "Bounced", code: 552 } }]
      })
      expect((yield* show("m2")).exitCode).toBe(2)
    })
  ))

it("job show prints group, children and parents, and that a job is dead because its child was removed", () =>
  run(
    Effect.gen(function* () {
      const file = path.join(yield* directory, "desk.weft")
      const orphan = Effect.all([
        mails.add("ada", { id: "child" }),
        mails.add("bob", { id: "parent", group: "shop", children: [mails.ref("child")] }),
        mails.add("eve", { id: "root", children: [mails.ref("parent")] }),
        mails.remove("child")
      ])
      yield* Effect.provide(orphan, [Store.layer(FileBackend.layer({ path: file })), Logger.layer([])])
      const weft = runWeft({ WEFT_STORE: `file:${file}` })
      const { printed } = yield* Effect.promise(() => weft("job", "show", "mails", "parent"))
      expect(printed).toMatch(/state +dead\ngroup +shop\nchildren +1\nparents .*root.*failure .*"child".*was removed/s)
    })
  ))

it("job list, retry-all and cancel-all apply their filters, and tables truncate long values", () =>
  run(
    Effect.gen(function* () {
      const file = path.join(yield* directory, "desk.weft")
      const fill = Effect.all([
        mails.add("x".repeat(5_000), { id: "long", group: "shop" }),
        Effect.flip(mails.process(sendMail)),
        mails.addMany(["a", "b"].map((id) => ({ id, value: id, group: id })))
      ])
      yield* Effect.provide(fill, [Store.layer(FileBackend.layer({ path: file })), Logger.layer([])])
      const job = (command: string, ...args: ReadonlyArray<string>) =>
        Effect.promise(() => runWeft({ WEFT_STORE: `file:${file}` })("job", command, "mails", ...args))
      expect((yield* job("list", "--failed")).printed).toMatch(/^id .*\nlong +dead +shop .* x{1,200}…$/)
      expect(JSON.parse((yield* job("list", "--group", "shop", "--json")).printed).value).toHaveLength(5_000)
      expect((yield* job("remove-all")).exitCode).toBe(1)
      expect((yield* job("retry-all", "--state", "dead", "--finished-before", "2001-01-01")).printed).toBe("0")
      expect((yield* job("retry-all", "--state", "dead", "--error", "Bounced", "--json")).printed).toBe("1")
      expect((yield* job("cancel-all", "--group", "a")).printed).toBe("1")
      expect((yield* job("retry-all", "--flow", "a")).printed).toBe("1")
    })
  ))

it("reschedules a job by `job add` and by `job change`", () =>
  run(
    Effect.gen(function* () {
      const file = path.join(yield* directory, "desk.weft")
      const store = Store.layer(FileBackend.layer({ path: file }))
      const job = (...args: ReadonlyArray<string>) =>
        Effect.promise(() => runWeft({ WEFT_STORE: `file:${file}` })("job", ...args))
      const delayed = Effect.map(Effect.provide(mails.list("delayed"), store), (all) =>
        all.map(({ priority, readyMillis }) => [new Date(readyMillis).getUTCFullYear(), priority])
      )
      yield* Effect.provide(mails.add("ada", { id: "m1" }), store)
      yield* job("add", "mails", "bob", "--id", "m1", "--on-duplicate", "replace", "--at", "2100-01-31T07:00Z")
      expect(yield* delayed).toEqual([[2100, 0]])
      yield* job("change", "mails", "m1", "--at", "2200-01-31T07:00Z", "--priority", "2")
      expect(yield* delayed).toEqual([[2200, 2]])
      expect((yield* job("change", "mails", "m2", "--priority", "2")).exitCode).toBe(2)
    })
  ))
