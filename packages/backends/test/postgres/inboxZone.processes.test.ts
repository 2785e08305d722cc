/** SQL writes a `timestamp` into a job's JSON without a time zone. The worker must read it as UTC. */
import { execFile } from "node:child_process"
import { promisify } from "node:util"
import { assert } from "@effect/vitest"
import { Effect } from "effect"
import { onPostgres } from "../services/onPostgres.ts"
import { testOn } from "./inboxTools.ts"

const worker = `
import { Effect, Logger, Schema as S } from "effect"
import * as PostgresBackend from "@weft/backends/PostgresBackend"
import { DJobs, Store } from "@weft/domain"
const value = S.Struct({ a: S.Date, b: S.Array(S.NullOr(S.DateFromString)), c: S.optionalKey(S.Date), text: S.String })
const store = Store.layer(PostgresBackend.layer(JSON.parse(process.argv[1])))
const job = DJobs.make("times", { value }).process(Effect.succeed).pipe(Effect.provide(store), Effect.provide(Logger.layer([])))
console.log(JSON.stringify([new Date(0).getHours(), await Effect.runPromise(job)]))`

onPostgres("a timestamp in a job from SQL", (on) =>
  testOn(on)("is in UTC, wherever the worker runs", function* (t) {
    const text = "2030-01-02T03:04:05.678"
    const row = "select a, array[a] as b, a as text from cast($1 as timestamp) a"
    yield* t.sql(`select weft.add_job('times', to_jsonb(r), '{}', $2) from (${row}) r`, [text, t.location.namespace])
    const args = ["--input-type=module", "--eval", worker, JSON.stringify(t.location)]
    const { stdout } = yield* Effect.promise((signal) =>
      promisify(execFile)(process.execPath, args, {
        signal,
        cwd: import.meta.dirname,
        env: { ...process.env, TZ: "Asia/Tokyo" }
      })
    )
    assert.deepStrictEqual(JSON.parse(stdout), [9, { a: `${text}Z`, b: [`${text}Z`], text }])
  })
)
