/** Shows that each rule of `oxlint.config.ts` and `scripts/conventions.ts` rejects an example, and accepts a good one. */
import { spawnSync } from "node:child_process"
import * as Fs from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { assert, beforeAll, describe, it } from "@effect/vitest"
import { violations } from "../../scripts/conventions.ts"
import { incompleteDocstrings } from "../../scripts/docs/docstrings.ts"
import { unknownNames } from "../../scripts/docs/names.ts"
import { root } from "../../scripts/files.ts"

/** A path under `packages`, in which `*` makes the name unique, and the text of that file. */
type Example = readonly [path: string, text: string]

const core = "domain/src/core/keys/*.ts"
const test = "domain/test/*.test.ts"
const imports = (path: string, ...specifiers: ReadonlyArray<string>): ReadonlyArray<Example> =>
  specifiers.map((specifier) => [path, `import { x } from "${specifier}"`])
const texts = (path: string, ...all: ReadonlyArray<string>): ReadonlyArray<Example> => all.map((text) => [path, text])

/** Examples by the rule that must reject them. */
const rejected: Readonly<Record<string, ReadonlyArray<Example>>> = {
  "no-restricted-imports": [
    ...imports(
      "domain/src/*.ts",
      "@weft/backends/FileBackend",
      "@weft/raft",
      "node:path",
      "node:fs/promises",
      "lodash"
    ),
    ...imports("domain/src/*.ts", "../testing/kit.ts", "../test/kit.ts"),
    ...imports("domain/testing/*.ts", "../test/kit.ts", "@weft/server"),
    ...imports("tuplespace/testing/*.ts", "@weft/domain/test/until"),
    ...imports("backends/test/*.ts", "../../domain/src/Key.ts"),
    ...imports("backends/src/*.ts", "@weft/server", "../../domain/src/Key.ts"),
    ...imports("tuplespace/src/*.ts", "@weft/raft", "effect/Hash"),
    ...texts("domain/src/work/jobs/*.ts", `import { Hash } from "effect"`),
    ...imports("server/src/*.ts", "@weft/demo/Index", "preact"),
    ...imports("new/src/*.ts", "@weft/domain"),
    ...texts("raft/src/*.ts", `import type { X } from "@weft/domain"`, `export * from "@weft/server"`),
    ...imports(core, "effect/Clock", "../../stm/store/Store.ts"),
    ...imports("raft/src/core/*.ts", "../Driver.ts", "node:path"),
    ...imports("tuplespace/src/core/*.ts", "@weft/domain/Store"),
    ...texts(core, `import { Option, Ref } from "effect"`, `import * as E from "effect"`, `import("../../Store.ts")`),
    ...imports("domain/src/backend/*.ts", "../stm/Tx.ts", "../index.ts"),
    ...imports(
      "domain/src/stm/run/*.ts",
      "../../data/sessions/Sessions.ts",
      "../store/Store.ts",
      "../Tx.ts",
      "node:fs"
    ),
    ...imports("domain/src/stm/kernel/*.ts", "../client/Policy.ts", "../Tx.ts", "../interop/fibers.ts"),
    ...imports("domain/src/stm/commits/*.ts", "../reads/Fetcher.ts", "../../stm/reports/Tally.ts"),
    ...imports("domain/src/stm/interop/*.ts", "../kernel/Transaction.ts", "../../work/workflows/stored/entries.ts"),
    ...imports("domain/src/stm/store/moves/*.ts", "../../live/liveQuery.ts", "../../../data/sessions/Sessions.ts"),
    ...imports("domain/src/stm/*.ts", "../data/schema/Codec.ts", "../admin/Catalog.ts"),
    ["domain/src/stm/Tx.ts", `import type { X } from "../data/schema/Codec.ts"`],
    ...imports("domain/src/data/unlisted/*.ts", "../schema/Codec.ts"),
    ...imports("domain/src/data/*.ts", "./collections/DRef.ts"),
    ...imports("domain/src/unlisted/*.ts", "../work/jobs/DJobs.ts"),
    ...imports("domain/src/core/a/b/c/*.ts", "../../../../stm/Tx.ts"),
    ...imports("domain/src/data/collections/*.ts", "../../stm/kernel/Attempt.ts", "../locks/Lock.ts"),
    ...imports("domain/src/data/schema/json/*.ts", "../../collections/DRef.ts", "../../../work/jobs/DJobs.ts"),
    ...imports("domain/src/data/collections/map/*.ts", "../../../work/jobs/DJobs.ts", "../../../admin/Catalog.ts"),
    ...imports("domain/src/data/sessions/*.ts", "../../work/jobs/stored/states/JobStates.ts"),
    ...imports("domain/src/data/expiry/*.ts", "../../work/jobs/stored/states/retention.ts"),
    ...imports("domain/src/work/jobs/worker/*.ts", "../../../admin/Catalog.ts", "../../../partitions/Partitions.ts"),
    ...imports("domain/src/work/jobs/threads/*.ts", "../../workflows/inspect.ts", "../JobsImpl.ts"),
    ...imports("domain/src/work/jobs/stored/states/*.ts", "../../worker/CancelWatch.ts", "../../../jobs/DJobs.ts"),
    ...imports("domain/src/work/jobs/operations/*.ts", "../inbox/Relay.ts"),
    ...imports("domain/src/work/jobs/inbox/*.ts", "../worker/observeRun.ts"),
    ...imports("domain/src/work/workflows/*.ts", "../../admin/Catalog.ts", "../../effect/WeftCluster.ts"),
    ...imports("server/src/protocol/*.ts", "../client/calls/retry.ts", "../serve/listen.ts", "../StoreServer.ts"),
    ...imports(
      "server/src/client/*.ts",
      "../serve/listen.ts",
      "../auth/Permissions.ts",
      "../admin/load.ts",
      "../Tcp.ts"
    ),
    ...imports("server/src/client/*.ts", "../collections/map.ts", "@weft/server/StoreServer"),
    ...imports("server/src/client/calls/*.ts", "../../serve/listen.ts", "../../Tcp.ts"),
    ...imports("server/src/protocol/calls/*.ts", "../../client/Remote.ts"),
    ...imports("server/src/auth/*.ts", "../serve/net/listen.ts", "../collections/Kind.ts"),
    ...imports("server/src/monitoring/*.ts", "../admin/status.ts"),
    ...texts("server/src/collections/locks/*.ts", `import type { X } from "../../serve/locks/lockHandlers.ts"`),
    ...imports("server/src/serve/*.ts", "../admin/status.ts", "../client/calls/retry.ts"),
    ...imports("server/src/serve/calls/*.ts", "../live/Subscriber.ts", "../collectionHandlers.ts", "../../cli/weft.ts"),
    ["server/src/RemoteStore.ts", `import { x } from "./StoreServer.ts"`],
    ...imports("backends/src/internal/redis/*.ts", "../file/Database.ts", "../../FileBackend.ts"),
    ...imports("backends/src/internal/file/maintenance/*.ts", "../../ceph/Head.ts"),
    ...imports("backends/src/internal/shared/*.ts", "../raft/commit.ts")
  ],
  "no-restricted-globals": texts(core, "Date.now()", "new Date()", "setTimeout(f)", "process.env.A", "new Promise(f)"),
  "no-restricted-properties": [
    [core, "Math.random()"],
    ...texts(test, "it.only(a)", "it.effect.only(a)", "describe.skip(a)"),
    ...texts(test, "process.chdir(a)", "vi.useFakeTimers()")
  ],
  "no-async-await": [[core, "export const f = async () => 1"]],
  "no-warning-comments": texts(test, "// TODO: finish", "/** FIXME */"),
  "ban-ts-comment": [[test, "// @ts-ignore because\nf()"]],
  "no-cycle": [["domain/src/Cycle.ts", `import "./Cycle2.ts"`]]
}

const accepted: ReadonlyArray<Example> = [
  ...texts(core, `import { Option, Schema } from "effect"`, `// not Date.now()\nqueue.process("Date.now()")`),
  ...imports(core, "./Key.ts", "../values/Value.ts", "effect/Option"),
  ...imports("tuplespace/src/core/*.ts", "@weft/domain/core/keys/Key"),
  ...imports("backends/src/*.ts", "@weft/domain/Backend", "node:fs/promises", "./internal/file/FileStore.ts"),
  ...imports("domain/src/stm/kernel/*.ts", "./AbortReason.ts", "../../backend/Backend.ts", "../../core/invariant.ts"),
  ...imports("domain/src/stm/reads/*.ts", "../commits/GroupCommit.ts"),
  ...imports("domain/src/data/sessions/*.ts", "../collections/queue/QueueCells.ts", "../../stm/Tx.ts"),
  ...imports("domain/testing/*.ts", "@effect/vitest", "../src/Key.ts"),
  ...imports("server/src/client/*.ts", "./retry.ts", "../protocol/Wire.ts"),
  ...imports("server/src/client/calls/*.ts", "../Servers.ts", "../../protocol/Wire.ts"),
  ...imports("server/src/protocol/calls/*.ts", "../Wire.ts"),
  ...imports("server/src/admin/*.ts", "../monitoring/health.ts"),
  ...imports("server/src/serve/calls/*.ts", "../limits/Lane.ts", "../../collections/Kind.ts"),
  ...imports("backends/src/internal/raft/*.ts", "../shared/logCodec.ts", "@weft/raft/RaftNode"),
  ...imports(test, "@weft/backends"),
  [test, "it.skipIf(a)(b)"],
  [test, "// A comment.\nf()\n".repeat(600)]
]

const long: Example = [test, "f()\n".repeat(601)]
const examples: ReadonlyArray<Example> = [
  ...Object.values(rejected).flat(),
  ...accepted,
  long,
  ["domain/src/Cycle2.ts", `import "./Cycle.ts"`]
]
const pathOf = (example: Example) => `packages/${example[0].replace("*", `example${examples.indexOf(example)}`)}`

describe("oxlint", () => {
  let diagnostics: ReadonlyArray<{ readonly code: string; readonly filename: string; readonly severity: string }>
  const found = (example: Example) =>
    diagnostics
      .filter(({ code, filename }) => filename === pathOf(example) && !code.includes("no-unused-vars"))
      .map(({ code, severity }) => `${severity} ${/\((.*)\)/.exec(code)![1]}`)

  beforeAll(() => {
    const folder = Fs.mkdtempSync(join(tmpdir(), "weft-lint-"))
    Fs.symlinkSync(join(root, "node_modules"), join(folder, "node_modules"))
    for (const name of ["oxlint.config.ts", "package.json"]) Fs.copyFileSync(join(root, name), join(folder, name))
    for (const example of examples) {
      const path = join(folder, pathOf(example))
      Fs.mkdirSync(dirname(path), { recursive: true })
      Fs.writeFileSync(path, example[1])
    }
    const args = ["node_modules/oxlint/bin/oxlint", "--format=json", "packages"]
    const { stdout } = spawnSync(process.execPath, args, { cwd: folder, encoding: "utf8" })
    Fs.rmSync(folder, { recursive: true })
    diagnostics = JSON.parse(stdout).diagnostics
  })

  for (const [rule, all] of Object.entries(rejected)) {
    for (const example of all) {
      it(`${rule} rejects ${example.join(": ")}`, () => assert.include(found(example), `error ${rule}`))
    }
  }
  for (const example of accepted) {
    it(`accepts ${example.join(": ").slice(0, 100)}`, () => assert.deepStrictEqual(found(example), []))
  }
  it("only warns of a long file", () => assert.deepStrictEqual(found(long), ["warning max-lines"]))
})

describe("conventions", () => {
  // The examples are in pieces, so that this file does not break the rules.
  const bad: ReadonlyArray<Example> = [
    ["docs/A.md", `see ${"/"}home/ada/notes`],
    ["docs/A.md", "TODO write this"],
    [".npmrc", `registry=${"https"}://registry.example.com/npm`],
    ["package-lock.json", `"resolved": "https://npm.example.com/a.tgz"`],
    ...texts("apps/demo/src/a.ts", `const a = b as ${"any"}`, `const a = b as ${"unknown"} as string`),
    ...texts(
      "packages/server/src/a.ts",
      "const a = b instanceof StoreError",
      "const a = b instanceof ErrorOfOurs",
      "let count = 0",
      "const byEngine = new WeakMap<Engine, number>()",
      "export const byName = new Map<string, number>()",
      `const mark: unique symbol = Symbol("mark")`,
      "const a = b.store === Store",
      "  readonly #a = 1",
      "  *#a() {"
    ),
    ...texts(
      "packages/domain/src/work/workflows/a.ts",
      "fiber._stack",
      "fiber.interruptible",
      "scope.state.finalizers",
      `Reflect.get(fiber, "a")`,
      `Context.Reference("effect/sql/Hidden")`
    ),
    ...texts(
      "packages/domain/src/work/jobs/a.ts",
      "const now = yield* Clock.currentTimeMillis",
      "const now = Date.now()"
    ),
    ...texts(
      "packages/server/src/a.ts",
      `error.message.includes("a")`,
      "/a/.test(reason.message)",
      "reason.message === a",
      "reason.key === a",
      "reason.cause.name === a"
    ),
    ...["mark", "Slots", "record", "round", "log part"].flatMap((term) => texts("a.ts", `// The *${term}* is new.`)),
    ...texts("test/a.test.ts", `process.env["A"] ??= "b"`, "globalThis.fetch = f", "Map.prototype.get = f")
  ]
  for (const [path, text] of bad) it(`rejects ${text}`, () => assert.lengthOf(violations({ path, text }), 1))
  it("accepts what works with a second copy of Weft", () => {
    const text = `const a = b instanceof Error\nconst c = Symbol.for("c")\nconst d = sharedByCopies("d", () => new WeakMap())`
    assert.isEmpty(violations({ path: "packages/server/src/a.ts", text }))
  })
  it("accepts an overused word that is not in italics, or only ends another word", () =>
    assert.isEmpty(violations({ path: "a.ts", text: "// A **part** of `slot*` has a *watermark*." })))
  it("accepts a cast that says why", () =>
    assert.isEmpty(violations({ path: "a.ts", text: "// Checked by the guard.\nconst a = b as any" })))
})

describe("docstrings", () => {
  const path = "packages/domain/src/data/collections/DNew.ts"
  const result = "Effect.Effect<void, StoreError>"
  const lacks = (text: string) => incompleteDocstrings({ path, text }).map((line) => line.split("lacks: ")[1])
  const parts = ["Returns nothing.", "- Errors: `Denied`.", "- Conflicts: none.", "- Cost: 1 read."]
  const docstring = (lines: ReadonlyArray<string>) => `/**\n${lines.map((line) => ` * ${line}\n`).join("")} */\n`

  it("names the part that is missing", () => {
    const declared = (lines: ReadonlyArray<string>) => `${docstring(lines)}export const a = (): ${result} => b`
    assert.isEmpty(lacks(declared(parts)))
    assert.deepEqual(
      parts.flatMap((_, i) => lacks(declared(parts.toSpliced(i, 1)))),
      ["its result", "- Errors:", "- Conflicts:", "- Cost:"]
    )
  })

  it("requires the docstring of overloads at the first signature, where an editor looks for it", () => {
    const signatures = `(a: 1): ${result}\n(): ${result}`
    assert.lengthOf(lacks(`${docstring(parts)}export const a: {\n${signatures}\n} = b`), 1)
    assert.isEmpty(lacks(`export const a: {\n${docstring(parts)}${signatures}\n} = b`))
  })

  it("members inherit Conflicts from their interface's docstring, but not the result, Errors or Cost", () => {
    const members = [`a: ${result}`, `b: () => ${result}`, `c: { (): ${result} }`, `d(): ${result}`, "name: string"]
    const found = lacks(`${docstring(parts)}export interface DNew {\n${members.join("\n")}\n}`)
    assert.deepEqual(found, Array(4).fill("its result - Errors: - Cost:"))
  })
})

it("unknownNames reports files and identifiers in internal docs and comments that don't exist", () => {
  const code = { path: "packages/a/src/b/Here.ts", text: "// `b/Here.ts`, `Gone.ts`\nexport const isHere = 1" }
  const page = { path: "docs/internals/A.md", text: "`Here.isHere()`, `src/b/`\n`isGone`, `c/Here.ts`, `gone/`" }
  const names = unknownNames([code, page]).map((line) => line.split("`")[1])
  assert.deepEqual(names, ["Gone.ts", "isGone", "c/Here.ts", "gone/"])
})
