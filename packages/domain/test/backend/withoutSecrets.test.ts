/** What is left of the errors of libraries, and of the application's own, when they are stored or logged. */
import { inspect } from "node:util"
import { DrizzleQueryError } from "drizzle-orm"
import { Cause, Data, DateTime, Effect, HashMap, Option, Redacted, Result, Schema } from "effect"
import { HttpClientError, HttpClientRequest, HttpClientResponse } from "effect/http"
import { DatabaseError } from "pg"
import { describe, expect, it } from "vitest"
import { describeCause, messageOf } from "../../src/data/leases/describeCause.ts"
import { failureOf } from "../../src/work/jobs/stored/outputs/failureOf.ts"
import { causeWithoutSecrets, errorWithoutSecrets, typedErrorWithoutSecrets } from "../../src/backend/withoutSecrets.ts"

const secret = "made-up-5c1e07"
const config = { url: "https://bank.example", headers: { "X-Shop": secret } }
const response = { status: 503, config, data: secret }
const axios = () => Object.assign(new Error("Unavailable"), { code: "ERR_BAD_RESPONSE", config, response })
const plain = { message: "Unavailable", status: 503, options: { password: secret } }

class Declined extends Data.TaggedError("Declined")<Record<string, unknown>> {}
class Money extends Schema.Class<Money>("Money")({ cents: Schema.Int }) {}

const request = HttpClientRequest.post("https://bank.example/charges").pipe(
  HttpClientRequest.setHeader("x-shop", secret),
  HttpClientRequest.bodyText(secret)
)
const answer = HttpClientResponse.fromWeb(request, new Response(secret, { status: 503, headers: { "x-s": secret } }))

/** An error, and what its description must still say. */
const thrownBy = (f: () => unknown) => Result.merge(Result.try(f))

const errors: Record<string, readonly [unknown, ...Array<string>]> = {
  "an error with its request": [axios(), "Unavailable", "ERR_BAD_RESPONSE", "503", "config, response", "at axios"],
  "a secret at the top level": [Object.assign(new Error("Invalid URL"), { input: secret }), "Invalid URL", "input"],
  "a status in a hidden response": [
    Object.defineProperty(new Error("No"), "response", { value: { statusCode: 429, secret } }),
    "429"
  ],
  "an error of pg": [
    Object.assign(new DatabaseError("duplicate key", 0, "error"), { code: "23505", detail: secret, table: "users" }),
    "23505",
    "users"
  ],
  "an error of Effect's client": [
    new HttpClientError.HttpClientError({ reason: new HttpClientError.StatusCodeError({ request, response: answer }) }),
    "503",
    "POST https://bank.example/charges"
  ],
  "a cause of fetch": [new TypeError("fetch failed", { cause: axios() }), "fetch failed", "ERR_BAD_RESPONSE"],
  "an UnknownError": [new Cause.UnknownError(plain), "Unavailable", "503"],
  "an AggregateError": [new AggregateError([axios(), plain], "All failed"), "All failed", "ERR_BAD_RESPONSE"],
  "a plain object": [plain, "Unavailable", "503"],
  "a plain object without a message": [{ code: 7, token: secret }, "7", "token"],
  "an array": [[plain], "503"],
  "the cause of an own error": [new Declined({ invoice: "i-47", cause: plain }), "i-47", "Unavailable"],
  "a field of an own error": [new Declined({ invoice: "i-47", why: axios() }), "i-47", "ERR_BAD_RESPONSE"],
  "a response in an own error": [new Declined({ got: response, raw: answer }), "503"],
  "containers in an own error": [
    new Declined({
      all: [{ one: Option.some(axios()) }, new Map([[1, axios()]]), HashMap.make([1, axios()]), Cause.die(plain)],
      call: Object.assign(() => {}, { config })
    }),
    "Unavailable"
  ],
  "a tagged struct": [{ _tag: "Declined", invoice: "i-47", error: plain }, "i-47"],
  "a password in a message": [new Error(`No: https://ada:${secret}@bank.example/a`), "ada:<redacted>@bank.example/a"],
  "a key in a query": [new Error(`No: https://a.example/?page=2&api_key=${secret}&q=1`), "page=2", "q=1"],
  "a URL": [new Declined({ url: new URL(`https://a.example/?token=${secret}`) }), "a.example"],
  "a token as the user of a URL": [thrownBy(() => new Request(`https://${secret}@a.example/b`)), "@a.example/b"],
  "a password with a slash": [thrownBy(() => new Request(`https://ada:a/${secret}@a.example`)), "ada:<redacted>@a"],
  "a header that fetch refuses": [thrownBy(() => new Headers({ "x-key": `${secret}\nx` })), "invalid header value"],
  "the parameters of Drizzle": [new DrizzleQueryError("select $1", [`a\n${secret}`]), "select $1"],
  "a short name of a password": [new Error(`GET /a?pwd=${secret}&page=2`), "page=2"],
  "a header in a message": [`"Bearer ${secret}" is an invalid header value`, "invalid header value"]
}

describe("an error loses its secrets, and keeps what helps", () => {
  it.each(Object.entries(errors))("%s", (_, [error, ...kept]) => {
    for (const cause of [Cause.fail(error), Cause.die(error)]) {
      const shown = causeWithoutSecrets(cause)
      const dump = inspect(shown, { depth: null, showHidden: true })
      for (const text of [describeCause(cause), messageOf(cause), Cause.pretty(shown), JSON.stringify(shown), dump])
        expect(text).not.toContain(secret)
      for (const text of kept) expect(describeCause(cause)).toContain(text)
    }
  })
})

it("leaves an own error as it is, with all its data", () => {
  const cause = Cause.fail(
    new Declined({
      message: "Basic authentication failed: a Bearer token is missing",
      lines: [{ message: "too dear", price: new Money({ cents: 5 }), tags: new Set(["a"]) }],
      times: [new Date(0), DateTime.makeZonedUnsafe(0, { timeZone: "Europe/Berlin" })],
      rest: [Option.some(1n), Redacted.make(secret), new Uint8Array(2), HashMap.make([1, 2])]
    })
  )
  expect(causeWithoutSecrets(cause)).toBe(cause)
})

it("keeps the class of an own error and the frames of its cause, and does not change the original", () => {
  const error = new Declined({ cause: axios() })
  const cause = Effect.runSync(Effect.flip(Effect.sandbox(Effect.withSpan(Effect.fail(error), "charge"))))
  expect(Cause.squash(causeWithoutSecrets(cause))).toBeInstanceOf(Declined)
  expect(Cause.pretty(causeWithoutSecrets(cause))).toContain("at charge")
  expect(error.cause).toHaveProperty("config", config)
})

it("leaves a URL with a port and an @ in its path", () => {
  for (const url of ["http://a.example:8080/users/@me", "http://[::1]:80/a@b", "https://a.example/@ada"])
    expect(errorWithoutSecrets(url)).toBe(url)
})

it("hides the credentials in a text that a typed error has as its defect, and in no other", () => {
  const text = `https://ada:${secret}@a.example`
  const schema = Schema.Struct({ cause: Schema.Defect(), data: Schema.Unknown, text: Schema.String })
  const error = typedErrorWithoutSecrets(schema, { cause: text, data: text, text })
  expect(error).toEqual({ cause: "https://ada:<redacted>@a.example", data: text, text })
})

it("survives cycles, long chains and getters that throw", () => {
  const cyclic = axios()
  cyclic.cause = cyclic
  expect(messageOf(Cause.fail(cyclic))).toBe("Error: Unavailable")
  const chain = Array.from({ length: 20_000 }).reduce((cause) => ({ message: "again", cause }), plain)
  expect(errorWithoutSecrets(chain)).toMatchObject({ message: "again" })
  const hostile = Object.defineProperty(axios(), "message", { get: () => JSON.parse("") })
  expect(errorWithoutSecrets(hostile)).toBe("Error without a readable message")
})

it("hides the credentials in a text that an older release has stored", () => {
  const text = `Fields of Error: {"Authorization":"Bearer ${secret}"}`
  const hidden = 'Fields of Error: {"Authorization":"Bearer <redacted>"}'
  const texts = { message: text, cause: text }
  const stored = { ...texts, attempt: 1, isCrash: false, started: 0, finished: 0, session: "s" }
  expect(failureOf(undefined as never, "a", stored, undefined)).toMatchObject({ message: hidden, cause: hidden })
})

describe("a typed error", () => {
  class Failed extends Schema.TaggedError<Failed>()("Failed", {
    sent: Schema.Struct({ headers: Schema.Array(Schema.String) }),
    why: Schema.optional(Schema.Defect()),
    error: Schema.Unknown,
    data: Schema.Unknown,
    all: Schema.Array(Schema.Option(Schema.suspend(() => Schema.ErrorInstance())))
  }) {}
  const schema = Schema.Union([Schema.TaggedStruct("Other", { sent: Schema.Defect() }), Failed])
  const declared = { sent: { headers: ["accept"] }, data: { line: 3 } }

  it("loses secrets only where its Schema allows anything", () => {
    const all = [Option.some(new Error("No", { cause: plain }))]
    const error = typedErrorWithoutSecrets(schema, new Failed({ ...declared, why: plain, error: plain, all }))
    const json = Schema.encodeSync(Schema.toCodecJson(schema))(error)
    expect(JSON.stringify(json)).not.toContain(secret)
    expect(json).toMatchObject({ ...declared, why: { status: 503 }, error: { message: "Unavailable" } })
  })

  it("stays as it is without a foreign error", () => {
    const error = new Failed({ ...declared, error: "late", all: [] })
    expect(typedErrorWithoutSecrets(schema, error)).toBe(error)
  })
})
