/** A backlog of short, numbered work on a `Site`, and what the handlers of its workers have seen. */
import { Context, Deferred, Effect, type Exit, Latch, Layer, Schema, type Scope } from "effect"
import { DJobs, DPriorityQueue, DQueue, Store, Tx } from "@weft/domain"
import { Backend } from "@weft/domain/Backend"
import { until } from "@weft/domain/test/until"
import { StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"
import type { Step } from "../../outages/table.ts"
import { type Delivery, name } from "../kinds.ts"
import { endSessions } from "../rows.ts"
import { type Column, columns as allColumns, Site } from "../Site.ts"

export const columns = allColumns.filter(({ side, way }) => way === "process" && side !== "LocalTupleSpace")

export const range = (from: number, to: number): Array<number> => Array.from({ length: to - from }, (_, i) => from + i)

/** So much work runs before anything happens, so that a worker has reason to prefetch. */
export const warm = 40

/** The size of a backlog, unless a test chooses another. */
export const count = 140

/** A call of the store takes 2 ms, and the way through a server at most 6 ms more. */
export const roundTripMillis = { local: 2, remote: 8, LocalTupleSpace: 0 }

const value = Schema.String

const makers = {
  items: (options: any) => (options.first ? DPriorityQueue : DQueue).make(name, { value, ...options }),
  tuples: (options: any) => StoreTupleSpace.make(name, { tuple: Schema.Tuple([value]), ...options }),
  jobs: (options: any) => DJobs.make(name, { value, ...options })
}

const handles = new Map<string, unknown>()

const handleOf = (kind: Column["kind"], options: object): unknown => {
  const key = JSON.stringify([kind, options])
  if (!handles.has(key)) handles.set(key, makers[kind](options))
  return handles.get(key)
}

export interface Start {
  readonly n: number
  /** The attempt or the delivery. */
  readonly number: number
  readonly millis: number
  /** How many other handlers were running. */
  readonly beside: number
  /** Whether it has followed the end of a handler of its worker sooner than the store can respond. */
  readonly isPrompt: boolean
  exit?: Exit.Exit<unknown, unknown>
}

/** `work` is the handle of the worker's own process. `undefined` stands for a short handler. */
export type Body = (n: number, work: any, delivery: Delivery) => Step | undefined

export interface Flow {
  readonly options?: object
  /** The handler of the first work from `warm` on behind which the worker holds more. */
  readonly act?: Body
  /** The handler of all work after that. */
  readonly later?: Body
}

const short = Effect.sleep(0.1)

export class Backlog {
  readonly site: Site
  readonly starts: Array<Start> = []
  total = 0
  private running = 0
  /** The services of a process that has the store in its memory, so that its calls take no time. */
  private inside!: Context.Context<any>

  /** `options` are those of the collection. */
  constructor(column: Column, options: object = {}, seed?: number) {
    this.site = new Site(column, {}, handleOf(column.kind, options), seed)
  }

  play<A>(test: (backlog: Backlog) => Generator<Effect.Effect<unknown, unknown, Scope.Scope>, A, any>): Promise<A> {
    const program = Effect.gen({ self: this }, function* () {
      const store = yield* Layer.build(Layer.fresh(Store.layer(Layer.succeed(Backend, this.site.store))))
      this.inside = Context.merge(yield* Effect.context<never>(), store) as Context.Context<any>
      return yield* Effect.gen(() => test(this))
    })
    return this.site.play(program)
  }

  get kind(): Column["kind"] {
    return this.site.column.kind
  }

  get millis(): number {
    return this.site.sim.elapsedMillis
  }

  get roundTripMillis(): number {
    return roundTripMillis[this.site.column.side]
  }

  /** Runs a step in another process, in no time. */
  atOnce<A = any>(step: Effect.Effect<A, unknown, any>): Effect.Effect<A, unknown> {
    return Effect.provideContext(step, this.inside)
  }

  /** Adds numbered work, whose number is a job's id, too. The option `padding` makes a value larger. */
  put(more = count, optionsOf: (n: number) => any = () => undefined): Effect.Effect<unknown, unknown> {
    const { work } = this.site
    const putOne = (n: number): Step => {
      const { padding = 0, ...options } = optionsOf(n) ?? {}
      const text = `${n}${" ".repeat(padding)}`
      if (this.kind === "jobs") return work.add(text, { id: `${n}`, ...options })
      return this.kind === "items" ? work.offer(text, options) : work.out([text], options)
    }
    return this.atOnce(Tx.transact(Effect.forEach(range(this.total, (this.total += more)), putOne)))
  }

  /** How much work waits in the store. */
  get waiting(): number {
    const { work } = this.site
    const read = {
      items: () => work.size,
      tuples: () => work.count([any]),
      jobs: () => Effect.map(work.counts, ({ blocked, waiting }: any) => blocked + waiting)
    }[this.kind]
    return Effect.runSyncWith(this.inside)(read() as Effect.Effect<number>)
  }

  /** How much work is leased, and has never started. */
  get held(): number {
    return this.total - this.waiting - new Set(this.order).size
  }

  get order(): Array<number> {
    return this.starts.map(({ n }) => n)
  }

  /** Starts a worker process. `stop` leaves the process running, or the end of its session would hide what stays leased. */
  work(body: Body = () => undefined, options?: object) {
    const [mustStop, hasStopped] = [Latch.makeUnsafe(), Latch.makeUnsafe()]
    const process = this.site.start(({ work }) =>
      Effect.raceFirst(this.site.kind.worker(work, this.handler(body, work), options), mustStop.await).pipe(
        Effect.andThen(hasStopped.open),
        Effect.andThen(Effect.never)
      )
    )
    return { ...process, stop: Effect.andThen(mustStop.open, hasStopped.await) }
  }

  /** Makes the handler of one worker. */
  handler(body: Body, work: unknown) {
    let endMillis = -Infinity
    return (delivery: Delivery): Step =>
      Effect.suspend(() => {
        const { millis } = this
        const [n, isPrompt] = [Number(delivery.value), millis - endMillis < 1]
        const start: Start = { n, number: delivery.number, millis, beside: this.running++, isPrompt }
        this.starts.push(start)
        return Effect.onExit(body(n, work, delivery) ?? short, (exit) =>
          Effect.sync(() => {
            start.exit = exit
            endMillis = this.millis
            this.running--
          })
        )
      })
  }

  /** Starts a worker, and returns as `act` begins. Dies if the worker never holds work. */
  flow({ act, later, options }: Flow = {}) {
    const acted = Deferred.makeUnsafe<number>()
    let at: number | undefined
    const worker = this.work((n, work, delivery) => {
      if (at !== undefined) return later?.(n, work, delivery)
      if (n < warm || !this.starts.at(-1)!.isPrompt || this.held < 16) return undefined
      at = n
      return Effect.andThen(Deferred.succeed(acted, n), () => act?.(n, work, delivery) ?? short)
    }, options)
    const never = () => Effect.die(new Error("The worker has never held work"))
    const waited = Effect.timeoutOrElse(Deferred.await(acted), { duration: "3 seconds", orElse: never })
    return Effect.map(waited, (n) => ({ ...worker, n }))
  }

  /** Kills a worker, and ends its session without waiting for its lease. */
  kill({ host }: ReturnType<Site["start"]>): Effect.Effect<unknown, unknown> {
    host.pause()
    // What it has sent still arrives.
    return Effect.delay(this.site.run(endSessions), 20)
  }

  /** Runs `fault` between the next commit of a worker or the server, and its reply. */
  afterNextCommit(fault: Site["afterCommit"]): Effect.Effect<void> {
    const once = Effect.suspend(() => {
      this.site.afterCommit = Effect.void
      return fault
    })
    return Effect.sync(() => void (this.site.afterCommit = once))
  }

  /** Blocks the event loop: time passes, and no timer fires. */
  block(millis: number): Step {
    return Effect.sync(() => void (this.site.sim.elapsedMillis += millis))
  }

  /** Waits until no handler has started for a while. */
  settle(millis = 100): Effect.Effect<void> {
    let seen = -1
    return until(() => seen === (seen = this.starts.length), { pause: Effect.sleep(millis), maxPauses: 1_000 })
  }

  /** Describes all starts from an index on in short, such as "0-79 81-99". "#2" is the attempt or the delivery. */
  runs(from = 0, to?: number): string {
    const spans: Array<{ first: number; last: number; number: number }> = []
    for (const { n, number } of this.starts.slice(from, to)) {
      const span = spans.at(-1)
      if (span?.last === n - 1 && span.number === number) span.last = n
      else spans.push({ first: n, last: n, number })
    }
    const describe = ({ first, last, number }: (typeof spans)[number]) =>
      `${first}${last > first ? `-${last}` : ""}${number > 1 ? `#${number}` : ""}`
    return spans.map(describe).join(" ")
  }
}
