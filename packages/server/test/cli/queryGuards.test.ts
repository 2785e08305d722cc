/**
 * Tests each check by which `weft query` refuses a query that DuckDB would get wrong. The cases share a few databases.
 * `queryResults.laws.test.ts` runs many more through the command.
 */
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import { Effect, Exit } from "effect"
import { expect, it } from "vitest"
import { comparedQuotientIn } from "../../src/cli/query/comparisons.ts"
import { type Database, open } from "../../src/cli/query/duckdb.ts"
import { newFile, privateFolder } from "../../src/cli/query/files.ts"
import { parsed } from "../../src/cli/query/formats.ts"
import { plan } from "../../src/cli/query/plan.ts"
import { unaskedRoundingIn } from "../../src/cli/query/rounding.ts"
import { planOf, syntaxOf } from "../../src/cli/query/trees.ts"
import { accepted, refused, usesInDuckDb, usesOfQuotient } from "../support/quotients.ts"

const inDatabase = (test: (database: Database) => Promise<void>) =>
  Effect.runPromise(Effect.scoped(Effect.flatMap(open, (database) => Effect.promise(() => test(database)))))

it("the query database computes as PostgreSQL does, and large JSON integers keep their digits", () =>
  inDatabase(async ({ connection }) => {
    for (const [sql, result] of Object.entries({
      "7 / 2": 3,
      "x FROM (VALUES (1), (NULL)) t(x) ORDER BY x DESC": null,
      "extract(month FROM DATE '2024-07-01') / 2": 3.5,
      "array_length([]::int[], 1)": null,
      "round(19.99 / 2, 2)": 10,
      "floor(0.3 / 0.1)": 3
    })) {
      expect((await connection.runAndReadAll(`SELECT ${sql}`)).value(0, 0), sql).toBe(result)
    }
    expect(parsed("[9007199254740993]")).toEqual(["9007199254740993"])
  }))

const refusalOf = async (database: Database, sql: string): Promise<string | undefined> => {
  const { connection } = database
  const planned = await plan(database, { tables: [], others: new Map(), unreadable: new Set(), sources: [] }, sql)
  if (typeof planned === "string") return connection.run("ROLLBACK").then(() => planned)
  return unaskedRoundingIn(await syntaxOf(connection, sql), await planOf(connection, sql))
}

it("refuses what DuckDB would round, or interpret differently from PostgreSQL", () =>
  inDatabase(async (database) => {
    await database.connection.run("CREATE TABLE t (total DECIMAL(21, 2), fee DECIMAL(19, 0), meta JSON)")
    for (const [columns, advice] of Object.entries({
      "'ada' SIMILAR TO 'a%'": "Use LIKE",
      "format('%s!', 'ada')": "printf",
      "generate_series(1, 3)": "unnest",
      "1234567.89::float": "7 digits",
      "meta = '{\"size\": 9}'": "json_contains",
      "coalesce(sum(total)::numeric(38, 2), sum(fee))": "::numeric(38, 2)",
      "coalesce([sum(total)], [sum(fee)])": "::numeric(38, 2)",
      "coalesce({a: sum(total)}, {a: sum(fee)})": "::numeric(38, 2)",
      "(total * 0.25)::numeric": "::numeric(38, 4)",
      "fee = '5.2'": "::numeric(38, 1)",
      "(meta->'size') > 9": "Name the type",
      "(total / 2)::numeric(38, 2)": "round instead of the cast",
      "round(total / fee - 1, 2)": "Divide last",
      "median(fee)": "median",
      "sum(total) % sum(fee)": "with doubles"
    })) {
      expect(String(await refusalOf(database, `SELECT ${columns} FROM t`)), columns).toContain(advice)
    }
  }))

it("comparedQuotientIn finds each comparison of an unrounded quotient, also an indirect one", () =>
  inDatabase(async ({ connection }) => {
    await connection.run(
      "CREATE TABLE orders (key BIGINT, n BIGINT, price DECIMAL(21, 2), rate DECIMAL(26, 7), weight DOUBLE, placed TIMESTAMPTZ)"
    )
    const uses = (quotient: string) => [...usesOfQuotient(quotient), ...usesInDuckDb(quotient)]
    const wrong = [...refused, ...uses("total / quantity")]
    for (const sql of [...wrong, ...accepted, ...uses("round(total / quantity, 4)")]) {
      const planned = await planOf(connection, sql)
      expect.soft(planned["error_message"], sql).toBeUndefined()
      expect
        .soft(comparedQuotientIn(await syntaxOf(connection, sql), planned, []) !== undefined, sql)
        .toBe(wrong.includes(sql))
    }
  }))

it("--to refuses a path with a leftover .wal file, and overwrites no file that appears meanwhile", () =>
  Effect.gen(function* () {
    const root = yield* privateFolder(os.tmpdir())
    const [earlier, taken] = [path.join(root, "earlier"), path.join(root, "taken")]
    fs.writeFileSync(`${earlier}.wal`, "")
    expect(Exit.isFailure(yield* Effect.exit(newFile(earlier, false)))).toBe(true)
    const { complete, partial } = yield* newFile(taken, false)
    for (const file of [partial, taken]) fs.writeFileSync(file, file)
    expect(Exit.isFailure(yield* Effect.exit(complete))).toBe(true)
    expect(fs.readFileSync(taken, "utf8")).toBe(taken)
  }).pipe(Effect.scoped, Effect.runPromise))
