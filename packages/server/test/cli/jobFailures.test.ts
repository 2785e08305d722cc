/** `weft job show`, which has only the stored Schemas. */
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

it("shows a job with the stack and the typed error of each attempt", () =>
  run(
    Effect.gen(function* () {
      const file = path.join(yield* directory, "desk.weft")
      const fail = Effect.andThen(mails.add("ada", { id: "m1" }), Effect.flip(mails.process(sendMail)))
      yield* Effect.provide(fail, [Store.layer(FileBackend.layer({ path: file })), Logger.layer([])])
      const show = (...args: ReadonlyArray<string>) =>
        Effect.promise(() => runWeft({ WEFT_STORE: `file:${file}` })("job", "show", "mails", ...args))
      expect((yield* show("m1")).printed).toMatch(/state +dead.*Attempt 1 began.*sendMail.*552/s)
      expect(JSON.parse((yield* show("m1", "--json")).printed)).toMatchObject({
        value: "ada",
        failures: [{ attempt: 1, error: { _tag: "Bounced", code: 552 } }]
      })
      expect((yield* show("m2")).exitCode).toBe(2)
    })
  ))

it("shows the group and the flow of a job, and why it is dead without an attempt", () =>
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
