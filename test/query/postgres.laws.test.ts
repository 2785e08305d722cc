/** `weft query` answers as PostgreSQL does, or refuses. Both get the same generated records and the same words. */
import { execFile } from "node:child_process"
import { rmSync } from "node:fs"
import { join } from "node:path"
import { promisify } from "node:util"
import { BigDecimal, Effect, Schema } from "effect"
import { Client } from "pg"
import { expect, it, onTestFinished } from "vitest"
import * as FileBackend from "@weft/backends/FileBackend"
import { DMap, Store } from "@weft/domain"
import { chooseSeed, Prng } from "@weft/domain/testing/Prng"
import { temporaryDirectory } from "../../packages/backends/test/services/kit.ts"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import type { Result } from "../../packages/server/test/support/runWeft.ts"

const seed = chooseSeed()
const program = join(import.meta.dirname, "askWorker.ts")
const dayMillis = 86_400_000

const Order = Schema.Struct({
  name: Schema.String,
  n: Schema.Int,
  big: Schema.BigInt,
  price: Schema.BigDecimal,
  weight: Schema.Number,
  paid: Schema.Boolean,
  placed: Schema.Date,
  due: Schema.DateFromString,
  sent: Schema.NullOr(Schema.DateFromMillis),
  note: Schema.NullOr(Schema.String),
  tags: Schema.Array(Schema.String),
  box: Schema.Struct({ city: Schema.String, packed: Schema.Date, fee: Schema.BigDecimal })
})

const schema = `CREATE TYPE parcel AS (city text, packed timestamptz, fee numeric);
  CREATE TABLE orders (key int, name text COLLATE "C", n int, big bigint, price numeric, weight float8, paid boolean,
    placed timestamptz, due timestamptz, sent timestamptz, note text COLLATE "C", tags text[], box parcel)`

const generate = (random: Prng) =>
  Array.from({ length: 300 }, (): typeof Order.Type => {
    const anyOf = <A>(...all: ReadonlyArray<A>) => all[random.below(all.length)]!
    const time = Date.parse("2023-12-20") + random.below(90) * dayMillis + random.below(dayMillis)
    const money = () => BigDecimal.make(BigInt(random.below(100_000) - 5000), 2)
    return {
      name: anyOf("Ada", "ada", "Bob", "Émile", "O'Neil", "10", "9"),
      n: random.below(40) - 10,
      big: 2n ** 53n + BigInt(random.below(1000)),
      price: money(),
      weight: random.below(4000) / 16,
      paid: random.chance(0.6),
      placed: new Date(time),
      due: new Date(time - (time % dayMillis) + 14 * dayMillis),
      sent: random.chance(0.3) ? null : new Date(time + random.below(5 * dayMillis)),
      note: anyOf(null, "", "ring twice", "50% off"),
      tags: ["gift", "new", "sale"].filter(() => random.chance(0.4)),
      box: { city: anyOf("oslo", "rome"), packed: new Date(time + random.below(dayMillis)), fee: money() }
    }
  })

const conditions = [
  "due = '2024-02-01'",
  "due IN ('2024-02-01', '2024-02-02', '2024-02-03')",
  "due BETWEEN '2024-02-01' AND '2024-02-10'",
  "placed::date = date '2024-01-15'",
  "placed > '2024-02-01T10:00:00Z'",
  "placed < '2024-02-01 10:00:00+09'",
  "placed > CURRENT_DATE - 30",
  "sent - placed > interval '2 days'",
  "due::date + 7 < '2024-02-01'",
  "extract(dow FROM placed) IN (0, 6)",
  "sent IS DISTINCT FROM placed",
  "paid",
  "paid = 'true' AND NOT n > 5",
  "big = 9007199254740993 OR big > 9007199254741501",
  "price > 100.005",
  "n / 4 = -1",
  "n = '7'",
  "name LIKE 'a%'",
  "name ILIKE 'a%'",
  "name ~ 'd'",
  "name < 'B'",
  "note <> ''",
  "note NOT IN ('', NULL)",
  "'sale' = ANY(tags)",
  "tags @> ARRAY['gift', 'new']",
  "tags[1] = 'new'",
  "(box).packed > '2024-02-01T10:00:00Z'",
  "(box).fee > price",
  "price > (SELECT avg(price) FROM orders)"
].map((condition) => `SELECT key FROM orders WHERE ${condition} ORDER BY 1`)

const aggregates = [
  "max(due::date) - min(due::date)",
  "extract(epoch FROM max(placed) - min(placed))",
  "count(DISTINCT CAST(placed AS date))",
  "min(sent), max(sent), count(sent)",
  "sum(price), min(price), max(price * n)",
  "sum(big), max(big) - min(big)",
  "sum((box).fee), max((box).packed)",
  "avg(n), avg(weight), avg(price)",
  "stddev(weight), corr(weight, n)",
  "bool_and(paid), bool_or(paid), sum(paid::int)",
  "count(*) FILTER (WHERE paid)",
  "percentile_cont(0.5) WITHIN GROUP (ORDER BY weight)",
  "string_agg(name, ',' ORDER BY key)",
  "sum(n / 0)"
].map((list) => `SELECT ${list} FROM orders`)

const groups = [
  "date_trunc('month', placed)",
  "date_trunc('week', placed)",
  "extract(hour FROM placed)",
  "(placed AT TIME ZONE 'America/New_York')::date",
  "due + interval '1 month'",
  "to_char(placed, 'YYYY-MM')",
  "n % 3",
  "round(price, -2)",
  "upper(name) || length(name)",
  "coalesce(nullif(note, ''), 'none')",
  "CASE WHEN paid THEN (box).city END",
  "greatest(sent, due)::date"
].map((group) => `SELECT ${group}, count(*) FROM orders GROUP BY 1 ORDER BY 1`)

const questions = [
  ...conditions,
  ...aggregates,
  ...groups,
  "SELECT key FROM orders ORDER BY sent DESC, key",
  "SELECT key FROM orders ORDER BY note, price, key",
  "SELECT DISTINCT ON (name) name, placed FROM orders ORDER BY name, placed DESC",
  "SELECT key, sum(price) OVER (PARTITION BY name ORDER BY placed, key) FROM orders ORDER BY 1",
  "SELECT tag, count(*) FROM orders, unnest(tags) AS t(tag) GROUP BY 1 ORDER BY 1",
  "SELECT count(*) FROM orders a JOIN orders b USING (due) WHERE a.key < b.key",
  "SELECT name, paid, sum(n) FROM orders GROUP BY ROLLUP (name, paid) ORDER BY 1, 2",
  "SELECT n FROM orders WHERE paid EXCEPT SELECT n FROM orders WHERE sent IS NULL ORDER BY 1"
]

/** A number that a double can't hold exactly keeps all its digits. Others are compared to 12 digits. */
const comparable = (value: unknown): unknown => {
  const text = typeof value === "boolean" ? String(value)[0]! : typeof value === "number" ? String(value) : value
  return typeof text === "string" && /^-?\d{1,15}(\.\d+)?$/.test(text) ? Number(text).toPrecision(12) : text
}

onPostgres("beside PostgreSQL", ({ url }) => {
  it("each answer is the same, or is refused, in two time zones", { timeout: 600_000 }, async () => {
    const directory = temporaryDirectory("query", true)
    onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
    const [path, records] = [join(directory, "orders.weft"), generate(new Prng(seed))]
    const fill = DMap.make("orders", { key: Schema.Int, value: Order }).setMany([...records.entries()])
    await Effect.runPromise(Effect.provide(fill, Store.layer(FileBackend.layer({ path }))))
    const client = new Client({ connectionString: url(), types: { getTypeParser: () => String } })
    await client.connect()
    onTestFinished(() => client.end())
    await client.query(`SET TimeZone = 'UTC'; ${schema}`)
    const json = JSON.stringify(
      records.map(({ big, box, price, ...rest }, key) => {
        const fee = BigDecimal.format(box.fee)
        return { ...rest, key, big: String(big), price: BigDecimal.format(price), box: { ...box, fee } }
      })
    )
    await client.query("INSERT INTO orders SELECT * FROM json_populate_recordset(NULL::orders, $1)", [json])
    for (const zone of ["America/New_York", "Asia/Kolkata"]) {
      const env = { ...process.env, TZ: zone }
      const { stdout } = await promisify(execFile)(process.execPath, [program, `file:${path}`, ...questions], { env })
      const results: ReadonlyArray<Result> = JSON.parse(stdout)
      const refused: Array<string> = []
      for (const [i, sql] of questions.entries()) {
        const { errors, exitCode, printed } = results[i]!
        if (exitCode !== 0) {
          refused.push(sql)
          continue
        }
        const { rows } = await client.query({ text: sql, rowMode: "array" })
        const ours = printed === "" ? [] : printed.split("\n").map((line) => Object.values(JSON.parse(line)))
        expect
          .soft([errors, ours.map((row) => row.map(comparable))], `${sql} in ${zone}; replay: WEFT_SEED=${seed}`)
          .toEqual(["", rows.map((row) => row.map(comparable))])
      }
      expect(refused).toEqual(questions.filter((sql) => /to_char|\/ 0/.test(sql)))
    }
  })
})
