/**
 * Worker processes drain backlogs of jobs, items and tuples through two servers on PostgreSQL, while workers and servers
 * are killed and started again. `WEFT_PIECES=20000` sets the pieces of work of each kind, and `WEFT_SEED` the victims.
 *
 * The kills follow the progress of the work, and not the clock. Each round adds a backlog, and kills a process when
 * the workers are in the middle of it.
 */
import { type ChildProcess, fork } from "node:child_process"
import * as fs from "node:fs"
import * as path from "node:path"
import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { Backends } from "@weft/backends"
import { Store, Tx } from "@weft/domain"
import { prefixEnd } from "@weft/domain/core/keys/Key"
import { encodePart } from "@weft/domain/core/keys/KeyCodec"
import { format } from "@weft/domain/core/keys/KeyDecode"
import { until } from "@weft/domain/test/until"
import { chooseSeed, Prng } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { onPostgres } from "../../../packages/backends/test/services/onPostgres.ts"
import { freePort } from "../../../packages/server/test/support/freePort.ts"
import { directory, kill } from "../../../packages/server/test/support/serveProcess.ts"
import { api, type Entry, isPaid, type Kind, kinds, payments, slots } from "./audited.ts"

const pieces = Number(process.env["WEFT_PIECES"] ?? (isFullScale ? 20_000 : 1200))
const rounds = Math.max(3, Math.round(pieces / 1000))
const seed = chooseSeed()

const range = (from: number, to: number) => Array.from({ length: to - from }, (_, i) => from + i)

/** A process that can be killed and started again. */
class Restartable {
  kills = 0
  private child: ChildProcess | undefined
  private output = ""
  private readonly file: string
  private readonly args: ReadonlyArray<string>

  constructor(file: string, ...args: ReadonlyArray<string>) {
    this.file = file
    this.args = args
  }

  /** Returns once the process is ready. */
  readonly start = Effect.suspend(() => {
    const options = { execArgv: ["--no-warnings"], silent: true }
    const child = (this.child = fork(path.join(import.meta.dirname, this.file), this.args, options))
    let isReady = false
    child.once("message", () => (isReady = true))
    for (const stream of [child.stdout!, child.stderr!])
      stream.on("data", (text) => (this.output = (this.output + text).slice(-4000)))
    return until(() => this.check() && isReady)
  })

  readonly stop = Effect.suspend(() => (this.child === undefined ? Effect.void : kill(this.child)))

  readonly restart = Effect.suspend(() => {
    this.check()
    this.kills++
    return Effect.andThen(this.stop, this.start)
  })

  /** Throws if the process has ended by itself. */
  check(): true {
    const end = this.child!.exitCode ?? this.child!.signalCode
    if (end !== null) throw new Error(`${this.file} has ended with ${end}: ${this.output}`)
    return true
  }
}

/** Reads the lines that the workers append to one file. */
class Diary {
  /** The numbers of the deliveries of each piece. */
  readonly deliveries: Record<Kind, Map<number, Array<number>>> = {
    jobs: new Map(),
    items: new Map(),
    tuples: new Map()
  }
  readonly file: string
  private offset = 0

  constructor(file: string) {
    fs.writeFileSync((this.file = file), "")
  }

  /** Returns how many pieces of each kind have had a delivery. */
  read(): ReadonlyArray<number> {
    const text = fs.readFileSync(this.file, "latin1").slice(this.offset)
    for (const line of text.split("\n").slice(0, -1)) {
      const [kind, id, delivery]: Entry = JSON.parse(line)
      this.deliveries[kind].set(id, [...(this.deliveries[kind].get(id) ?? []), delivery])
      this.offset += line.length + 1
    }
    return kinds.map((kind) => this.deliveries[kind].size)
  }
}

const add = (ids: ReadonlyArray<number>) =>
  Tx.transact(Effect.forEach(ids, (id) => Effect.all([api.jobs.add(id), api.items.offer(id), api.tuples.out([id])])))

/** The cells that the collections keep when they are empty. */
const lasting = /^\("(items|tuples)", null, "(capacity|mask|taken)"|^\("jobs", null, "(completed|waiting|scheduler)"/

/** Returns some other cells of the collections, such as work in any state, and dead letters. */
const leftovers = Store.use(({ engine }) => {
  const ranges = kinds.map((kind) => encodePart(kind)).map((start) => ({ start, end: prefixEnd(start), limit: 100 }))
  return Effect.map(engine.backend.read({ keys: [], ranges }), (reply) => {
    const keys = reply.ranges.flatMap((entries) => entries.map(({ key }) => format(key)))
    // Each slot of the two living workers may wait with a ticket.
    const tickets = keys.filter((key) => key.startsWith('("tuples", null, "wait"')).slice(0, 2 * slots)
    return keys.filter((key) => !lasting.test(key) && !tickets.includes(key))
  })
})

/** Starts the processes, and lets the workers begin each piece, while it kills some. Returns the kills of workers. */
const runRounds = Effect.fnUntraced(function* (store: string, diary: Diary) {
  const prng = new Prng(seed)
  const ports = [yield* freePort, yield* freePort]
  const servers = ports.map((port) => new Restartable("serverWorker.ts", store, `${port}`))
  // Each worker connects to the server with its index, and fails over to the other one.
  const workers = [ports, ports.toReversed()].map(
    (order) => new Restartable("clientWorker.ts", `weft://${order.map((port) => `127.0.0.1:${port}`)}`, diary.file)
  )
  const untilBegun = (holds: (counts: ReadonlyArray<number>) => boolean) =>
    until(
      Effect.sync(() => [...servers, ...workers].every((each) => each.check()) && holds(diary.read())),
      { pause: Effect.sleep(10) }
    )
  for (const group of [servers, workers]) {
    for (const each of group) yield* Effect.addFinalizer(() => each.stop)
    yield* Effect.forEach(group, (each) => each.start, { concurrency: "unbounded" })
  }
  for (let round = 0; round < rounds; round++) {
    const [from, to] = [Math.floor((pieces * round) / rounds), Math.floor((pieces * (round + 1)) / rounds)]
    for (let id = from; id < to; id += 500) yield* add(range(id, Math.min(to, id + 500)))
    const middle = from + (to - from) * (0.3 + 0.4 * prng.unit())
    yield* untilBegun((counts) => counts.some((count) => count >= middle))
    const [index, roundsLeft] = [prng.below(2), rounds - 1 - round]
    if (roundsLeft % 2 === 0) yield* servers[index]!.restart
    // After a failover, both workers use one server until one of them starts again. The last failover is not followed
    // by that, because the end of a session would release any work that the failover has left hidden.
    if (roundsLeft > 0) yield* workers[index]!.restart
  }
  yield* untilBegun((counts) => counts.every((count) => count === pieces))
  return workers.reduce((sum, { kills }) => sum + kills, 0)
})

const audit = Effect.fnUntraced(function* (kind: Kind, diary: Diary, kills: number) {
  const ids = range(0, pieces)
  const paid = yield* Effect.forEach(ids, (id) => payments.get([kind, id]), { concurrency: 200 })
  expect(
    ids.filter((id) => paid[id] !== (isPaid(id) ? 1 : 0)),
    `${kind} whose payment is lost or doubled`
  ).toEqual([])
  const all = [...diary.deliveries[kind]]
  expect(
    all.filter(([, numbers]) => new Set(numbers).size < numbers.length),
    `${kind} with two runs of one delivery`
  ).toEqual([])
  // A kill also counts for the work that its worker had taken, but not begun.
  const redeliveries = all.reduce((sum, [, numbers]) => sum + Math.max(...numbers) - 1, 0)
  console.log(`${kind}: ${redeliveries} redeliveries after ${kills} kills of workers with ${slots} slots`)
  expect(redeliveries, `redeliveries of ${kind}`).toBeLessThanOrEqual(kills * slots)
  return redeliveries
})

onPostgres("PostgreSQL", ({ address }) => {
  it.live(
    `${pieces} jobs, items and tuples are each done, although workers and servers are killed (replay: WEFT_SEED=${seed})`,
    () => {
      const store = address()
      return Effect.gen(function* () {
        const diary = new Diary(path.join(yield* directory, "diary"))
        const kills = yield* runRounds(store, diary)
        // The work of killed workers returns when their sessions have ended, after about 10 seconds.
        const isEmpty = (cells: ReadonlyArray<string>) => cells.length === 0
        yield* Effect.timeoutOption(until(leftovers, isEmpty, { pause: Effect.sleep(200) }), "2 minutes")
        expect(yield* leftovers).toEqual([])
        diary.read()
        const redeliveries = yield* Effect.forEach(kinds, (kind) => audit(kind, diary, kills))
        expect(Math.max(...redeliveries), "kills have hit work").toBeGreaterThan(0)
      }).pipe(Effect.provide(Store.layer(Backends.layer(store))))
    },
    300_000 + 100 * pieces
  )
})
