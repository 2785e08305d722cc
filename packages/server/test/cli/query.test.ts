/** `weft query` gives each type of value its meaning in SQL, and refuses what would give a wrong answer. */
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { DatabaseSync } from "node:sqlite"
import { BigDecimal, DateTime, Duration, Effect, Exit, Option, Redacted, Result, Schema } from "effect"
import { afterAll, expect, it } from "vitest"
import * as FileBackend from "@weft/backends/FileBackend"
import { DMap, DQueue, DSet, Migrations, Store } from "@weft/domain"
import { Description } from "@weft/domain/internal"
import { Value } from "@weft/domain/core/values/Value"
import { encodePart } from "@weft/domain/core/keys/KeyCodec"
import { runWeft } from "../support/runWeft.ts"

const root = fs.mkdtempSync(path.join(os.tmpdir(), "weft-query-"))
afterAll(() => fs.rmSync(root, { recursive: true, force: true }))

/** Makes a store with what the effects write, and an empty folder for copies. */
const storeWith = async (...writes: ReadonlyArray<Effect.Effect<unknown, unknown, Store>>) => {
  const folder = fs.mkdtempSync(path.join(root, "copies-"))
  const file = `${folder}.weft`
  const run = (self: Effect.Effect<unknown, unknown, Store>) =>
    Effect.runPromise(Effect.provide(self, Store.layer(FileBackend.layer({ path: file }))))
  await run(Effect.all(writes))
  const query = (...args: ReadonlyArray<string>) => runWeft({ WEFT_STORE: `file:${file}` })("query", ...args)
  const rows = async (...args: ReadonlyArray<string>) => {
    const { errors, exitCode, printed } = await query(...args, "--json")
    expect(exitCode, errors).toBe(0)
    return printed === "" ? [] : printed.split("\n").map((line) => JSON.parse(line))
  }
  const keys = async (sql: string) => (await rows(sql)).map(({ key }) => key)
  const refusal = async (...args: ReadonlyArray<string>) => {
    const { errors, exitCode, printed } = await query(...args)
    expect({ exitCode, printed }).toEqual({ exitCode: 1, printed: "" })
    return errors
  }
  return { file, folder, keys, query, refusal, rows, run }
}

const key = Schema.String
const decimal = BigDecimal.fromStringUnsafe
const users = DMap.make("users", { key, value: Schema.Struct({ name: Schema.String, age: Schema.Int }) })
const ada = users.set("ada", { name: "Ada", age: 36 })

it("each encoding of a date compares with literals and SQLite's functions, at any depth", async () => {
  const Times = Schema.Struct({
    date: Schema.Date,
    dateText: Schema.DateFromString,
    dateMillis: Schema.DateFromMillis,
    utc: Schema.DateTimeUtc,
    utcText: Schema.DateTimeUtcFromString,
    utcMillis: Schema.DateTimeUtcFromMillis,
    http: Schema.DateTimeUtcFromHttpDate,
    zoned: Schema.DateTimeZoned,
    option: Schema.Option(Schema.Date),
    nullable: Schema.OptionFromNullOr(Schema.DateFromMillis),
    union: Schema.Union([Schema.String, Schema.Date]),
    never: Schema.Union([Schema.Literal("never"), Schema.DateFromMillis])
  })
  const date = new Date("2024-03-01T10:00:00Z")
  const utc = DateTime.fromDateUnsafe(date)
  const times = {
    date,
    dateText: date,
    dateMillis: date,
    utc,
    utcText: utc,
    utcMillis: utc,
    http: utc,
    zoned: DateTime.setZoneNamedUnsafe(utc, "Asia/Tokyo"),
    option: Option.some(date),
    nullable: Option.some(date),
    union: date,
    never: date
  }
  const { rows } = await storeWith(
    DMap.make("flat", { key: Schema.Date, value: Times }).set(date, times),
    DMap.make("deep", { key, value: Schema.Record(key, Schema.Array(Times)) }).set("a", { all: [times] }),
    DMap.make("results", { key, value: Schema.Result(Schema.Date, key) }).set("a", Result.succeed(date))
  )
  const expected = Object.fromEntries(Object.keys(times).map((name) => [name, "2024-03-01 10:00:00"]))
  expect(await rows("SELECT * FROM flat WHERE key = datetime('2024-03-01T11:00+01:00')")).toEqual([
    { key: "2024-03-01 10:00:00", ...expected }
  ])
  expect(await rows("SELECT success FROM results")).toEqual([{ success: "2024-03-01 10:00:00" }])
  expect(await rows("SELECT value FROM deep")).toEqual([{ value: { all: [expected] } }])
})

it("dates sort by time, and a literal in another format is refused", async () => {
  const events = DMap.make("events", { key: Schema.Int, value: Schema.Struct({ at: Schema.Date }) })
  const times = [-8.64e15, -1, 0, 1, 1000, Date.parse("2024-03-01T10:00Z"), 8.64e15]
  const { keys, query, refusal } = await storeWith(events.setMany(times.map((at, i) => [-i, { at: new Date(at) }])))
  expect(await keys("SELECT -key AS key FROM events ORDER BY at")).toEqual([0, 1, 2, 3, 4, 5, 6])
  expect((await query("SELECT at FROM events")).errors).toContain("events.at has 2 dates outside the years 0 to 9999")
  expect(await refusal("SELECT key FROM events WHERE at > '2024-03-01T10:00:00+01:00'")).toContain(
    "Write '2024-03-01 09:00:00'"
  )
  for (const time of ["'2024-03-01 09:00:00'", "'2024-03-01 09:00'", "'2024-03-01'", "datetime('2024-03-01T09:00Z')"]) {
    expect(await keys(`SELECT key FROM events WHERE at > ${time} ORDER BY at`)).toEqual([-5, -6])
  }
  expect(await keys("SELECT key FROM events WHERE at = CAST('2024-03-01T10:00Z' AS TEXT)")).toEqual([])
})

it("a value is read as its own member of a union, whatever tells the members apart", async () => {
  const value = Schema.Struct({
    flagged: Schema.Union([
      Schema.Struct({ isDone: Schema.Literal(false), at: Schema.Int }),
      Schema.Struct({ isDone: Schema.Literal(true), at: Schema.DateFromMillis })
    ]),
    numbered: Schema.Union([
      Schema.Struct({ version: Schema.Literal(1), amount: Schema.String }),
      Schema.Struct({ version: Schema.Literal(2), amount: Schema.BigInt })
    ]),
    tagged: Schema.Union([
      Schema.Tuple([Schema.Literal("text"), key]),
      Schema.Tuple([Schema.Literal("at"), Schema.Date])
    ]),
    trailing: Schema.TupleWithRest(Schema.Tuple([key]), [Schema.Date, key]),
    exits: Schema.Array(Schema.Exit(Schema.Date, Schema.BigInt, Schema.Defect()))
  })
  const [date, text] = [new Date(0), "1970-01-01 00:00:00"]
  const { rows } = await storeWith(
    DMap.make("map", { key, value }).set("a", {
      flagged: { isDone: true, at: date },
      numbered: { version: 2, amount: 7n },
      tagged: ["at", date],
      trailing: ["a", date, date, date.toISOString()],
      exits: [Exit.succeed(date), Exit.fail(7n)]
    })
  )
  expect(await rows("SELECT * FROM map")).toMatchObject([
    {
      flagged: { at: text },
      numbered: { amount: 7 },
      tagged: ["at", text],
      trailing: ["a", text, text, date.toISOString()],
      exits: [{ value: text }, { cause: [{ error: 7 }] }]
    }
  ])
})

it("refuses to compare a date with what is none, and gives advice that works", async () => {
  const value = Schema.Struct({ at: Schema.DateFromMillis, note: key })
  const iso = "2024-03-01T10:00:00Z"
  const { keys, refusal } = await storeWith(
    DMap.make("events", { key, value }).set("a", { at: new Date(iso), note: iso })
  )
  const where = (condition: string) => `SELECT key, at FROM events WHERE ${condition}`
  for (const [wrong, advice, right] of [
    ["at < unixepoch()", "unixepoch(at)", "unixepoch(at) < unixepoch('2025-01-01')"],
    ['events."at"=1709287200000', "unixepoch(at)", "unixepoch(at) = 1709287200"],
    ["at = '2024-03-01'", "date(at)", "date(at) = '2024-03-01'"],
    ["at BETWEEN '2024-02-01' AND '2024-03-01'", "date(at)", "date(at) BETWEEN '2024-02-01' AND '2024-03-01'"],
    ["at <= '2024-03-01 10:00'", "'2024-03-01 10:00:00'", "at <= '2024-03-01 10:00:00'"],
    ["at > '2024-03-01T09'", "'2024-03-01 09'", "at > '2024-03-01 09'"],
    ["at LIKE '2024-03-01T%'", "'2024-03-01 %'", "at LIKE '2024-03-01 %'"],
    ["at > '2024-03-01 10:30:00+0100'", "'2024-03-01 09:30:00'", "at > '2024-03-01 09:30:00'"]
  ] as const) {
    expect(await refusal(where(wrong))).toContain(advice)
    expect(await keys(where(right))).toEqual(["a"])
  }
  expect(await refusal(`WITH e(k, t, n) AS (SELECT * FROM events) SELECT k FROM e WHERE t = '${iso}'`)).toContain(
    "Write"
  )
  for (const correct of [
    where(`note = '${iso}'`),
    where(`strftime('%Y', at) = strftime('%Y', '${iso}')`),
    "SELECT key FROM (SELECT key, date(at) AS at FROM events) WHERE at = '2024-03-01'"
  ]) {
    expect(await keys(correct)).toEqual(["a"])
  }
})

it("no number loses digits, in any format", async () => {
  const Numbers = Schema.Struct({ big: Schema.BigInt, exact: Schema.BigDecimal, real: Schema.Number })
  const numbers = DMap.make("numbers", { key, value: Numbers })
  const lists = DMap.make("lists", { key: Schema.BigDecimal, value: Schema.Array(Numbers) })
  const values = [
    { big: 2n ** 63n - 1n, exact: decimal("19.99"), real: 0.1 + 0.2 },
    { big: 2n ** 64n + 1n, exact: decimal("0.1234567890123456789"), real: Number.NaN },
    { big: 9n, exact: decimal("5"), real: -Infinity }
  ]
  const { keys, query, rows } = await storeWith(
    numbers.setMany(values.map((value, i) => ["abc"[i]!, value])),
    lists.set(decimal("-1.25"), values)
  )
  const expected = [
    { big: "9223372036854775807", exact: 19.99, real: 0.30000000000000004 },
    { big: "18446744073709551617", exact: "1.234567890123456789e-1", real: null },
    { big: 9, exact: 5, real: "-Infinity" }
  ]
  expect(await rows("SELECT big, exact, real FROM numbers")).toEqual(expected)
  expect(await rows("SELECT * FROM lists")).toEqual([{ key: -1.25, value: expected }])
  const { errors, printed } = await query("SELECT big FROM numbers", "--csv")
  expect(printed).toBe("big\n9223372036854775807\n18446744073709551617\n9")
  expect(errors).toMatch(/numbers.big has 1 number with more digits.*numbers.exact has 1 .*numbers.real has 1 NaN/s)
  expect(await keys("SELECT key FROM numbers ORDER BY CAST(exact AS REAL)")).toEqual(["b", "c", "a"])
  expect(await rows("SELECT value->>'$[0].big' - 9223372036854775800 AS rest FROM lists")).toEqual([{ rest: 7 }])
})

it("numbers that are stored as text compare as numbers", async () => {
  const value = Schema.Struct({
    big: Schema.BigIntFromString,
    exact: Schema.BigDecimalFromString,
    real: Schema.NumberFromString
  })
  const map = DMap.make("map", { key, value })
  const { keys } = await storeWith(
    map.setMany([9, 10].map((n) => [`n${n}`, { big: BigInt(n), exact: decimal(`${n}.5`), real: n }]))
  )
  expect(await keys("SELECT key FROM map WHERE big > 9 AND exact > 10 AND real > 9 AND big = '10'")).toEqual(["n10"])
})

it("keys, unions, absent fields and values that are no struct become columns", async () => {
  const Shape = Schema.Union([
    Schema.TaggedStruct("Circle", { size: Schema.Number, isRound: Schema.Boolean }),
    Schema.TaggedStruct("Text", { size: Schema.String, bytes: Schema.optional(Schema.Uint8Array) })
  ])
  const shapes = DMap.make("shapes", { key: Schema.Tuple([key, Schema.BigInt]), value: Schema.Option(Shape) })
  const Login = Schema.Struct({ key, by: Schema.Option(Schema.TaggedStruct("None", {})), lasts: Schema.Duration })
  const { query, rows } = await storeWith(
    shapes.set(["a", 1n], Option.some({ _tag: "Circle", size: 2.5, isRound: true })),
    shapes.set(["a", 2n], Option.some({ _tag: "Text", size: "007", bytes: Uint8Array.of(1, 2) })),
    shapes.set(["b", 3n], Option.none()),
    DMap.make("logins", { key, value: Login }).set("k", {
      key: "field",
      by: Option.some({ _tag: "None" }),
      lasts: Duration.seconds(2)
    }),
    DMap.make("texts", { key: Schema.Int, value: Schema.String }).set(1, "one"),
    DMap.make("zeros", { key, value: Schema.String }).set("k", "a\0b"),
    DSet.make("tags", { value: key }).add("new")
  )
  expect(await rows("SELECT * FROM shapes")).toEqual([
    { key1: "a", key2: 1, _tag: "Circle", isRound: 1, size: 2.5, bytes: null },
    { key1: "a", key2: 2, _tag: "Text", isRound: null, size: "007", bytes: "AQI=" },
    { key1: "b", key2: 3, _tag: null, isRound: null, size: null, bytes: null }
  ])
  expect(await rows("SELECT * FROM logins")).toEqual([{ _key: "k", key: "field", by: { _tag: "None" }, lasts: 2000 }])
  expect(await rows("SELECT * FROM texts, tags")).toEqual([{ key: 1, value: "one", "key:1": "new" }])
  expect(await query("SELECT hex(CAST(value AS BLOB)) AS bytes FROM zeros")).toMatchObject({
    printed: "bytes\n610062",
    errors: expect.stringContaining("zeros.value has 1 string with a zero character")
  })
})

it("a wrong name gets the right ones, and never reads something else", async () => {
  const odd = Schema.Struct({ id: Schema.Int, ID: Schema.Int, order: Schema.Int, 'a "b"': Schema.Int })
  const { query, refusal, rows } = await storeWith(
    ada,
    DMap.make("shop/orders", { key, value: odd }).set("a", { id: 1, ID: 2, order: 3, 'a "b"': 4 }),
    ...["Twin", "twin", "sqlite_x"].map((name) => DMap.make(name, { key, value: key }).set("name", name)),
    DQueue.make("inbox", { value: key }).offer("hello")
  )
  expect(await refusal("SELECT * FROM twin")).toContain(
    'The tables are Twin_1, "shop/orders", _sqlite_x, twin_2, users.'
  )
  expect(await refusal("SELECT * FROM inbox")).toContain("inbox is a DQueue, and only maps and sets are tables.")
  expect(await refusal('SELECT "nmae" FROM users')).toContain("users has the columns key, age, name.")
  expect(await refusal('SELECT id FROM "shop/orders"')).toContain('key, ID_1, "a ""b""", id_2, "order".')
  expect(await refusal("SELECT order FROM shop/orders")).toContain('need double quotes: "shop/orders", "order".')
  expect(await rows('SELECT id_2, "a ""b""" AS b, value FROM "shop/orders", twin_2')).toEqual([
    { id_2: 1, b: 4, value: "twin" }
  ])
  expect((await query()).printed).toMatch(/^shop\/orders +id_2 +integer +the field "id"$/m)
})

it("only one SELECT runs", async () => {
  const { folder, refusal, rows } = await storeWith(ada)
  const other = path.join(folder, "other")
  const writes = ["DELETE FROM users", "WITH a AS (SELECT 1) DELETE FROM users", "PRAGMA page_size", "", "users"]
  for (const sql of [...writes, `ATTACH '${other}' AS other`, `VACUUM INTO '${other}'`]) {
    expect(await refusal(sql)).toContain("runs only a SELECT")
  }
  expect(await refusal(`SELECT 1; ATTACH '${other}' AS other`)).toContain("several statements")
  expect(await refusal("SELECT * FROM users WHERE name = $name")).toContain("has a parameter")
  expect(await refusal("SELECT json(name) FROM users")).toContain("The query has failed: malformed JSON")
  expect(fs.readdirSync(folder)).toEqual([])
  expect(await rows("; /* a */ SELECT ';' AS a FROM users; -- b")).toEqual([{ a: ";" }])
})

it("prints a table or CSV, with one header for many pages", async () => {
  const { query } = await storeWith(ada)
  const sql = `SELECT name, NULL AS name, '' AS empty, 'a,"b"' || char(10) AS text FROM users`
  expect((await query(sql)).printed).toBe('name  name  empty  text\nAda   NULL         a,"b"\\u000a')
  expect((await query(sql, "--csv")).printed).toBe('name,name:1,empty,text\nAda,,"","a,""b""\n"')
  expect((await query("SELECT age FROM users WHERE 0")).printed).toBe("age")
  const many = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2000) SELECT i FROM n"
  expect((await query(many)).printed.split("\n")).toEqual(["i", ...Array.from({ length: 2000 }, (_, i) => `${i + 1}`)])
})

it("without --reveal, no secret reaches the output or a file", async () => {
  const Secret = Schema.RedactedFromValue(Schema.String)
  const secret = (n: number) => Redacted.make(`secret${n}`)
  const Account = Schema.Struct({
    name: key,
    pin: Secret,
    cards: Schema.Array(Schema.Struct({ bank: key, number: Secret }))
  })
  const Before = Schema.Struct({ pin: Schema.String })
  const accounts = DMap.make("accounts", {
    key: Schema.Tuple([key, Secret]),
    value: Account,
    migrations: [DMap.migration(Before, ({ pin }) => ({ name: "", pin: Redacted.make(pin), cards: [] }))]
  })
  const { folder, query, refusal, rows } = await storeWith(
    DMap.make("accounts", { key: Schema.Tuple([key, Secret]), value: Before }).set(["b", secret(1)], {
      pin: "secret2"
    }),
    accounts.set(["a", secret(3)], { name: "A", pin: secret(4), cards: [{ bank: "B", number: secret(5) }] }),
    DMap.make("whole", { key, value: Schema.Redacted(Before) }).set("a", Redacted.make({ pin: "secret6" })),
    DMap.make("pins", { key, value: Before }).set("a", { pin: "1234" }),
    DSet.make("tokens", { value: Secret }).add(secret(7))
  )
  const mask = { $weft: "redacted" }
  expect(await rows("SELECT * FROM accounts")).toMatchObject([
    { key1: "a", key2: mask, name: "A", pin: mask, cards: [{ bank: "B", number: mask }] },
    { key1: "b", key2: mask, pin: mask }
  ])
  const secretsIn = async (name: string, ...flags: ReadonlyArray<string>) => {
    await query("--to", path.join(folder, name), ...flags)
    return new Set(fs.readFileSync(path.join(folder, name), "latin1").match(/secret\d/g)).size
  }
  expect([await secretsIn("hidden"), await secretsIn("revealed", "--reveal")]).toEqual([0, 7])
  for (const sql of [
    "SELECT name FROM accounts WHERE pin = 'secret4'",
    "SELECT key FROM pins WHERE pin IN (SELECT pin FROM accounts)",
    "SELECT name FROM pins JOIN accounts USING (pin)",
    "SELECT name FROM pins NATURAL JOIN accounts",
    "WITH every AS (SELECT * FROM accounts) SELECT pin FROM every"
  ]) {
    expect(await refusal(sql)).toContain("accounts.pin is Redacted")
  }
  for (const sql of [
    "SELECT key FROM pins WHERE pin NOT IN tokens",
    "SELECT key FROM pins WHERE pin IN (SELECT * FROM tokens)",
    "SELECT pin FROM pins EXCEPT SELECT * FROM tokens",
    "WITH t(text) AS (SELECT * FROM tokens) SELECT count(*) FROM t WHERE text LIKE 's%'"
  ]) {
    expect(await refusal(sql)).toContain("tokens.key is Redacted")
  }
  expect(await rows("SELECT name FROM accounts NATURAL JOIN (SELECT 'a' AS key1)")).toEqual([{ name: "A" }])
  expect(await rows("SELECT pins.pin FROM pins, accounts WHERE name = 'A'")).toEqual([{ pin: "1234" }])
  expect(await rows("SELECT name FROM accounts WHERE pin = 'secret4'", "--reveal")).toEqual([{ name: "A" }])
  expect((await query("SELECT cards->>'$[0].number' FROM accounts")).errors).toContain("cards has Redacted parts")
})

it("has the entries of an older Schema, and says so until they are migrated", async () => {
  const Euros = Schema.Struct({ euros: Schema.Number })
  const prices = DMap.make("prices", {
    key,
    value: Schema.Struct({ cents: Schema.Int }),
    migrations: [DMap.migration(Euros, ({ euros }) => ({ cents: euros * 100 }))]
  })
  const withBio = Schema.Struct({ name: Schema.String, age: Schema.Int, bio: Schema.optionalKey(Schema.String) })
  const { query, run } = await storeWith(
    DMap.make("prices", { key, value: Euros }).set("tea", { euros: 2.5 }),
    prices.set("cake", { cents: 400 }),
    ada,
    DMap.make("users", { key, value: withBio }).set("bob", { name: "Bob", age: 41 })
  )
  expect(await query("SELECT * FROM prices", "--csv")).toMatchObject({
    printed: "key,cents,euros,_schema\ncake,400,,2\ntea,,2.5,1",
    errors: expect.stringMatching(/prices has 1 of 2 entries in an older Schema.*mean something else.*_schema = 2/)
  })
  expect((await query("SELECT * FROM users")).errors).toContain("Fields that were added since are NULL")
  await run(Migrations.migrate(prices))
  expect(await query("SELECT * FROM prices", "--csv")).toEqual({
    printed: "key,cents\ncake,400\ntea,250",
    errors: "",
    exitCode: 0
  })
})

it("leaves out expired entries, and fails at one that can't be decoded", async () => {
  const { base } = Description.of(users)!
  const cell = base.items + encodePart("ada")
  const { folder, keys, refusal, run } = await storeWith(
    ada,
    users.set("bob", { name: "Bob", age: 41 }, { timeToLive: "100 days" }),
    base.operation("expire", (tx) => base.write(tx, `${base.items}${encodePart("old")}`, undefined, tx.get(cell)!, 1))
  )
  expect(await keys("SELECT key FROM users WHERE age > 0")).toEqual(["ada", "bob"])
  await run(base.operation("corrupt", (tx) => tx.set(cell, new Value(tx.get(cell)!.bytes.slice(0, -2)))))
  expect(await refusal("SELECT 1 FROM users", "--to", path.join(folder, "copy"))).toContain(
    'The entry "ada" of users can\'t be decoded'
  )
  expect(fs.readdirSync(folder)).toEqual([])
})

it("--to keeps the named maps in a private file, and replaces nothing", async () => {
  const others = ["a", "b"].map((name) => DMap.make(name, { key, value: key }).set("k", name))
  const { file, folder, refusal, rows } = await storeWith(ada, ...others)
  const copy = path.join(folder, "shop.sqlite")
  const sql = "WITH b AS (SELECT 'b') SELECT name FROM b, USERS WHERE EXISTS (SELECT 1 FROM a)"
  expect(await rows(sql, "--to", copy)).toEqual([{ name: "Ada" }])
  const database = new DatabaseSync(copy, { readOnly: true })
  const tables = database.prepare("SELECT name FROM sqlite_schema WHERE type = 'table'").all()
  expect(tables.map(({ name }) => name)).toEqual(["a", "users"])
  expect(database.prepare("SELECT * FROM users").all()).toEqual([{ key: "ada", age: 36, name: "Ada" }])
  database.close()
  expect(fs.statSync(copy).mode & 0o777).toBe(0o600)
  for (const taken of [copy, file]) expect(await refusal(sql, "--to", taken)).toContain("exists already")
  expect(await refusal(sql, "--to", path.join(folder, "no", "file"))).toContain("could not be written")
  expect(fs.readdirSync(folder)).toEqual(["shop.sqlite"])
})

it("prints what docs/operations/query.md shows", async () => {
  const Order = Schema.Struct({
    userId: key,
    cents: Schema.Int,
    placedAt: Schema.Date,
    items: Schema.Array(Schema.Struct({ sku: key, count: Schema.Int }))
  })
  const order = (userId: string, time: string, ...skus: ReadonlyArray<string>) => ({
    userId,
    cents: 500,
    placedAt: new Date(time),
    items: skus.map((sku) => ({ sku, count: 2 }))
  })
  const User = Schema.Struct({ name: key, password: Schema.Redacted(key) })
  const { query } = await storeWith(
    DMap.make("users", { key, value: User }).setMany(
      ["Ada", "Bob"].map((name) => [name.toLowerCase(), { name, password: Redacted.make("secret") }])
    ),
    DMap.make("orders", { key: Schema.Int, value: Order }).setMany([
      [1, order("ada", "2024-02-29T23:59:59Z", "tea")],
      [2, order("ada", "2024-03-01T10:00:00Z", "tea", "cake")],
      [3, order("bob", "2024-03-02T08:15:00.250Z", "tea")]
    ])
  )
  const page = fs.readFileSync(path.join(import.meta.dirname, "../../../../docs/operations/query.md"), "utf8")
  const examples = [...page.matchAll(/^\$ weft query(.*)\n([^$`]*)/gm)]
  expect(examples).toHaveLength(6)
  for (const [, line, printed] of examples) {
    const args = Array.from(line!.matchAll(/"([^"]*)"|(\S+)/g), ([, quoted, plain]) => quoted ?? plain!)
    expect(await query(...args)).toEqual({ printed: printed!.trimEnd(), errors: "", exitCode: 0 })
  }
})
