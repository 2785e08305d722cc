/**
 * Rolling deploys of three processes on PostgreSQL bring a new unique index, a migration of another field, and a
 * rollback after `migrate`. No request fails, and in the end the indexes and the maintained total match the data.
 *
 * The short form has 1,500 records. `WEFT_SCALE=full` has 200,000, or `WEFT_ENTRIES`. It also rolls back before `migrate`,
 * prints each deploy, and gives each request a limit of a second, so it needs a quiet machine.
 */
import { fork } from "node:child_process"
import { join } from "node:path"
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import * as Backends from "@weft/backends/Backends"
import { Migrations, Store } from "@weft/domain"
import { isFullScale } from "@weft/domain/testing/scale"
import { onPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { hangMillis } from "../../packages/domain/test/support/timeouts.ts"
import { type Release, releases, userOf } from "./releases.ts"
import type { Report, Task } from "./server.ts"

const count = isFullScale ? Number(process.env["WEFT_ENTRIES"] ?? 200_000) : 1_500
const limitMillis = isFullScale ? 1_000 : hangMillis

/** Starts a process, and waits until it serves. Returns the effect that stops it. */
const start = Effect.fnUntraced(function* (task: Task) {
  const child = fork(join(import.meta.dirname, "server.ts"), [JSON.stringify(task)])
  const kill = Effect.sync(() => child.kill("SIGKILL"))
  yield* Effect.addFinalizer(() => kill)
  const nextMessage = Effect.callback<Report>((resume) => {
    child.once("message", (message) => resume(Effect.succeed(message as Report)))
    child.once("exit", (code) => resume(Effect.die(`a process of ${task.release} ended with code ${code}`)))
  })
  yield* nextMessage
  return { stop: Effect.sync(() => child.send("stop")).pipe(Effect.andThen(nextMessage), Effect.ensuring(kill)) }
})

const deploys = Effect.fnUntraced(function* (address: string) {
  // Each script opens the store anew, like a separate process.
  const script = <A, E>(work: Effect.Effect<A, E, Store>) => Effect.provide(work, Store.layer(Backends.layer(address)))
  const began = Date.now()
  const reports: Array<Report> = []
  let running: ReadonlyArray<{ readonly stop: Effect.Effect<Report> }> = []
  let started = 0
  const check = Effect.fnUntraced(function* (release: Release) {
    const mismatches = yield* script(Migrations.check([releases[release]]))
    assert.deepEqual(
      mismatches.filter(({ severity }) => severity === "error"),
      []
    )
  })
  /** Replaces the running processes by three of a release, or by none. */
  const deploy = Effect.fnUntraced(function* (release: Release | undefined) {
    if (release !== undefined) yield* check(release)
    const next = yield* Effect.forEach(
      release === undefined ? [] : [release, release, release],
      (each) => start({ release: each, address, count, limitMillis, firstId: count + 1_000_003 * started++ }),
      { concurrency: "unbounded" }
    )
    reports.push(...(yield* Effect.forEach(running, ({ stop }) => stop, { concurrency: "unbounded" })))
    running = next
    const longest = Math.round(Math.max(0, ...reports.slice(-3).map(({ longestMillis }) => longestMillis)))
    const requests = reports.reduce((sum, each) => sum + each.requests, 0)
    const line = `${release ?? "none"} serves; ${requests} requests; the longest of the release before took ${longest} ms`
    if (isFullScale) process.stdout.write(`after ${Math.round((Date.now() - began) / 1_000)} s: ${line}\n`)
  })
  const load = Effect.gen(function* () {
    for (let from = 0; from < count; from += 1_000)
      yield* releases.first.setMany(
        Array.from({ length: Math.min(1_000, count - from) }, (_, i) => [from + i, userOf(from + i)])
      )
  })
  yield* script(load)
  for (const release of ["first", "newIndex", "wayBack", "cents"] as const) yield* deploy(release)
  if (isFullScale) yield* Effect.andThen(deploy("wayBack"), deploy("cents"))
  yield* script(Migrations.migrate(releases.cents))
  yield* script(Migrations.migrate(releases.wayBack, { ahead: true }))
  yield* deploy("wayBack")
  yield* script(Migrations.migrate(releases.wayBack))
  yield* deploy(undefined)
  assert.deepEqual(
    reports.flatMap(({ failures }) => failures),
    []
  )
  // This release has no migration, so it can read only values that were converted back.
  const last = releases.newIndex
  const members = Effect.map(last.totals.members.entries(), (all) => all.reduce((sum, [, each]) => sum + each.count, 0))
  const sizes = yield* script(Effect.all([last.size, last.by.email.count(), last.by.handle.count(), members]))
  assert.deepEqual(sizes, Array(4).fill(reports.reduce((sum, { signUps }) => sum + signUps, count)))
  yield* check("newIndex")
}, Effect.scoped)

onPostgres("on PostgreSQL", ({ address }) => {
  const name = `no request fails while ${count} records get an index, a migration and a rollback`
  it.live(name, () => deploys(address()), isFullScale ? 3_600_000 : undefined)
})
