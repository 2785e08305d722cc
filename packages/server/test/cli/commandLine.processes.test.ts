/** Runs the commands of docs/operations/command-line.md, and compares what they print, also for failures. */
import { spawnSync } from "node:child_process"
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Schema from "effect/Schema"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { DJobs, DMap, DQueue, DTopic, Store, Tx } from "@weft/domain"
import * as FileBackend from "@weft/backends/FileBackend"
import { Backend } from "@weft/domain/Backend"
import { prefixEnd } from "@weft/domain/core/keys/Key"
import { prefixes } from "@weft/domain/core/sessions/SessionCells"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"
import { table } from "../../src/cli/output.ts"
import { type Result, runWeft, withoutWait } from "../support/runWeft.ts"
import { serve } from "../support/served.ts"

const directory = fs.mkdtempSync(path.join(os.tmpdir(), "weft-cli-"))
afterAll(() => fs.rmSync(directory, { recursive: true, force: true }))

const file = path.join(directory, "desk.weft")
const environment = { WEFT_STORE: `file:${file}` }

const run = runWeft(environment)

/** Runs `weft` in a process of its own, for commands that start another program. */
const runInSubprocess = (...args: ReadonlyArray<string>): Result => runInto("pipe", ...args)

/** Like `runApart`, but can send the output to an open file. */
const runInto = (output: "pipe" | number, ...args: ReadonlyArray<string>): Result => {
  const program = path.join(import.meta.dirname, "../../src/weft.ts")
  const env = { ...process.env, ...environment }
  const done = spawnSync(process.execPath, ["--no-warnings", program, ...args], {
    env,
    encoding: "utf8",
    stdio: ["ignore", output, "pipe"]
  })
  return { printed: (done.stdout ?? "").trimEnd(), errors: withoutWait(done.stderr), exitCode: done.status ?? -1 }
}

/** Splits a line as a shell does, without variables. */
const words = (line: string): ReadonlyArray<string> =>
  Array.from(line.matchAll(/'([^']*)'|(\S+)/g), ([, quoted, plain]) => quoted ?? plain!)

/** Each command of the guide with the lines below it. */
const examples = (): ReadonlyArray<{ readonly command: string; readonly printed: string }> => {
  const guide = fs.readFileSync(path.join(import.meta.dirname, "../../../../docs/operations/command-line.md"), "utf8")
  return Array.from(guide.matchAll(/^```console\n(.*?)^```/gms), ([, block]) => block!)
    .flatMap((block) => block.split(/^\$ /m).slice(1))
    .map((example) => {
      const [command, ...lines] = example.trimEnd().split("\n")
      return { command: command!, printed: lines.join("\n") }
    })
}

const users = DMap.make("users", { key: Schema.String, value: Schema.Struct({ name: Schema.String, age: Schema.Int }) })
const inbox = DQueue.make("inbox", { value: Schema.String })
const mails = DJobs.make("mails", { value: Schema.String })
const news = DTopic.make("news", { value: Schema.String })
const tasks = StoreTupleSpace.make("tasks", { tuple: Schema.Tuple([Schema.String, Schema.Int]) })

/** The program of the guide. */
const program = Effect.gen(function* () {
  yield* users.set("ada", { name: "Ada", age: 36 })
  yield* inbox.offer("hello")
  yield* mails.add("welcome", { id: "m1" })
  yield* news.publish("we are open")
  yield* tasks.out(["square", 3])
})

describe("the command line", () => {
  beforeAll(() => Effect.runPromise(Effect.provide(program, Store.layer(FileBackend.layer({ path: file })))))

  it("drops a collection only when that is confirmed", async () => {
    await run("set", "--create", "scratch", "a", "1")
    expect(await run("drop", "scratch")).toMatchObject({ exitCode: 1, errors: expect.stringContaining("--yes") })
    expect((await run("get", "scratch", "a")).printed).toBe("1")
    expect((await run("drop", "scratch", "--yes", "--json")).printed).toBe('{"collection":"scratch","removed":2}')
    expect((await run("list")).printed).not.toContain("scratch")
    expect((await run("drop", "scratch", "--yes")).exitCode).toBe(2)
  })

  it("ignore-new-fields needs --yes, and a collection with workers", async () => {
    const offer = DQueue.make("refunds", { value: Schema.Int }).offer(1)
    await Effect.runPromise(Effect.provide(offer, Store.layer(FileBackend.layer({ path: file }))))
    expect((await run("ignore-new-fields", "refunds")).exitCode).toBe(1)
    expect((await run("ignore-new-fields", "refunds", "--yes", "--json")).printed).toBe('{"collection":"refunds"}')
    await run("drop", "refunds", "--yes")
    expect((await run("ignore-new-fields", "refunds", "--yes")).exitCode).toBe(2)
  })

  it("clear-reports removes the stored reports, but only with --yes", async () => {
    const visit = Tx.transactWith(Effect.void, { label: "visit" })
    await Effect.runPromise(
      Effect.provide(visit, Store.layer(FileBackend.layer({ path: file }), { reportInterval: 10_000 }))
    )
    expect((await run("clear-reports")).exitCode).toBe(1)
    expect((await run("clear-reports", "--yes", "--json")).printed).toMatch(/^{"removed":[1-9]/)
  })

  it("prints what the guide says", async () => {
    const found = examples()
    expect(found.length).toBeGreaterThan(10)
    for (const { command, printed } of found) {
      const [, ...args] = words(command)
      const result = args[1] === "run" ? runInSubprocess(...args) : await run(...args)
      expect({ command, ...result }).toEqual({ command, printed, errors: "", exitCode: 0 })
    }
  })

  it("an export of a store and its import into another one give the same collections", async () => {
    await run("job", "add", "mails", "again")
    const { errors, printed: text } = await run("export")
    expect(errors).toContain("Left out: tuple spaces (tasks)")
    expect(text).toContain('{"collection":"mails"}')
    const copy = path.join(directory, "copy.ndjson")
    fs.writeFileSync(copy, text)
    const other = ["--store", `file:${path.join(directory, "other.weft")}`]
    expect((await run("import", copy, ...other)).exitCode).toBe(0)
    expect((await run("export", ...other)).printed).toBe(text)
  })

  it("refuses set on a map until its unique index is dropped, and range selects keys by --prefix", async () => {
    const other = path.join(directory, "indexed.weft")
    const store = ["--store", `file:${other}`]
    const emails = DMap.indexed("emails", {
      key: Schema.String,
      value: Schema.String,
      indexes: {
        email: { key: Schema.String, of: (email) => [email], unique: true },
        length: { key: Schema.Int, of: (email) => [email.length] }
      }
    })
    const pairs = DMap.make("pairs", { key: Schema.Tuple([Schema.BigInt, Schema.String]), value: Schema.Int })
    const fill = Effect.all([emails.set("1:ada", "a"), pairs.set([1n, "a"], 1), pairs.set([2n, "a"], 2)])
    await Effect.runPromise(Effect.provide(fill, Store.layer(FileBackend.layer({ path: other }))))
    const refused = await run("set", "emails", "2:bob", "a", ...store)
    expect(refused).toMatchObject({ exitCode: 1, errors: expect.stringContaining('has the unique index "email"') })
    const [, id] = /--drop (\d+)/.exec(refused.errors)!
    expect((await run("indexes", "emails", "--drop", id!, ...store)).printed).toContain("dropped")
    expect(JSON.parse((await run("indexes", "emails", "--json", ...store)).printed)).toMatchObject({ name: "length" })
    const written = await run("set", "emails", "2:bob", "a", ...store)
    expect(written).toMatchObject({ exitCode: 0, errors: expect.stringContaining('index "length"') })
    const found = async (name: string, prefix: string) =>
      JSON.parse((await run("range", name, "--prefix", prefix, "--json", ...store)).printed).value
    expect([await found("emails", "2"), await found("pairs", '["2"]')]).toEqual(["a", 2])
  })

  it("job retry of a waiting job names the states that can be retried", async () => {
    await run("job", "add", "mails", "hello", "--id", "waits")
    expect(await run("job", "retry", "mails", "waits")).toMatchObject({
      exitCode: 2,
      errors: expect.stringContaining("No delayed, completed, dead or cancelled job")
    })
    expect((await run("job", "remove", "mails", "waits")).exitCode).toBe(0)
  })

  it("adds jobs that wait for their group or for a child", async () => {
    await run("job", "add", "mails", "a", "--id", "first", "--group", "g")
    await run("job", "add", "mails", "b", "--id", "second", "--group", "g")
    await run("job", "add", "mails", "c", "--id", "parent", "--child", "mails/second")
    const { printed } = await run("job", "list", "mails", "--state", "blocked", "--json")
    expect(printed).toMatch(/^\{"id":"parent".*\n\{"id":"second","group":"g"/)
    expect((await run("job", "remove", "mails", "parent", "first", "second")).exitCode).toBe(0)
  })

  it("cancels a job, pauses its queue and changes its limits", async () => {
    const controls = async (...words: ReadonlyArray<string>) =>
      JSON.parse((await run("job", ...words, "mails", "--json")).printed) as unknown
    await run("job", "add", "mails", "a", "--id", "unwanted", "--timeout", "1 minute")
    expect((await run("job", "cancel", "mails", "unwanted")).exitCode).toBe(0)
    expect((await run("job", "cancel", "mails", "unwanted")).exitCode).toBe(2)
    expect((await run("job", "remove", "mails", "unwanted")).exitCode).toBe(0)
    expect(await controls("pause")).toEqual({ paused: true })
    expect(await controls("pause", "--for", "1 hour")).toHaveProperty("heldUntil")
    await controls("limits", "--rate", "5", "--per", "1 minute")
    const rateLimit = { max: 5, perMillis: 60_000 }
    expect(await controls("limits", "--max-active", "none")).toMatchObject({ maxActive: null, rateLimit })
    await controls("limits", "--reset")
    const counts = { waiting: 0, delayed: 0, blocked: 0, active: 0 }
    expect(await controls("pause", "--group", "ada")).toEqual({ group: "ada", paused: true, ...counts })
    expect(await controls("resume")).toEqual({ paused: false })
    expect(await controls("groups")).toEqual({ group: "ada", paused: true, ...counts })
  })

  it("replaces a job, explains a missing result, and retries or removes all jobs in a state", async () => {
    const added = await run("job", "add", "mails", "a", "b", "--id", "twice", "--on-duplicate", "replace")
    expect(added).toMatchObject({ printed: "twice\ntwice", errors: expect.stringContaining("replaced") })
    await run("job", "cancel", "mails", "twice")
    const refusal = { exitCode: 2, errors: expect.stringContaining("was cancelled") }
    expect(await run("job", "result", "mails", "twice")).toMatchObject(refusal)
    expect((await run("job", "retry-all", "mails", "--state", "cancelled")).printed).toBe("1")
    await run("job", "cancel", "mails", "twice")
    expect((await run("job", "remove-all", "mails", "--state", "cancelled")).printed).toBe("1")
  })

  it("sets and lists schedules", async () => {
    const start = ["--start", "2100-01-01T00:00Z"]
    await run("job", "repeat", "mails", "daily", "0 7 * * *", "a", "--zone", "Europe/Berlin", ...start)
    await run("job", "repeat", "mails", "often", "5 minutes", "b", "--catch-up", "7 days", ...start)
    await run("job", "repeat", "mails", "unix", "0 0 */2 * 1", "c", ...start)
    expect((await run("job", "repeat", "mails", "wrong", "soon", "c")).errors).toContain("neither an interval nor")
    expect((await run("job", "repeat", "mails", "wrong", "0 0 L * *", "c")).errors).toContain("`L`")
    expect((await run("job", "schedules", "mails", "--json")).printed.split("\n")).toEqual([
      '{"id":"daily","times":"0 7 * * * Europe/Berlin","next":"2100-01-01T06:00:00.000Z","skipped":0,"value":"a"}',
      '{"id":"often","times":"every 5m, catches up 7d","next":"2100-01-01T00:00:00.000Z","skipped":0,"value":"b"}',
      expect.stringContaining('if both day fields match","next":"2100-01-11T00:00:00.000Z"')
    ])
    expect((await run("job", "remove", "mails", "daily", "often", "unix")).exitCode).toBe(0)
  })

  it("job list shows a job with an infinite delay as never", async () => {
    await run("job", "add", "mails", "hello", "--id", "never", "--delay", "Infinity")
    expect(await run("job", "list", "mails", "--state", "delayed", "--json")).toEqual({
      exitCode: 0,
      errors: "",
      printed: '{"id":"never","attempts":0,"since":"never","value":"hello"}'
    })
    expect((await run("job", "remove", "mails", "never")).exitCode).toBe(0)
  })

  it("an entry keeps its expiry time when it is set", async () => {
    const holdsFile = path.join(directory, "holds.weft")
    const holds = DMap.make("holds", { key: Schema.String, value: Schema.String, timeToLive: "1 hour" })
    await Effect.runPromise(Effect.provide(holds.set("7a", "Ada"), Store.layer(FileBackend.layer({ path: holdsFile }))))
    const other = ["--store", `file:${holdsFile}`]
    const before = (await run("export", ...other)).printed
    expect(before).toContain("expiresMillis")
    expect(await run("set", "holds", "7a", "Bob", ...other)).toEqual({ printed: "", errors: "", exitCode: 0 })
    expect((await run("export", ...other)).printed).toBe(before.replace("Ada", "Bob"))
  })

  it.runIf(fs.existsSync("/dev/full"))("an export to a full disk says that it is not complete", () => {
    const full = fs.openSync("/dev/full", "w")
    const { errors, exitCode } = runInto(full, "export")
    fs.closeSync(full)
    expect(exitCode).toBe(1)
    expect(errors).toContain("not complete")
    expect(errors).toContain("ENOSPC")
  })

  it("a backup can be restored", async () => {
    const backup = path.join(directory, "desk.bak")
    expect((await run("backup", backup)).exitCode).toBe(0)
    await run("delete", "users", "ada")
    const refused = await run("restore", backup)
    expect(refused.errors).toContain("--replace")
    expect((await run("get", "users", "ada")).exitCode).toBe(2)
    expect((await run("restore", backup, "--replace")).exitCode).toBe(0)
    expect(JSON.parse((await run("get", "users", "ada", "--json")).printed)).toEqual({ name: "Ada", age: 36 })
  })

  it("tuple take prints the tuple before it closes the store", async () => {
    const backend = MemoryBackend.make()
    const served = Layer.succeed(Backend, backend)
    const tasks = StoreTupleSpace.make("tasks", { tuple: Schema.Tuple([Schema.String]) })
    // A command that waits has a session, which it ends when it closes the store.
    const sessions: Array<number> = []
    const { exists } = prefixes
    const onPrint = () => void sessions.push(backend.sync!.range({ start: exists, end: prefixEnd(exists) }).length)
    const taking = Effect.gen(function* () {
      const port = yield* serve({}, served)
      yield* tasks.out(["first"])
      const take = runWeft({ WEFT_STORE: `weft://127.0.0.1:${port}` }, onPrint)(
        "tuple",
        "take",
        "tasks",
        "next",
        "--wait"
      )
      while ((yield* tasks.interests).length === 0) yield* Effect.sleep(5)
      yield* tasks.out(["next"])
      return yield* Effect.promise(() => take)
    })
    const { printed } = await taking.pipe(Effect.provide(Store.layer(served)), Effect.scoped, Effect.runPromise)
    expect({ printed, sessions }).toEqual({ printed: '["next"]', sessions: [1] })
  })

  it("asks the server in WEFT_STORE for its status", async () => {
    const asked = Effect.flatMap(serve({}), (port) =>
      Effect.promise(() => runWeft({ WEFT_STORE: `weft://127.0.0.1:${port}` })("status"))
    )
    const { errors, printed } = await asked.pipe(Effect.scoped, Effect.runPromise)
    expect(errors).toBe("")
    expect(printed).toContain("inproc")
  })

  it("range warns when it stops at its default limit of 100", async () => {
    const many = DMap.make("many", { key: Schema.Int, value: Schema.Int })
    const entries = Array.from({ length: 101 }, (_, i) => [i, i] as const)
    await Effect.runPromise(Effect.provide(many.setMany(entries), Store.layer(FileBackend.layer({ path: file }))))
    expect((await run("range", "many")).errors).toContain("Stopped after 100. If there are more, add --limit")
    expect(await run("range", "many", "--from", "100")).toMatchObject({ errors: "" })
    expect((await run("range", "many", "--limit", "200")).printed.split("\n")).toHaveLength(102)
  })

  it("prints a table of any length", () => {
    const rows = Array.from({ length: 200_000 }, (_, key) => ({ key }))
    expect(table(rows).endsWith("\n199999")).toBe(true)
  })

  it("escapes characters that would control the terminal, or look like another row", () => {
    const name = "a\u001b[2J\nb\u009b\u202e"
    expect(table([{ name }])).toBe("name\na\\u001b[2J\\u000ab\\u009b\\u202e")
  })

  it("prints completions for a shell", async () => {
    expect((await run("--completions", "bash")).printed).toContain("weft")
  })

  it("says what is wrong, and exits with the code that the guide documents", async () => {
    const typo = path.join(directory, "dsek.weft")
    const failures = [
      [["get", "users", "eve"], 2, "no key eve"],
      [["delete", "users", "eve"], 2, "none"],
      [["get", "usres", "ada"], 1, "users"],
      [["set", "plans", "monday", "[]"], 1, "--create"],
      [["get", "inbox", "ada"], 1, "DQueue"],
      [["set", "users", "eve", '{ "name": "Eve" }'], 1, "age"],
      [["queue", "take", "users"], 1, "inbox"],
      [["set", "ids", "a", '{ "id": 9007199254740993 }', "--create"], 1, '"9007199254740993" would be rounded'],
      [["tuple", "take", "tasks", "_", "9007199254740993"], 1, '"9007199254740993" would be rounded'],
      [["list", "--store", "nowhere:x"], 1, "no store called"],
      [["serve", "memory", "--port", "0", "--http-port", "99999"], 1, "65535"],
      [["serve", "weft://secret@host"], 1, "weft://host is a server, so nothing was started"],
      [["list", "--store", `file:${typo}`], 1, "no file"],
      [["lock", "run", "/reports", "--", "no-such-program"], 1, "no such program. The lock is free again"],
      [["lock", "run", "/reports", "--", "sh", "-c", "kill -9 $$"], 137, ""]
    ] as const
    for (const [args, exitCode, message] of failures) {
      const result = await run(...args)
      expect({ args, exitCode: result.exitCode }).toEqual({ args, exitCode })
      expect(result.errors).toContain(message)
    }
    expect(fs.existsSync(typo)).toBe(false)
  })
})
