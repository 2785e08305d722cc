/**
 * Checks the documents: every TypeScript block compiles, blocks marked `run` print what they say, and every link finds
 * its file. The examples in docstrings are such blocks, too.
 */
import { spawn } from "node:child_process"
import { once } from "node:events"
import { existsSync, rmSync } from "node:fs"
import { connect } from "node:net"
import { dirname, join } from "node:path"
import { afterAll, assert, beforeAll, describe, expect, it } from "@effect/vitest"
import { hangMillis } from "@weft/domain/test/timeouts"
import { freePort } from "../../packages/backends/test/services/kit.ts"
import { withPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { startPostgres } from "../../packages/backends/test/services/postgres.ts"
import { type Block, blocksOf, linksOf } from "../../scripts/docs/blocks.ts"
import { examplesOf } from "../../scripts/docs/docstrings.ts"
import { compile, run, runTogether, write } from "../../scripts/docs/run.ts"
import { root, sources } from "../../scripts/files.ts"

const fence = "```"
const fixture = [
  "# Fixture",
  `${fence}ts run`,
  `const n: number = 41 + 1`,
  `console.log(n) // => 42`,
  fence,
  `${fence}ts`,
  `const s: string = 1`,
  fence,
  `${fence}ts continues`,
  `const t: string = s`,
  fence,
  `${fence}ts run`,
  `console.log("other") // => this`,
  fence,
  `${fence}ts sketch`,
  `this is not TypeScript`,
  fence,
  `${fence}sh`,
  `npm test`,
  fence
].join("\n")

const fixtureFolder = join(root, "dist", "docs-fixture")
const folder = join(root, "dist", "docs")
afterAll(() => {
  rmSync(fixtureFolder, { recursive: true, force: true })
  rmSync(folder, { recursive: true, force: true })
})

describe("blocks of a document", () => {
  const blocks = blocksOf("FIXTURE.md", fixture)

  it("are found with their lines, and a `continues` block includes the code before it", () => {
    assert.deepStrictEqual(
      blocks.map(({ expected, isRun, line }) => ({ line, isRun, expected })),
      [
        { line: 3, isRun: true, expected: ["42"] },
        { line: 7, isRun: false, expected: [] },
        { line: 10, isRun: false, expected: [] },
        { line: 13, isRun: true, expected: ["this"] }
      ]
    )
    assert.include(blocks[2]!.code, "const s: string = 1")
  })

  it("are rejected if the fence has an unknown keyword", () => {
    assert.throws(() => blocksOf("FIXTURE.md", `${fence}ts rnu\n1\n${fence}`), /"rnu" after/)
  })

  it("report a type error with the document's line, and output that differs from the expected one", () => {
    write(blocks, fixtureFolder)
    const errors = compile(blocks, fixtureFolder)
    assert.deepStrictEqual(errors.get(blocks[0]!), [])
    assert.match(errors.get(blocks[1]!)!.join("\n"), /^FIXTURE\.md:7:7: error TS2322/)
    assert.deepStrictEqual(run(blocks[0]!, fixtureFolder).printed, ["42"])
    assert.notDeepEqual(run(blocks[3]!, fixtureFolder).printed, blocks[3]!.expected)
  })

  it("`linksOf` returns links to files, and skips URLs and anchors", () => {
    const text = "[a](docs/A.md#part) [b](https://example.org) [c](#here)\n[d](./LICENSE)"
    assert.deepStrictEqual(linksOf(text), [
      { line: 1, target: "docs/A.md" },
      { line: 2, target: "./LICENSE" }
    ])
  })
})

describe("examples in docstrings", () => {
  const docstring = (...code: Array<string>) =>
    ["/**", ` * ${fence}ts`, " * a fragment", ` * ${fence}`, " * @example", ` * ${fence}ts run`]
      .concat(
        code.map((line) => ` * ${line}`),
        ` * ${fence}`,
        " */"
      )
      .join("\n")
  const text = [
    docstring("console.log(1) // => 1"),
    "export const one = 1",
    "export interface Box {",
    docstring("console.log(2) // => 3"),
    "readonly open: () => void }",
    docstring('throw new Error("broken")')
  ].join("\n")
  const examples = examplesOf({ path: "src/Fixture.ts", text })

  it("are found with their operations and lines", () => {
    assert.deepStrictEqual(
      examples.map(({ expected, line, operation }) => ({ operation, line, expected })),
      [
        { operation: "Fixture.one", line: 7, expected: ["1"] },
        { operation: "Box.open", line: 18, expected: ["3"] },
        { operation: "Fixture", line: 28, expected: [] }
      ]
    )
  })

  it("share a process, but each has its own output, and a failure names its example", () => {
    write(examples, fixtureFolder)
    assert.deepStrictEqual([...runTogether(examples.slice(0, 2), fixtureFolder).values()], [["1"], ["2"]])
    assert.throws(() => runTogether(examples, fixtureFolder), /at src\/Fixture\.ts:28[^]*Error: broken/)
  })
})

/** The operations that the guide, the READMEs and the apps call most, by their module, interface or class. */
const mostCalled = {
  DMap: ["make", "indexed", "get", "has", "set", "setMany", "remove", "modify", "size", "follow"],
  RangeReads: ["entries", "values", "first", "count", "page"],
  MapIndex: ["get"],
  MapTotal: ["get"],
  DCounter: ["make", "get", "add", "addAndGet"],
  DRef: ["make"],
  DSet: ["make"],
  DQueue: ["make", "offer", "take", "process"],
  DTopic: ["make", "publish"],
  DJobs: ["make", "add", "worker", "process", "counts", "get", "list", "repeat"],
  Run: ["complete"],
  Tx: ["transact", "transactWith", "fn", "retry", "check", "orElse", "onCommit", "live"],
  Store: ["layer", "layerMemory"],
  Migrations: ["check", "migrate"],
  Move: ["run", "cancel"],
  AnyLock: ["withLock"],
  Lock: ["write"],
  Coordination: ["make"],
  Election: ["lead"],
  StoreLock: ["make"],
  StoreTupleSpace: ["make"],
  TupleSpace: ["out", "take", "read"],
  FileBackend: ["layer"],
  Backends: ["layer", "layerConfig"],
  PostgresTx: ["transact", "transactOn"],
  StoreServer: ["layerWith"],
  Client: ["layer"],
  Collections: ["remote"],
  RemoteStore: ["layer"],
  Replicated: ["define", "make"]
}

const documents = sources().filter(({ path }) =>
  /^((packages\/[^/]+\/)?README|CONTRIBUTING|SECURITY|docs\/.+|.+\/SURPRISES)\.md$/.test(path)
)
const examples = sources()
  .filter(({ path }) => /^packages\/[^/]+\/src\/.+\.ts$/.test(path))
  .flatMap(examplesOf)
const blocks = [...documents.flatMap(({ path, text }) => blocksOf(path, text)), ...examples]
/** A block of a document needs a process of its own if it is a whole program, or uses what a process has only once. */
const needsProcess = (block: Block) =>
  block.needsPostgres ||
  (!("operation" in block) && /runMain|layerConfig|process\.(env|exit|argv)|Metric/.test(block.code))
const together: ReadonlyArray<Block> = blocks.filter((block) => block.isRun && !needsProcess(block))

describe.skipIf(blocks.length === 0)("documents", () => {
  if (blocks.length > 0) write(blocks, folder)
  const errors = compile(blocks, folder)
  for (const block of blocks) {
    const name = `${block.document}:${block.line}`
    it(`${name} compiles`, () => assert.deepStrictEqual(errors.get(block), []))
    if (!block.isRun || together.includes(block)) continue
    const check = (env?: Record<string, string>) => {
      const { errors: stderr, exitCode, printed } = run(block, folder, env)
      assert.deepStrictEqual({ exitCode, printed, stderr }, { exitCode: 0, printed: block.expected, stderr: "" })
    }
    const store = block.code.includes("layerConfig()") ? { WEFT_STORE: "inproc" } : undefined
    if (!block.needsPostgres) it(`${name} prints what it says`, () => check(store))
    else
      withPostgres(`${name} on PostgreSQL`, () =>
        it("prints what it says", async ({ onTestFinished }) => {
          // Otherwise the store prints a warning.
          const server = await startPostgres({ fsync: "on" })
          onTestFinished(() => server.remove())
          check({ DATABASE_URL: server.url })
        })
      )
  }

  describe("in one process", () => {
    let printed: ReturnType<typeof runTogether>
    beforeAll(() => void (printed = runTogether(together, folder)))
    for (const block of together) {
      it(`${block.document}:${block.line} prints what it says`, () =>
        assert.deepStrictEqual(printed.get(block), block.expected))
    }
  })
})

it("the shop of rpc.md runs as a server, a worker and a client", async ({ onTestFinished }) => {
  const port = await freePort()
  const files = blocks
    .filter(({ document }) => document === "docs/guide/rpc.md")
    .map((block) => ({ ...block, code: block.code.replaceAll("7411", String(port)) }))
  write(files, fixtureFolder)
  const env = { ...process.env, WEFT_STORE: "file:shop.weft" }
  for (const file of ["server.mts", "worker.mts"]) {
    const child = spawn(process.execPath, [file], { cwd: fixtureFolder, env, stdio: "inherit" })
    const closed = once(child, "close")
    onTestFinished(async () => {
      child.kill()
      await closed
    })
  }
  // A client that starts first logs a warning.
  const probe = () => once(connect(port, "127.0.0.1").end().resume(), "close")
  await expect.poll(probe, { timeout: hangMillis }).toBeDefined()
  const client = files.at(-1)!
  assert.deepStrictEqual(run(client, fixtureFolder), { exitCode: 0, printed: client.expected, errors: "" })
})

describe("docstrings", () => {
  for (const [owner, members] of Object.entries(mostCalled)) {
    it.each(members)(`${owner}.%s has an example that runs, uses it, and shows a result`, (member) => {
      const example = examples.find(({ operation }) => operation === `${owner}.${member}`)
      assert.isTrue(example?.isRun, "an @example with a block of `ts run`")
      assert.match(example.code, new RegExp(`\\.${member}\\b`))
      assert.isNotEmpty(example.expected)
    })
  }

  it("examples import only public modules", () => {
    const isPrivate = /from "(\.|@weft\/.*\/(core|internal)\b)/
    assert.deepStrictEqual(
      examples.filter(({ code }) => isPrivate.test(code)).map(({ operation }) => operation),
      []
    )
  })
})

describe("links", () => {
  for (const { path, text } of documents) {
    it(`${path} links to files that exist`, () => {
      const dead = linksOf(text).filter(({ target }) => !existsSync(join(root, dirname(path), target)))
      assert.deepStrictEqual(dead, [])
    })
  }
})
