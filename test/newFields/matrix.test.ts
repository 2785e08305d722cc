/**
 * What becomes of a field that only the new release knows, when the old release does ordinary things? Each cell runs one
 * program (`programs.ts`) after one change of the Schema (`changes.ts`), with local handles or in a typed client.
 *
 * No edit in place loses the field. It succeeds, unless it edits a list's item or an array's element that has the
 * field. With local handles, it also fails for such JSON text, and for a value that a reverse migration cuts.
 */
import { Effect, Layer, Logger, Result, Schema } from "effect"
import { describe, expect, it } from "vitest"
import { DMap, Migrations, Store, StoreError } from "@weft/domain"
import { isFullScale } from "@weft/domain/testing/scale"
import { Client, Collections } from "@weft/server"
import * as StoreServer from "@weft/server/StoreServer"
import { portOf } from "../../packages/server/test/support/endUsers.ts"
import { type Change, changes } from "./changes.ts"
import { type Program, releaseOf, tuples } from "./kinds.ts"
import { type Outcome, type Row, rows } from "./programs.ts"

type Via = "local" | "typed"

const expectedOf = ({ overwrites, ...row }: Row, { looksChanged, refuses }: Change, via: Via): Outcome => {
  const refusesEdits = refuses === "edits" || (refuses === "local edits" && via === "local")
  const isRefused = refuses === "all" ? overwrites !== undefined : refusesEdits && overwrites === "with an edit"
  if (isRefused) return "refused"
  return (looksChanged === true && via === "local" ? row.ifChanged : undefined) ?? row[via]!
}

/** Each cell has collections of its own. */
const cellsOf = (change: Change, via: Via) => {
  const [old, next] = [releaseOf(change, false), releaseOf(change, true)]
  // A tuple space has no reverse migrations.
  const canRun = (row: Row) => row[via] !== undefined && (row.kind !== tuples || old.migrations === undefined)
  // Only a write over a value depends on where the field is.
  const isNeeded = (row: Row) => row.overwrites !== undefined || row[via] === "refused" || change.isSample === true
  const applies = (row: Row) => canRun(row) && (isFullScale || isNeeded(row))
  return rows.filter(applies).map((row, i) => ({
    row,
    old: row.kind.open(`cell ${i}`, old),
    next: row.kind.open(`cell ${i}`, next)
  }))
}

type Cell = ReturnType<typeof cellsOf>[number]

/** Returns an `Outcome`, or else says what has gone wrong. `handles` are those that the program gets. */
const outcomeOf = Effect.fnUntraced(function* ({ next, old, row }: Cell, change: Change, handles: object) {
  const { kind } = row
  if (kind.touch !== undefined) {
    yield* kind.touch(old, change.make("I"))
    yield* kind.touch(next, change.make("I", "default"))
  }
  yield* kind.fill(next, change.make("A", "of A"), change.make("B", "of B"))
  const ended = yield* Effect.result(row.run(handles, change))
  // The caller of a function does not see the details of an error.
  const refusal = /would lose|^Undecodable: cell\d+\.call failed/
  if (Result.isFailure(ended) && !(StoreError.is(ended.failure) && refusal.test(ended.failure.message)))
    return String(ended.failure)
  const found = (yield* kind.values(next)).map(change.contentsOf)
  const result = found.map(({ edits, name }) => name + edits).join(" ")
  const isInherited = found.some(({ name, x }) => x?.startsWith("of") === true && x !== `of ${name}`)
  const isLost = found.some(({ name, x }) => name !== "C" && x !== `of ${name}`)
  if (Result.isFailure(ended)) return /^A0( B0)?$/.test(result) && !isLost ? "refused" : `refused, but left ${result}`
  if (result !== row.result) return `left ${result}`
  return isInherited ? "inherited" : isLost ? "lost" : "kept"
})

const locally = (cells: ReadonlyArray<Cell>, change: Change) =>
  Effect.forEach(cells, (cell) => outcomeOf(cell, change, cell.old))

/** One server of the new release serves all cells to one client of the old release. */
const inTypedClient = Effect.fnUntraced(function* (cells: ReadonlyArray<Cell>, change: Change) {
  const apiOf = (release: "old" | "next"): {} =>
    Object.fromEntries(cells.map((cell, i) => [`cell${i}`, cell[release][cell.row.kind.served!]]))
  const server = yield* Layer.build(StoreServer.layerWith(apiOf("next"), { port: 0 }))
  const remote: Readonly<Record<string, unknown>> = Collections.remote(apiOf("old"))
  const all = Effect.forEach(cells, (cell, i) =>
    outcomeOf(cell, change, { [cell.row.kind.served!]: remote[`cell${i}`] })
  )
  return yield* Effect.provide(all, Client.layer(apiOf("old"), `weft://127.0.0.1:${portOf(server)}`))
})

const check = async (change: Change, via: Via) => {
  const cells = cellsOf(change, via)
  const program: Program<ReadonlyArray<string>> =
    via === "local" ? locally(cells, change) : inTypedClient(cells, change)
  const inStore = Effect.provide(Effect.scoped(program), [Store.layerMemory, Logger.layer([])])
  // The store and the client are all that the programs need.
  const outcomes = await Effect.runPromise(inStore as Effect.Effect<ReadonlyArray<string>, unknown>)
  expect(cells.map(({ row }, i) => `${row.name}: ${outcomes[i]}`)).toEqual(
    cells.map(({ row }) => `${row.name}: ${expectedOf(row, change, via)}`)
  )
}

describe.for(Object.entries(changes))("after a release has added %s", ([, change]) => {
  it("the old release follows the rule for unknown fields", () => check(change, "local"))
  // Migrations run only on a server.
  if (change.refuses !== "all") it("so does its typed client", () => check(change, "typed"))
})

it("after a rollback, a typed client updates each account, whether the new release has touched it or not", () => {
  const [key, balance] = [Schema.String, Schema.Int]
  const plan = Schema.String.pipe(Schema.withDecodingDefaultKey(Effect.succeed("free")))
  const old = { accounts: DMap.make("accounts", { key, value: Schema.Struct({ balance }) }) }
  const next = { accounts: DMap.make("accounts", { key, value: Schema.Struct({ balance, plan }) }) }
  const ids = ["paid", "touched", "untouched"]
  const deposit = (id: string) => Collections.remote(old).accounts.update(id, (each) => ({ balance: each.balance + 1 }))
  return Effect.gen(function* () {
    yield* old.accounts.setMany(ids.map((id) => [id, { balance: 0 }]))
    yield* next.accounts.set("paid", { balance: 0, plan: "paid" })
    yield* next.accounts.update("touched", (account) => ({ ...account, balance: 1 }))
    yield* Migrations.migrate(old.accounts)
    const server = yield* Layer.build(StoreServer.layerWith(next, { port: 0 }))
    yield* Effect.provide(Effect.forEach(ids, deposit), Client.layer(old, `weft://127.0.0.1:${portOf(server)}`))
    expect(yield* next.accounts.values()).toEqual([
      { balance: 1, plan: "paid" },
      { balance: 2, plan: "free" },
      { balance: 1, plan: "free" }
    ])
  }).pipe(Effect.scoped, Effect.provide([Store.layerMemory, Logger.layer([])]), Effect.runPromise)
})
