/** A process of `largeMap.processes.test.ts`. Its argument is a `Task`. It sends one `Report`, and then waits to be killed. */
import { Effect, Logger } from "effect"
import * as Backends from "@weft/backends/Backends"
import { Migrations, Store } from "@weft/domain"
import { Prng } from "@weft/domain/testing/Prng"
import { keyOf, newRelease, oldRelease, recordOf, unindexed } from "./releases.ts"

export interface Task {
  readonly role: "load" | "write" | "build" | "migrate"
  readonly address: string
  readonly count: number
  readonly seed: number
  /** A build or a migration stops after this many entries. */
  readonly stopAt?: number
}

export interface Report {
  readonly peakMegabytes: number
  /** The acknowledged writes: the id of an entry, and its revision, or `null` for a removal. */
  readonly writes: ReadonlyArray<readonly [number, number | null]>
  /** The longest write, and when it ended by `Date.now`. */
  readonly longest: { readonly millis: number; readonly endMillis: number }
}

const { address, count, role, seed, stopAt = Infinity } = JSON.parse(process.argv[2]!) as Task
const writes: Array<Report["writes"][number]> = []
let longest: Report["longest"] = { millis: 0, endMillis: 0 }

const report = () =>
  void process.send!({ peakMegabytes: process.resourceUsage().maxRSS / 1024, writes, longest } satisfies Report)

const load = Effect.gen(function* () {
  for (let from = 0; from < count; from += 1_000) {
    const ids = Array.from({ length: Math.min(1_000, count - from) }, (_, i) => from + i)
    yield* unindexed.setMany(ids.map((id) => [keyOf(id), recordOf(id, 0)]))
  }
  yield* oldRelease.by.section.keys({ limit: 1 })
})

/** Adds, replaces and removes entries, until `migrate` fences this release off. */
const write = Effect.gen(function* () {
  const random = new Prng(seed)
  // The first operation opens the store.
  yield* oldRelease.size
  process.send!("writing")
  for (let revision = 1; ; revision++) {
    const [id, isRemoval] = [random.below(Math.ceil(1.1 * count)), random.chance(0.2)]
    const change = isRemoval ? oldRelease.removeMany([keyOf(id)]) : oldRelease.set(keyOf(id), recordOf(id, revision))
    const start = performance.now()
    const measure = Effect.sync(() => {
      const millis = performance.now() - start
      if (millis > longest.millis) longest = { millis, endMillis: Date.now() }
    })
    yield* Effect.ensuring(Effect.asVoid(change), measure)
    writes.push([id, isRemoval ? null : revision])
    yield* Effect.sleep(20)
  }
}).pipe(Effect.catchReason("StoreError", "SchemaMismatch", () => Effect.void))

let entries = 0

/** The first read builds all indexes. */
const build = newRelease(2, () => {
  if (++entries < stopAt) return
  report()
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0)
}).by.maintainer.keys({ limit: 1 })

const migrate = Migrations.migrate(newRelease(2), {
  onProgress: ({ rewritten }) => (rewritten < stopAt ? Effect.void : Effect.andThen(Effect.sync(report), Effect.never))
})

process.on("disconnect", () => process.exit(0))
await { load, write, build: Effect.asVoid(build), migrate: Effect.asVoid(migrate) }[role].pipe(
  Effect.provide([Store.layer(Backends.layer(address)), Logger.layer([])]),
  Effect.runPromise
)
report()
