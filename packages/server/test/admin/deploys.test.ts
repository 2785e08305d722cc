/** Tests the tools for a deploy of workflows: `weft workflow check` and `release`, and the stacks of defects. */
import { execFileSync } from "node:child_process"
import * as fs from "node:fs"
import * as path from "node:path"
import { Cause, Effect, Exit, Layer, Redacted } from "effect"
import { expect, it } from "vitest"
import * as FileBackend from "@weft/backends/FileBackend"
import { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import { until } from "@weft/domain/test/until"
import * as Permissions from "../../src/auth/Permissions.ts"
import { runWeft } from "../support/runWeft.ts"
import { run, serve } from "../support/served.ts"
import { directory } from "../support/serveProcess.ts"
import {
  deploy,
  first,
  Invoice,
  invoiceQueue as queue,
  oldName,
  ran,
  readsNothing,
  stopOrders,
  workflows
} from "./invoices.ts"
import { loggedIn, served } from "./servedDashboard.ts"
import { openShop } from "./shop.ts"

const [token, users] = [Redacted.make("root"), { ada: Redacted.make("ada") }]

const fixture = path.join(import.meta.dirname, "invoices.ts")

const weftAt =
  (environment: Readonly<Record<string, string>>) =>
  (line: string, ...more: Array<string>) =>
    Effect.promise(() => runWeft(environment)(...line.split(" "), ...more))

const onFile = Effect.map(directory, (folder) => {
  const file = path.join(folder, "shop.weft")
  return { folder, backend: FileBackend.layer({ path: file }), weft: weftAt({ WEFT_STORE: `file:${file}` }) }
})

const onServer = Effect.gen(function* () {
  const backend = Layer.succeed(Backend, MemoryBackend.make())
  const port = yield* serve({ token, users }, backend)
  return { backend, weft: weftAt({ WEFT_STORE: `weft://127.0.0.1:${port}`, WEFT_TOKEN: "ada" }) }
})

/** Returns the arguments that a shell would pass to `weft`. */
const pasted = (command: string): Array<string> =>
  execFileSync("/bin/sh", ["-c", `weft() { printf '%s\\n' "$@"; }; ${command}`], { encoding: "utf8" })
    .trimEnd()
    .split("\n")

/** Returns the command in an error, with one of its two choices. */
const chosen = (error: string, flag: "--gone" | "--renamed"): Array<string> =>
  pasted(new RegExp(`(weft workflow release .*?) with .*?(${flag} .*?) if it is`).exec(error)!.slice(1).join(" "))

const refusal = (text: string, exitCode = 1) => ({ exitCode, printed: "", errors: expect.stringContaining(text) })

const stepsOf = (order: string) =>
  ran.filter((it) => it.startsWith(`${order} `)).map((it) => it.slice(order.length + 1))

const frame = /TypeError: Cannot read properties of null.*\n +at (\w+\.)?readsNothing .*invoices\.ts/

it("the commands in the error of a stall work as pasted", () =>
  run(
    Effect.gen(function* () {
      const { backend, weft } = yield* onFile
      const { resultOf } = yield* stopOrders(backend, "renamed-b", "removed-a")
      const removed = (yield* weft("workflow show Invoice removed-a")).printed
      const [group, ...words] = chosen(removed, "--gone")
      expect(yield* weft(group!, ...words)).toMatchObject({ exitCode: 0, printed: words[2] })
      expect(yield* resultOf("removed-a")).toBe("free")

      const { printed } = yield* weft("workflow show Invoice renamed-b")
      expect(printed).toContain(`newWork   step pay\npassed    step ${oldName}, signal paid\n`)
      const [, renamed] = /^failure .* with (--renamed .*) if it is the same work/m.exec(printed)!
      expect(yield* weft("workflow release Invoice renamed-b --json", ...pasted(`weft ${renamed}`))).toMatchObject({
        exitCode: 0,
        printed: `"${yield* Invoice.executionId({ order: "renamed-b" })}"`
      })
      expect(yield* resultOf("renamed-b")).toBe(oldName)
      expect(stepsOf("renamed-b")).toEqual([oldName, "ship"])
    })
  ))

it("release refuses what does not apply, needs the write permission, and with --all spares other stalls", () =>
  run(
    Effect.gen(function* () {
      const { backend, weft } = yield* onServer
      const { call, reach, resultOf } = yield* stopOrders(backend, "renamed-c", "renamed-d", "removed-c", "buggy-c")
      const release = (line: string, ...more: Array<string>) => weft(`workflow release Invoice ${line}`, ...more)
      yield* call(Permissions.permissions.set("ada", { read: ["workflow/*"] }))
      for (const line of ["removed-c", "--all"])
        expect(yield* release(`${line} --gone`, oldName)).toMatchObject(refusal("for write permission"))
      yield* call(Permissions.permissions.set("ada", { write: ["workflow/*"] }))
      const refused = {
        "--gone a": refusal("either executions or --all"),
        "--all --gone a b": refusal("repeat --gone for each name"),
        "--all": refusal("either --gone, or --renamed with --to"),
        "--all --renamed a": refusal("either --gone, or --renamed with --to"),
        "--all --gone a --to b": refusal("either --gone, or --renamed with --to"),
        "--all --gone a --renamed a --to b": refusal("either --gone, or --renamed with --to"),
        "--all --gone a": refusal("No execution has stalled at that work", 2),
        "missing --gone a": refusal("There is no execution missing", 2),
        "removed-c --gone a": refusal("you have named none of that"),
        "buggy-c --gone a": refusal("it has not stalled at work that its code has passed over")
      }
      for (const [line, expected] of Object.entries(refused)) expect(yield* release(line), line).toMatchObject(expected)
      expect(yield* release("--all --to pay --renamed", oldName)).toMatchObject({ exitCode: 0, printed: "2" })
      expect([yield* resultOf("renamed-c"), yield* resultOf("renamed-d")]).toEqual([oldName, oldName])
      yield* reach("removed-c", "stalled")
      expect(yield* release("buggy-c removed-c --gone a --gone", oldName)).toMatchObject({
        exitCode: 1,
        printed: yield* Invoice.executionId({ order: "removed-c" })
      })
      expect(yield* resultOf("removed-c")).toBe("free")
    })
  ))

it("the dashboard releases only what its user has seen and may write, and audits that", () =>
  run(
    Effect.gen(function* () {
      const backend = Layer.succeed(Backend, MemoryBackend.make())
      const page = yield* Layer.build(served({ token, users, audit: true }, backend))
      const ada = yield* Effect.provideContext(loggedIn("ada"), page)
      const old = yield* deploy(backend, first)
      yield* Effect.andThen(old.start("removed-late"), old.stop)
      const { call, pay, reach, resultOf } = yield* stopOrders(backend, "removed-e", "removed-f")
      const { seenAt } = yield* ada["Admin.status"]()
      yield* Effect.andThen(pay("removed-late"), reach("removed-late", "stalled"))
      yield* call(Permissions.permissions.set("ada", { read: ["workflow/*"] }))
      const { id, startedMillis } = (yield* ada["Admin.execution"]({ queue, id: "removed-e" }))!
      const release = { gone: [oldName] }
      const one = (startedMillis: number) => ada["Admin.releaseExecution"]({ queue, id, release, startedMillis })
      const all = ada["Admin.releaseStalled"]({ queue, release, seenAt })
      expect(String(yield* Effect.flip(one(startedMillis!)))).toContain("may not write")
      expect(String(yield* Effect.flip(all))).toContain("may not write")
      yield* call(Permissions.permissions.set("ada", { write: ["workflow/*"] }))
      expect([yield* one(startedMillis! - 1), yield* one(startedMillis!), yield* all]).toEqual([false, true, 1])
      expect([yield* resultOf("removed-e"), yield* resultOf("removed-f")]).toEqual(["free", "free"])
      expect(yield* ada["Admin.execution"]({ queue, id: "removed-late" })).toHaveProperty(
        "stall.passed.0.name",
        oldName
      )
      const commit = { user: "ada", collections: expect.arrayContaining(["workflow/journal"]) }
      expect(yield* call(Permissions.audit.values({ limit: 100 }))).toMatchObject([commit, commit])
    })
  ))

it("problems prints the stack of a defect, and of no other failure", () =>
  run(
    Effect.gen(function* () {
      const { backend, weft } = yield* onFile
      yield* stopOrders(backend, "removed-g", "removed-h", "buggy-g", "broken-g", "broken-h")
      yield* openShop(backend, { declined: "failed" })
      const stacks = [expect.stringMatching(frame)]
      const found = (yield* weft("problems --json")).printed.split("\n").map((line) => JSON.parse(line))
      expect(found.find(({ name }) => name === "Order")).not.toHaveProperty("stacks")
      expect(found.filter(({ name }) => name === "Invoice")).toMatchObject([
        { message: "2 failed executions", stacks },
        {
          message: "3 stalled executions, 2 of them with this error",
          cause: expect.stringContaining("release Invoice --all with"),
          stacks
        }
      ])
      const { printed } = yield* weft("problems")
      expect(printed.split(/^(?=\S)/m)).toEqual(
        [frame, /^.*was declined.*\n$/, frame].map((it) => expect.stringMatching(it))
      )
    })
  ))

it("problems prints the stack of the latest run", () =>
  run(
    Effect.gen(function* () {
      const { backend, weft } = yield* onFile
      yield* (yield* stopOrders(backend, "removed-i")).stop
      const { clock } = yield* deploy(
        backend,
        Invoice.toLayer(() => Effect.sync(readsNothing))
      )
      yield* clock.adjust("1 minute")
      yield* until(weft("workflow show Invoice removed-i"), ({ printed }) => frame.test(printed))
      expect((yield* weft("problems")).printed).toMatch(frame)
    })
  ))

it("a defect keeps its stack on the way through a signal, as do its causes", () =>
  run(
    Effect.gen(function* () {
      const { backend, weft } = yield* onFile
      const { pay, reach, start } = yield* deploy(backend, first)
      const cause = Cause.squash(yield* Effect.flip(Effect.sandbox(Effect.sync(readsNothing))))
      yield* Effect.andThen(start("signal"), pay("signal", Exit.die(new Error("no payment", { cause }))))
      yield* reach("signal", "failed")
      const { printed } = yield* weft("problems")
      expect(printed).toMatch(/Error: no payment\n +at .*deploys\.test\.ts/)
      expect(printed).toMatch(frame)
      const { timeline } = JSON.parse((yield* weft("workflow show Invoice signal --json")).printed)
      expect(timeline.find(({ kind }: { kind: string }) => kind === "signal").value).toEqual({
        name: "Error",
        message: "no payment",
        cause: { name: "TypeError", message: expect.any(String) }
      })
    })
  ))

const orders = ["same", "renamed-1", "renamed-2", "removed", "buggy"]

it("check reports what a deploy would stop, on a file beside a running worker, and its cure works as pasted", () =>
  run(
    Effect.gen(function* () {
      const { backend, weft } = yield* onFile
      const old = yield* deploy(backend, first)
      yield* Effect.forEach(orders, old.start)
      const before = [...ran]
      const { errors, exitCode, printed } = yield* weft("workflow check --module", fixture)
      expect([exitCode, errors, ran]).toEqual([3, "Checked 1 of 5 open executions ...\n", before])
      const [summary, ...findings] = printed.split("\n\n")
      expect(summary).toBe("1 would continue, 2 would stall, 1 may stall, 1 would throw, 0 could not be judged")
      expect(findings[0]).toMatch(
        /^2 executions of Invoice would stall: .*"pay".*\n {2}keys {2}renamed-\d, renamed-\d\n/
      )
      expect(findings.find((it) => it.includes("would throw"))).toMatch(frame)
      yield* old.pay("same")
      expect(yield* old.resultOf("same")).toBe(oldName)

      yield* old.stop
      const app = yield* deploy(backend, workflows)
      yield* Effect.andThen(app.pay("renamed-1"), app.reach("renamed-1", "stalled"))
      const [group, ...words] = chosen(findings[0]!, "--renamed")
      expect(yield* weft(group!, ...words)).toMatchObject({ exitCode: 0, printed: "1" })
    })
  ))

it("check works for a user who may only read, and exits with 0 if the deploy is safe", () =>
  run(
    Effect.gen(function* () {
      const { backend, weft } = yield* onServer
      const { call, start } = yield* deploy(backend, first)
      const check = weft("workflow check --json --module", fixture)
      yield* start("same-2")
      expect(yield* check).toMatchObject(refusal("for permission"))
      yield* call(Permissions.permissions.set("ada", { read: ["workflow/*"] }))
      const safe = yield* check
      expect([safe.exitCode, JSON.parse(safe.printed)]).toMatchObject([0, { isSafe: true, counts: { continues: 1 } }])
      yield* start("buggy-2")
      const unsafe = yield* check
      expect([unsafe.exitCode, JSON.parse(unsafe.printed).findings]).toMatchObject([
        3,
        [{ verdict: "throws", count: 1, keys: ["buggy-2"], stack: expect.stringMatching(frame) }]
      ])
    })
  ))

it("check refuses a module that it can't use, and says if the store has no execution", () =>
  run(
    Effect.gen(function* () {
      const { folder, weft } = yield* onFile
      yield* weft("set notes a b --create")
      const layers = `import * as Layer from "${import.meta.resolve("effect/Layer")}"`
      const modules = {
        "can't be loaded: Error: no config": "throw new Error('no config')",
        "exports no Layer `workflows`": "export const workflows = []",
        "The Layer has no workflow": `${layers}; export const workflows = Layer.empty`,
        "failed: no bank": `${layers}; export const workflows = Layer.suspend(() => { throw "no bank" })`
      }
      for (const [i, [text, source]] of Object.entries(modules).entries()) {
        const file = path.join(folder, `${i}.mjs`)
        fs.writeFileSync(file, source)
        expect(yield* weft("workflow check --module", file)).toMatchObject(refusal(text))
      }
      const { errors, exitCode } = yield* weft("workflow check --module", fixture)
      expect([exitCode, errors]).toEqual([0, expect.stringContaining("The store has no open execution")])
    })
  ))
