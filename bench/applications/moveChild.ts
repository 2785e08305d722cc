/** The writer or the mover of `move.ts`. */
import { strict as assert } from "node:assert"
import { setTimeout as sleep } from "node:timers/promises"
import * as NodeFileSystem from "@effect/platform-node/NodeFileSystem"
import { Effect, Layer, Logger, ManagedRuntime, Schema, Stream } from "effect"
import * as Backends from "@weft/backends/Backends"
import { DMap, Move, Store } from "@weft/domain"
import * as Backup from "@weft/domain/Backup"
import { serveParent, childSettings } from "../support/children.ts"
import { now, peakMegabytes } from "../support/counts.ts"

export interface Settings {
  readonly path: string
  readonly to: string
  readonly entries: number
}

const BATCH = 1000
const COMMITS_A_SECOND = 500

const { entries, path, to } = childSettings() as Settings
const from = `file:${path}`

const users = DMap.make("users", {
  key: Schema.Int,
  value: Schema.Struct({ name: Schema.String, email: Schema.String, visits: Schema.Int })
})

const entryOf = (id: number) => [id, { name: `user ${id}`, email: `u${id}@example.org`, visits: 0 }] as const

const services = Layer.mergeAll(
  Layer.succeed(Logger.LogToStderr, true),
  Layer.succeed(Move.Locations, () => Backends.layer(to)),
  NodeFileSystem.layer
)
const storeAt = (address: string) => Layer.provideMerge(Store.layer(Backends.layer(address)), services)
const application = ManagedRuntime.make(storeAt(from))

let isStopped = false
let writing: ReturnType<typeof write>

/** Commits begin on time, also while earlier ones wait. `pauseMillis` is the longest time without an acknowledgement. */
const write = async () => {
  const start = now()
  const all: Array<Promise<void>> = []
  const longest = { pauseMillis: 0, slowestWriteMillis: 0 }
  let acknowledgedAt = start
  const visit = async (id: number) => {
    const begun = now()
    await application.runPromise(users.modify(id, (user) => ({ ...user, visits: user.visits + 1 })))
    longest.slowestWriteMillis = Math.max(longest.slowestWriteMillis, now() - begun)
    longest.pauseMillis = Math.max(longest.pauseMillis, now() - acknowledgedAt)
    acknowledgedAt = now()
  }
  for (;;) {
    const due = ((now() - start) / 1000) * COMMITS_A_SECOND
    while (all.length < due) all.push(visit((all.length * 7919) % entries))
    if (isStopped) break
    await sleep(1)
  }
  await Promise.all(all)
  return { commits: all.length, ...longest }
}

const costOf = async <E>(work: Effect.Effect<unknown, E>) => {
  const start = now()
  await Effect.runPromise(Effect.provide(work, services))
  return { millis: now() - start, peakMegabytes: peakMegabytes() }
}

const api = {
  load: async () => {
    for (let first = 0; first < entries; first += BATCH) {
      const batch = Array.from({ length: Math.min(BATCH, entries - first) }, (_, i) => entryOf(first + i))
      await application.runPromise(users.setMany(batch))
    }
  },
  startWriting: () => void (writing = write()),
  stopWriting: () => {
    isStopped = true
    return writing
  },
  move: () => costOf(Move.run({ from: Backends.layer(from), to: Backends.layer(to), name: "postgres" })),
  backUpAndRestore: () =>
    costOf(
      Effect.andThen(
        Effect.provide(Backup.toFile(`${path}.backup`), storeAt(from)),
        Effect.provide(Backup.restore(Backup.fromFile(`${path}.backup`)), storeAt(to))
      )
    ),
  /** A backup lacks the later commits, so it has `null` for them. */
  check: async (commits: number | null) => {
    const found = await Stream.runFold(
      users.stream(),
      () => ({ entries: 0, commits: 0 }),
      (sum, [, { visits }]) => ({ entries: sum.entries + 1, commits: sum.commits + visits })
    ).pipe(Effect.provide(storeAt(to)), Effect.runPromise)
    assert.deepEqual(found, { entries, commits: commits ?? found.commits })
  }
}
export type Api = typeof api
serveParent(api)
