/**
 * Tests the file store's table of blocks, each with the cells of one key range. It also tests bulk loads: large commits
 * whose values go straight to the blocks, and are omitted from the log. Replay with `WEFT_SEED=<seed>`.
 */
import * as fs from "node:fs"
import * as path from "node:path"
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import type { Cell, Entry, KeyChange, Write } from "@weft/domain/core/commits/Commit"
import * as Limits from "@weft/domain/core/commits/Limits"
import { toCounter } from "@weft/domain/core/values/Value"
import * as Prng from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { afterAllKeys, Block, encodeBlock } from "../../src/internal/file/Block.ts"
import { Database } from "../../src/internal/file/Database.ts"
import { FileStore } from "../../src/internal/file/FileStore.ts"
import { integrity } from "../../src/internal/file/maintenance/maintenance.ts"
import { client, memoryDirectory, textOf, value } from "./support.ts"

const steps = isFullScale ? 5000 : 300

const open = (file: string, pageBytes = 4096, cacheBytes = 1e6): FileStore =>
  new FileStore(new Database({ path: file, journal: "wal", pageBytes, version: 0 }), {
    limits: Limits.defaults,
    cacheBytes,
    maxLogBytes: 1e9,
    flushCells: 20
  })

const withFile = (name: string, body: (file: string) => void) =>
  it.live(name, () => Effect.scoped(Effect.map(memoryDirectory, (dir) => body(path.join(dir, "desk.weft")))))

const { request } = client({ commit: () => Effect.succeed([]) })
const commit = (store: FileStore, writes: ReadonlyArray<Write>) => store.commit([[request(writes)]])
const set = (key: string, text: string): Write => ({ _tag: "Set", key, value: value(text) })
const textsOf = (entries: ReadonlyArray<Entry>) => entries.map(({ cell, key }) => [key, textOf(cell.value)])

withFile("after random writes, the reads of two processes and the change stream match a model", (file) => {
  const seed = Prng.chooseSeed()
  const random = Prng.make(seed)
  const stores = [open(file, 512, 20_000), open(file, 512)]
  const model = new Map<string, string>()
  const history = new Map<number, ReadonlyMap<string, string>>()
  const key = () => Array.from({ length: random.between(1, 4) }, () => random.pick(["\0", "a", "b", "\xfe"])).join("")
  for (let step = 0; step < steps; step++) {
    const where = `step ${step} (WEFT_SEED=${seed})`
    const [start, end] = [key(), key()].sort() as [string, string]
    const sets = new Map<string, string>()
    if (random.chance(0.2)) for (const each of model.keys()) if (each >= start && each < end) model.delete(each)
    const writes: Array<Write> = [...(history.get(stores[0]!.version)?.keys() ?? [])]
      .filter((each) => !model.has(each))
      .map((each) => ({ _tag: "Delete", key: each }))
    for (let n = random.pick([1, 3, 40]); n > 0; n--) sets.set(key(), `${step}`.padEnd(random.pick([0, 9, 9, 90, 900])))
    for (const [each, text] of sets) model.set(each, text)
    // After a reload, this store learns the progress of a flush from the log.
    if (random.chance(0.1)) stores[1]!.reload()
    const writer = random.pick(stores)
    commit(writer, [...writes, ...[...sets].map(([each, text]) => set(each, text))])
    history.set(writer.version, new Map(model))
    const range = { start, end, limit: random.pick([undefined, 1, 7]), reverse: random.chance(0.5) }
    const expected = [...model].filter(([each]) => each >= start && each < end).sort(([a], [b]) => (a < b ? -1 : 1))
    if (range.reverse) expected.reverse()
    for (const store of stores) {
      const keys = Array.from({ length: 10 }, key)
      const { cells, ranges } = store.read({ keys, ranges: [range] })
      assert.deepStrictEqual(textsOf(ranges[0]!), expected.slice(0, range.limit), where)
      assert.deepStrictEqual(
        cells.map((cell) => textOf(cell?.value)),
        keys.map((each) => model.get(each)),
        where
      )
    }
  }
  const store = stores[0]!
  for (let from = 0; from < store.version;) {
    const { records, to } = store.commitsAfter(from, { from, values: true })
    for (const { changes, version } of records) {
      const expected = changes.map(({ key }) => history.get(version)!.get(key))
      assert.deepStrictEqual(
        changes.map(({ after }) => textOf(after?.value)),
        expected,
        `WEFT_SEED=${seed}`
      )
    }
    from = to
  }
  assert.deepInclude(integrity(store.database), { cells: model.size, corruptions: [] })
  commit(store, [{ _tag: "DeleteRange", start: "", end: "\xff" }])
  assert.deepStrictEqual(store.database.firstRow("SELECT count(*) FROM blocks"), [1])
  for (const each of stores) each.close()
})

it("Block.bodyWith gives the same bytes as encoding all cells, and entriesWithin decodes any range", () => {
  const seed = Prng.chooseSeed()
  const random = Prng.make(seed)
  for (let step = 0; step < steps; step++) {
    const bounds = { start: random.pick(["", "a", "ab"]), end: afterAllKeys }
    const cells = new Map<string, Cell>()
    let block = new Block(Buffer.from(encodeBlock({ ...bounds, entries: [] })))
    for (let n = 0; n < 12; n++) {
      const parts = Array.from({ length: random.below(4) }, () => random.pick(["\0", "a", "\xfe", "b".repeat(130)]))
      const key = random.pick([bounds.start, "b"]) + parts.join("")
      const cell = { value: value("x".repeat(random.pick([0, 5, 70]))), version: random.pick([1, 1, 2, 2 ** 40]) }
      assert.strictEqual(block.find(key)?.version, cells.get(key)?.version, `WEFT_SEED=${seed}`)
      block = new Block(Buffer.from(block.bodyWith(key, cell)))
      cells.set(key, cell)
      const entries = [...cells.keys()].sort().map((each) => ({ key: each, cell: cells.get(each)! }))
      assert.isTrue(block.body.equals(encodeBlock({ ...bounds, entries })), `WEFT_SEED=${seed}`)
      const [start, end] = [random.pick(["", ...cells.keys()]), random.pick([afterAllKeys, "b\0", ...cells.keys()])]
      const [limit, reverse] = [random.pick([1, 3, Infinity]), random.chance(0.5)]
      const within = entries.filter((each) => start <= each.key && each.key < end)
      assert.deepStrictEqual(
        block.entriesWithin({ start, end, limit, reverse }).map((each) => [each.key, each.cell.version]),
        (reverse ? within.slice(-limit) : within.slice(0, limit)).map((each) => [each.key, each.cell.version]),
        `WEFT_SEED=${seed}`
      )
    }
  }
})

withFile("a corrupted block does not stop writes, and the unflushed cells in its range stay readable", (file) => {
  const first = open(file)
  const keys = Array.from({ length: 300 }, (_, i) => `k${100 + i}`)
  commit(
    first,
    keys.map((key) => set(key, "loaded".padEnd(30)))
  )
  commit(
    first,
    ["k250", "k251", "k252"].map((key) => set(key, "unflushed"))
  )
  const { end, start } = first.database.blockAt("k250")
  assert.isTrue(start < "k249" && "k253" < end)
  first.database.prepare("UPDATE blocks SET sum = sum + 1 WHERE start = ?").run(Buffer.from(start, "latin1"))
  const second = open(file)
  commit(second, [{ _tag: "Delete", key: "k252" }])
  for (let i = 0; i < 50; i++) commit(second, [set(`other${i}`, "x")])
  commit(second, [set("k251", "later")])
  first.close()
  second.close()
  const store = open(file)
  const read = (key: string) => textOf(store.read({ keys: [key], ranges: [] }).cells[0]?.value)?.trim()
  assert.deepStrictEqual(["k100", "k250", "k251", "k252", "k399", "other49"].map(read), [
    "loaded",
    "unflushed",
    "later",
    undefined,
    "loaded",
    "x"
  ])
  for (const key of ["k249", "k250a", "k253"]) assert.throws(() => read(key), /corrupted/)
  for (const reverse of [false, true])
    assert.throws(() => store.read({ keys: [], ranges: [{ start: "k250", end: "k252", reverse }] }), /corrupted/)
  assert.isNotEmpty(integrity(store.database).corruptions)
  store.close()
})

withFile("blocks of keys that are longer than a page are merged when they become empty", (file) => {
  const store = open(file, 512)
  const keys = Array.from({ length: 40 }, (_, i) => `${100 + i}`.padStart(4096, "k"))
  commit(
    store,
    keys.map((key, i) => set(key, "x".repeat(i % 2 === 0 ? 200 : 3000)))
  )
  const [found] = store.read({ keys: [], ranges: [{ start: "", end: "\xff", reverse: true }] }).ranges
  assert.deepStrictEqual(
    found!.map(({ key }) => key),
    keys.toReversed()
  )
  for (const key of keys) commit(store, [{ _tag: "Delete", key }])
  assert.deepStrictEqual(store.database.firstRow("SELECT count(*) FROM blocks"), [1])
  store.close()
})

withFile(
  "after reopening, a bulk load that is sent again is not applied twice, and streams the values it wrote",
  (file) => {
    const keys = Array.from({ length: 10 }, (_, i) => `ready${i}`)
    const load = request([
      { _tag: "Count", key: "size", delta: 0, length: keys.length },
      ...keys.map((key) => set(key, key.padEnd(500)))
    ])
    const first = open(file)
    // The take shares the log row of the load, which omits the values of both.
    const take = request([{ _tag: "Take", from: "ready", limit: 3, to: "taken", suffix: "" }])
    first.commit([[load, { ...take, resolvedBelow: 0 }]])
    first.close()
    const store = open(file)
    const { version } = store
    assert.deepInclude(store.commit([[load]])[0]![0], { _tag: "Committed", version: version - 1 })
    assert.strictEqual(store.version, version)
    commit(store, [{ _tag: "DeleteRange", start: "", end: "\xff" }])
    const [loaded, taken] = store.commitsAfter(0, { from: 0, values: true }).records
    const after = (changes: ReadonlyArray<KeyChange>) => changes.map(({ after }) => textOf(after?.value)?.trim())
    assert.deepStrictEqual(after(loaded!.changes.slice(0, -1)), keys)
    assert.strictEqual(toCounter(loaded!.changes.at(-1)!.after!.value), keys.length)
    assert.deepStrictEqual(after(taken!.changes), [undefined, undefined, undefined, ...keys.slice(0, 3)])
    store.close()
  }
)

withFile("a commit is a bulk load only if it does more than make up for deletions", (file) => {
  const store = open(file)
  const sets = (prefix: string, count: number, bytes = 200) =>
    Array.from({ length: count }, (_, i) => set(`${prefix}${i}`, "x".repeat(bytes)))
  const clear: Write = { _tag: "DeleteRange", start: "", end: "\xff" }
  /** The log row of a bulk load omits its values. */
  const isLoad = (writes: ReadonlyArray<Write>) => {
    commit(store, writes)
    return !Buffer.from(store.database.logRow(store.seq).body).includes("x".repeat(200))
  }
  assert.isTrue(isLoad(sets("first", 64)))
  for (const prefix of ["second", "third"]) {
    commit(store, [clear])
    assert.isFalse(isLoad(sets(prefix, 64)))
  }
  assert.isTrue(isLoad(sets("more", 64)))
  assert.isFalse(isLoad(sets("few", 10)))
  commit(store, sets("large", 200, 10_000))
  commit(store, [clear])
  assert.deepStrictEqual([isLoad(sets("a", 100, 10_000)), isLoad(sets("b", 10, 10_000))], [false, true])
  store.close()
})

for (const [valueBytes, count, maxBytes, maxStatements] of [
  [50, 20_000, 75, 0.05],
  [1000, 3000, 1450, 0.4]
] as const) {
  withFile(`bulk loading ${valueBytes} bytes costs < ${maxBytes} bytes, < ${maxStatements} statements`, (file) => {
    const store = open(file)
    const prepare = store.database.prepare.bind(store.database)
    let statements = 0
    store.database.prepare = (sql) => {
      statements++
      return prepare(sql)
    }
    for (let from = 0; from < count; from += 1000) {
      commit(
        store,
        Array.from({ length: 1000 }, (_, i) => set(`user${1e6 + from + i}`, "x".repeat(valueBytes)))
      )
    }
    assert.isBelow(statements / count, maxStatements)
    store.close()
    assert.isBelow(fs.statSync(file).size / count, maxBytes)
  })
}
