/**
 * `npm run bench:store -- --store URL`: measures how fast a store is, as this machine sees it. `--help` lists the
 * options. Those of the store are the same as for `weft`.
 */
import * as NodeRuntime from "@effect/platform-node/NodeRuntime"
import * as NodeServices from "@effect/platform-node/NodeServices"
import * as Clock from "effect/Clock"
import * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import * as Logger from "effect/Logger"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import { IsCommand } from "@weft/backends/internal"
import { DMap, type Store, Tx } from "@weft/domain"
import { weftVersion } from "@weft/domain/internal/copies"
import type { StoreError } from "@weft/domain/StoreError"
import { onStore, showStoreError, target } from "../packages/server/src/cli/common.ts"
import { duration } from "../packages/server/src/cli/flags.ts"
import { printRows, type Row } from "../packages/server/src/cli/output.ts"

const entries = DMap.make("weft-bench", { key: Schema.Int, value: Schema.String })

/** What is measured. Each client has a key of its own, so there are no conflicts. */
const operations = (
  value: string
): Readonly<Record<string, (client: number) => Effect.Effect<unknown, StoreError, Store>>> => ({
  write: (client) => entries.set(client, value),
  read: (client) => entries.get(client),
  "read and write": (client) => Tx.transact(Effect.andThen(entries.get(client), entries.set(client, value)))
})

/** Repeats an operation with all clients at once. Each one finishes its last operation after the time is over. */
const measure = Effect.fnUntraced(function* (
  operation: string,
  run: (client: number) => Effect.Effect<unknown, StoreError, Store>,
  { clients, millis }: { readonly clients: number; readonly millis: number }
) {
  const took: Array<number> = []
  const start = yield* Clock.currentTimeMillis
  const end = start + millis
  const client = (number: number) =>
    Effect.timed(run(number)).pipe(
      Effect.map(([time]) => took.push(Duration.toMillis(time))),
      Effect.andThen(Clock.currentTimeMillis),
      Effect.repeat({ until: (now) => now >= end })
    )
  yield* Effect.forEach(
    Array.from({ length: clients }, (_, number) => number),
    client,
    { concurrency: "unbounded" }
  )
  const lasted = (yield* Clock.currentTimeMillis) - start
  took.sort((a, b) => a - b)
  const at = (share: number) => Math.round(took[Math.floor(share * (took.length - 1))]! * 100) / 100
  const row: Row = {
    operation,
    perSecond: Math.round((took.length * 1000) / Math.max(1, lasted)),
    medianMillis: at(0.5),
    p99Millis: at(0.99),
    longestMillis: at(1)
  }
  return row
})

/** A whole number from 1 on. */
const whole = (name: string, description: string, fallback: number, most: number) =>
  Flag.Int(name).pipe(
    Flag.withSchema(Schema.Int.check(Schema.isBetween({ minimum: 1, maximum: most }))),
    Flag.withDescription(description),
    Flag.withDefault(fallback)
  )

const bench = Command.make(
  "bench:store",
  {
    ...target,
    time: duration("time", "How long to measure each operation. Default: 3 seconds"),
    clients: whole("clients", "Operations at the same time", 16, 1000),
    bytes: whole("bytes", "Length of each value", 100, 100_000)
  },
  Effect.fnUntraced(function* ({ bytes, clients, json, time, ...options }) {
    const millis = Duration.toMillis(Option.getOrElse(time, () => Duration.seconds(3)))
    const measured = Effect.forEach(Object.entries(operations("x".repeat(bytes))), ([name, run]) =>
      measure(name, run, { clients, millis })
    )
    yield* printRows(
      json,
      yield* onStore({ ...options, create: true }, Effect.ensuring(measured, Effect.ignore(entries.clear)))
    )
  }, showStoreError)
).pipe(Command.withDescription("Measures how fast a store is. Uses the map weft-bench, and leaves it empty"))

Command.run(bench, { version: weftVersion }).pipe(
  Effect.provide(NodeServices.layer),
  Effect.provideService(Logger.LogToStderr, true),
  Effect.provideService(IsCommand, true),
  NodeRuntime.runMain
)
