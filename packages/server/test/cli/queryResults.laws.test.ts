/** `weft query` rounds no number by itself, and gives PostgreSQL's result or a refusal where the dialects differ. */
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { BigDecimal, Effect, Schema } from "effect"
import { afterAll, beforeAll, expect, it } from "vitest"
import * as FileBackend from "@weft/backends/FileBackend"
import { DMap, Store } from "@weft/domain"
import { runWeft } from "../support/runWeft.ts"

const folder = fs.mkdtempSync(path.join(os.tmpdir(), "weft-numbers-"))
const file = path.join(folder, "shop.weft")
afterAll(() => fs.rmSync(folder, { recursive: true, force: true }))

const Invoice = Schema.Struct({
  total: Schema.BigDecimal,
  fee: Schema.BigDecimal,
  discount: Schema.NullOr(Schema.BigDecimal),
  paid: Schema.Boolean,
  placed: Schema.Date,
  parts: Schema.Array(Schema.Struct({ price: Schema.BigDecimal })),
  meta: Schema.Json
})

beforeAll(() => {
  const money = BigDecimal.fromStringUnsafe
  const both = { placed: new Date("2024-07-01T10:30:00Z"), meta: { size: 9.4, color: "red" } }
  const parts = [{ price: money("0.125") }]
  const fill = DMap.make("invoices", { key: Schema.Int, value: Invoice }).setMany([
    [1, { ...both, total: money("19.49"), fee: money("5.00"), discount: null, paid: true, parts: [] }],
    [2, { ...both, total: money("100.40"), fee: money("10.00"), discount: money("0.20"), paid: false, parts }]
  ])
  return Effect.runPromise(Effect.provide(fill, Store.layer(FileBackend.layer({ path: file }))))
})

const query = (sql: string) => runWeft({ WEFT_STORE: `file:${file}` })("query", sql, "--csv")

/** Returns the rows of a result, with spaces between them. */
const resultOf = async (sql: string) => {
  const { errors, exitCode, printed } = await query(sql)
  expect(exitCode, errors).toBe(0)
  return printed.split("\n").slice(1).join(" ")
}

it.each([
  ["sum(CASE WHEN paid THEN total ELSE fee END) FROM invoices", "29.49"],
  ["coalesce(discount, 0.05), greatest(fee, 7.49) FROM invoices WHERE key = 1", "0.05,7.49"],
  ["sum(x) FROM (SELECT total AS x FROM invoices UNION ALL SELECT fee FROM invoices)", "134.89"],
  ["coalesce(parts[1].price, total), total::text FROM invoices", "19.49,19.49 0.125,100.40"],
  ["coalesce(sum(fee), 0.00), coalesce(sum(total), 0.500), sum(fee) > 14.999 FROM invoices", "15,119.89,true"],
  ["total = '19.490', fee = '5', total % 0.2, total::double % 1 > 0 FROM invoices LIMIT 1", "true,true,0.09,true"],
  ["total::int, nullif(CAST(total AS numeric(9, 1)), 0), total::numeric(9) FROM invoices LIMIT 1", "19,19.5,19"],
  ["([total]::int[])[1], total::numeric, (meta->>'size')::numeric(9, 1) FROM invoices LIMIT 1", "19,19.49,9.4"],
  ["total::int FROM invoices GROUP BY total::int ORDER BY total::int", "19 100"],
  ["total::int AS whole, whole + 1 FROM invoices WHERE whole < 20", "19,20"],
  ["(placed + INTERVAL (key) DAY)::date FROM invoices LIMIT 1", "2024-07-02"],
  ["max FROM (SUMMARIZE SELECT total FROM invoices)", "100.40"],
  ["ceil(extract(month FROM placed) / 3), extract(year FROM placed) || '' FROM invoices LIMIT 1", "3,2024"],
  ["h + m / 60 FROM (SELECT extract(hour FROM placed) h, date_part('minute', placed) m FROM invoices)", "10.5 10.5"],
  ["array_length(parts, 1), array_length(parts) FROM invoices", ",0 1,1"],
  ["regexp_full_match('ab', 'a.'), (meta->'color') = '\"red\"', meta = '{}' FROM invoices LIMIT 1", "true,true,false"],
  ["round(19.99 / 2, 2), round(-19.99 / 2, 2), round(1234567890123.45 / 2, 2)", "10,-10,617283945061.73"],
  ["floor(0.3 / 0.1), ceil(0.07 / 0.01), trunc(0.58 / 2, 2), round(0.35 / 0.1)", "3,7,0.29,4"],
  ["round(mean, 2) FROM (SELECT avg(x) AS mean FROM (VALUES (9.99), (10.00)) t(x))", "10"],
  ["round(12345678901234567.895, 2), trunc(9007199254740993::numeric(38, 0))", "12345678901234567.9,9007199254740993"],
  ["count(*) FROM generate_series(1, 12)", "12"]
])("SELECT %s", async (sql, right) => expect(await resultOf(`SELECT ${sql}`)).toBe(right))

const running = (first: string) =>
  `max(x) FROM (WITH RECURSIVE r(i, x) AS (SELECT 0, ${first} UNION ALL
    SELECT i + 1, x + total FROM r JOIN invoices ON key = i + 1) FROM r)`

/** A query, a part of its refusal, the query as the refusal advises, and its result. */
it.each([
  [
    "sum(total) FROM invoices UNION ALL SELECT sum(fee) FROM invoices",
    "::numeric(38, 2)",
    "sum(total) FROM invoices UNION ALL SELECT sum(fee)::numeric(38, 2) FROM invoices",
    "119.89 15"
  ],
  [
    "sum(fee)::numeric(38, 0) AS total FROM invoices UNION ALL SELECT total AS other FROM invoices",
    "::numeric(38, 2)",
    "sum(fee)::numeric(38, 2) AS total FROM invoices UNION ALL SELECT total AS other FROM invoices",
    "15 19.49 100.4"
  ],
  [
    "0::numeric(38, 0) AS total, coalesce(total, sum(fee)) FROM invoices WHERE paid GROUP BY invoices.total",
    "::numeric(38, 2)",
    "0::numeric(38, 0) AS total, coalesce(total, sum(fee)::numeric(38, 2)) FROM invoices WHERE paid GROUP BY invoices.total",
    "0,19.49"
  ],
  [running("0"), "::numeric(38, 2)", running("0::numeric(38, 2)"), "119.89"],
  [
    "coalesce(sum(total)::numeric(38, 2), sum(fee)) FROM invoices",
    "::numeric(38, 2)",
    "coalesce(sum(total)::numeric(38, 2), sum(fee)::numeric(38, 2)) FROM invoices",
    "119.89"
  ],
  [
    "coalesce([{a: sum(total)}], [{a: sum(fee)}])[1].a FROM invoices",
    "::numeric(38, 2)",
    "coalesce([{a: sum(total)}], [{a: sum(fee)::numeric(38, 2)}])[1].a FROM invoices",
    "119.89"
  ],
  [
    "lag(fee, 1, 0.25) OVER (ORDER BY key) FROM invoices",
    "::numeric(38, 2)",
    "lag(fee::numeric(38, 2), 1, 0.25) OVER (ORDER BY key) FROM invoices",
    "0.25 5"
  ],
  ["fee = '5.2' FROM invoices", "::numeric(38, 1)", "fee::numeric(38, 1) = '5.2' FROM invoices", "false false"],
  ["(meta->'size') > 9 FROM invoices", "::double", "(meta->'size')::double precision > 9 FROM invoices", "true true"],
  [
    "round((min(fee) / 40.1)::numeric, 2) FROM invoices",
    "round instead of the cast",
    "round(min(fee) / 40.1, 2) FROM invoices",
    "0.12"
  ],
  [
    "(total * 0.25)::numeric FROM invoices",
    "::numeric(38, 4)",
    "(total * 0.25)::numeric(38, 4) FROM invoices",
    "4.8725 25.1"
  ],
  ["(19.99 / 2)::numeric(38, 2)", "or before it", "round(19.99 / 2, 2)::numeric(38, 2)", "10"],
  ["(min(fee) / 2)::int FROM invoices", "or before it", "round(min(fee) / 2)::int FROM invoices", "3"],
  [
    "round(5.025 / fee - 1, 2) FROM invoices",
    "Divide last",
    "round((5.025 - fee) / fee, 2) FROM invoices",
    "0.01 -0.5"
  ],
  [
    "round(total / fee - 1) FROM invoices",
    "::double precision",
    "round(total::double precision / fee - 1) FROM invoices",
    "3 9"
  ],
  [
    "sum(total) % sum(fee) FROM invoices",
    "%",
    "sum(total)::numeric(38, 9) % sum(fee)::numeric(38, 9) FROM invoices",
    "14.89"
  ],
  [
    "percentile_cont(0.5) WITHIN GROUP (ORDER BY fee) FROM invoices",
    "::double precision",
    "percentile_cont(0.5) WITHIN GROUP (ORDER BY fee::double precision) FROM invoices",
    "7.5"
  ],
  ["1234567.89::float", "::double precision", "1234567.89::double precision", "1234567.89"],
  [
    `meta = '{"color": "red", "size": 9.4}' FROM invoices`,
    "json_contains",
    `json_contains(meta, '{"color": "red", "size": 9.4}') FROM invoices`,
    "true true"
  ],
  ["'ada' NOT SIMILAR TO '(a|b)%'", "~", "'ada' !~ '^(a|b)'", "false"],
  ["format('%s!', 'ada')", "printf", "printf('%s!', 'ada'), format('{}!', 'ada')", "ada!,ada!"],
  ["generate_series(1, 3)", "unnest", "unnest(generate_series(1, 3))", "1 2 3"]
])("refuses SELECT %s, and its advice works", async (sql, advice, advised, right) => {
  expect(await query(`SELECT ${sql}`)).toEqual({ errors: expect.stringContaining(advice), exitCode: 1, printed: "" })
  expect(await resultOf(`SELECT ${advised}`)).toBe(right)
})
