/**
 * A process of `indexDeploy.processes.test.ts`. Its argument is a `Task`. It sends a message once it serves, and a `Report` after
 * it was told to stop.
 */
import { Effect, Layer, Logger, Option } from "effect"
import * as Backends from "@weft/backends/Backends"
import { Migrations, Store } from "@weft/domain"
import { isFullScale } from "@weft/domain/testing/scale"
import { type Release, releases, up, userOf } from "./releases.ts"

export interface Task {
  readonly release: Release
  readonly address: string
  /** The users with lower ids exist. */
  readonly count: number
  /** The id of this process's first sign-up. */
  readonly firstId: number
  readonly limitMillis: number
}

export interface Report {
  signUps: number
  requests: number
  longestMillis: number
  readonly failures: Array<string>
}

const { address, count, firstId, limitMillis, release } = JSON.parse(process.argv[2]!) as Task
// The requests use only what all releases have, except where they ask for the release.
const users = releases[release] as typeof releases.newIndex
const newUser = (id: number): any => (release === "cents" ? up(userOf(id)) : userOf(id))
const report: Report = { signUps: 0, requests: 0, longestMillis: 0, failures: [] }

const request = Effect.fnUntraced(function* (name: string, work: Effect.Effect<unknown, unknown, Store>) {
  const start = performance.now()
  yield* Effect.catchCause(Effect.timeout(work, limitMillis), (cause) =>
    Effect.sync(() => report.failures.push(`${name} in ${release}: ${cause}`))
  )
  report.requests++
  report.longestMillis = Math.max(report.longestMillis, performance.now() - start)
  yield* Effect.sleep(isFullScale ? 20 : 200)
})

const visit = Effect.gen(function* () {
  const newId = firstId + report.signUps++
  const id = (7_919 * newId) % count
  yield* request("sign-up", users.set(newId, newUser(newId)))
  yield* request("login", Effect.map(users.by.email.get(userOf(id).email), Option.getOrThrow))
  yield* request(
    "update",
    users.update(id, (user) => ({ ...user, team: (user.team + 1) % 100 }))
  )
  yield* request("total", users.totals.members.get(id % 100))
  if (release !== "first")
    yield* request("profile", Effect.map(users.by.handle.get(userOf(id).handle), Option.getOrThrow))
})

let mustStop = false
process.on("message", () => (mustStop = true))
process.on("disconnect", () => process.exit(0))

await visit.pipe(
  Effect.andThen(Effect.sync(() => process.send!("serving"))),
  Effect.andThen(Effect.repeat(visit, { until: () => mustStop })),
  Effect.provide(
    Migrations.layerCheck([users]).pipe(
      Layer.provideMerge(Store.layer(Backends.layer(address))),
      Layer.provideMerge(Logger.layer([]))
    )
  ),
  Effect.runPromise
)
process.send!(report)
