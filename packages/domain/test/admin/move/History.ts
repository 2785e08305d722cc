/**
 * A random history in which a store moves four times among three locations, under transfers, jobs, a lock, a topic,
 * reads and a live query. Messages are lost, delayed and duplicated. Processes pause across moves, and one can't
 * follow. Movers stop at a random call, are cancelled or replaced, and wake up later.
 */
import { Deferred, Effect, Fiber, Latch, Schema, Stream } from "effect"
import { deepStrictEqual } from "node:assert"
import { DCounter, DJobs, DMap, DRef, DTopic, Lock, type Move, Store, Tx } from "../../../src/index.ts"
import { badNetwork, Faults } from "../../../testing/FaultyBackend.ts"
import { Prng } from "../../../testing/Prng.ts"
import { Link, simulate, World } from "./World.ts"

export const movesPerHistory = 4

const accounts = DMap.make("accounts", { key: Schema.Int, value: Schema.Int })
const [made, done] = [DCounter.make("made"), DCounter.make("done")]
const guarded = DRef.make("guarded", { value: Schema.Int, initial: 0 })
const jobs = DJobs.make("jobs", { value: Schema.Int })
const topic = DTopic.make("topic", { value: Schema.Int })

const liveCount = Tx.live(made.get)
const worker = jobs.worker((_, run) => Effect.delay(Tx.transact(Effect.andThen(done.add(1), run.complete())), 20))

/** Jobs cost the most time, so only some transfers add one. */
const hasJob = (id: number) => id % 10 === 0

class History {
  readonly faults: Array<string> = []
  private readonly world = new World()
  private readonly prng: Prng
  private readonly network: Faults
  private readonly links = [new Link(), new Link(), new Link()] as const
  private readonly committed: Array<number> = []
  private readonly written = new Set<number>()
  /** Makes all loops act now, so that most calls are near a step of the mover. */
  private readonly burst = Latch.makeUnsafe()
  private nextId = 0
  private isRunning = true

  constructor(seed: number) {
    this.prng = new Prng(seed)
    this.network = new Faults({ seed, rates: { ...badNetwork, dropReply: 0.25 }, maxDelay: 150 })
    this.links[0].faults = this.network
  }

  private loop<R>(step: Effect.Effect<unknown, unknown, R>) {
    return Effect.gen({ self: this }, function* () {
      while (this.isRunning) {
        yield* this.burst.await
        yield* Effect.sleep(this.prng.below(12))
        yield* Effect.ignore(step)
      }
    })
  }

  private readonly transfer = Effect.gen({ self: this }, function* () {
    const id = this.nextId++
    const steps = [-1, 1].map((delta) => accounts.modify(this.prng.below(20), (n) => n + delta))
    const job = hasJob(id) ? jobs.add(id) : Effect.void
    const isCommitted = yield* Tx.transact(Effect.all([...steps, made.add(1), topic.publish(id), job])).pipe(
      Effect.as(true),
      Effect.catchReason("StoreError", "CommitUnknown", ({ client, sequence }) =>
        Effect.map(Effect.eventually(Store.outcome({ client, sequence })), ({ _tag }) => _tag === "Committed")
      )
    )
    if (isCommitted) this.committed.push(id)
  })

  private readonly read = Effect.gen({ self: this }, function* () {
    const least = this.committed.length
    if ((yield* made.get) < least) this.faults.push("a read was stale")
  })

  /** Two holders that both commit would write the same number. */
  private readonly hold = Lock.write("/a").withLock(
    Effect.gen({ self: this }, function* () {
      const next = (yield* guarded.get) + 1
      yield* Effect.delay(guarded.set(next), this.prng.below(100))
      if (this.written.has(next)) this.faults.push("two holders have committed")
      this.written.add(next)
    })
  )

  private readonly onProgress = ({ cells, phase }: Move.Progress) =>
    cells === 0 && (phase === "follow" || this.prng.chance(0.08))
      ? Effect.andThen(this.burst.release, Effect.sleep(this.prng.below(20)))
      : Effect.void

  /** Runs a mover until a random call. Returns the effect that wakes it, and waits for its end. */
  private stalledMover(from: string, to: string) {
    return Effect.gen({ self: this }, function* () {
      const [link, stopped] = [new Link(), Deferred.makeUnsafe<void>()]
      const lastPhase = this.prng.pick(["check", "copy", "follow", "fence"])
      let lastCall = Infinity
      link.onCall = () => {
        if (link.calls !== lastCall) return
        link.gate.closeUnsafe()
        Deferred.doneUnsafe(stopped, Effect.void)
      }
      const onProgress = (progress: Move.Progress) => {
        if (progress.phase === lastPhase) lastCall = Math.min(lastCall, link.calls + this.prng.between(1, 10))
        return this.onProgress(progress)
      }
      const mover = yield* Effect.forkScoped(
        Effect.ignore(this.world.move(from, to, { link, onProgress, force: true }))
      )
      yield* Effect.raceFirst(Deferred.await(stopped), Fiber.join(mover))
      yield* Effect.sleep(this.prng.below(100))
      return Effect.andThen(link.gate.open, Fiber.join(mover))
    })
  }

  private move(from: string, to: string) {
    return Effect.gen({ self: this }, function* () {
      const [prng, world] = [this.prng, this.world]
      const wake = prng.chance(0.5) ? yield* this.stalledMover(from, to) : Effect.void
      if (prng.chance(0.2)) yield* Effect.ignore(world.cancel(from, to))
      const rival = yield* Effect.forkScoped(Effect.delay(wake, prng.pick([0, 1_010]) + prng.below(80)))
      const move = world.move(from, to, { onProgress: this.onProgress, force: true })
      const result = yield* Effect.result(move)
      yield* Effect.andThen(this.burst.release, Fiber.join(rival))
      // Only the rival may have stopped this mover.
      if (result._tag === "Failure") yield* wake === Effect.void ? result.failure : move
    })
  }

  /** Pauses a process in the middle of the calls that follow a move, or resumes it. */
  private readonly pauseOrResume = Effect.gen({ self: this }, function* () {
    yield* Effect.sleep(this.prng.below(12))
    const { gate } = this.links[0]
    yield* this.prng.chance(gate.isOpen() ? 0.15 : 0.4) ? gate.close : gate.open
  })

  readonly play = Effect.gen({ self: this }, function* () {
    const world = this.world
    const [far, near, watcher] = yield* Effect.forEach(this.links, (link, i) => world.start(`p${i}`, { link }))
    const [reader, stranded] = [yield* world.start("reader"), yield* world.start("stranded", { resolve: () => "a" })]
    yield* near!(accounts.setMany(Array.from({ length: 20 }, (_, i) => [i, 100])))
    const seen = { live: 0, messages: [] as Array<number> }
    const background: ReadonlyArray<Effect.Effect<unknown, unknown>> = [
      near!(worker),
      watcher!(Stream.runForEach(liveCount, (n) => Effect.sync(() => (seen.live = n)))),
      watcher!(
        Stream.runForEach(topic.messages({ from: "start" }), (m) => Effect.sync(() => seen.messages.push(m.value)))
      )
    ]
    for (const each of background) yield* Effect.forkScoped(each)
    const loops = yield* Effect.forEach(
      [
        ...[far!, far!, near!, stranded].map((run) => run(this.loop(this.transfer))),
        ...[far!, near!].map((run) => run(this.loop(this.hold))),
        ...[reader, stranded].map((run) => run(this.loop(this.read)))
      ],
      (loop) => Effect.forkScoped(loop)
    )
    for (let moves = 0, from = "a"; moves < movesPerHistory; moves++) {
      const to = this.prng.pick(["a", "b", "c"].filter((location) => location !== from))
      yield* Effect.andThen(this.pauseOrResume, this.move(from, to))
      from = to
    }
    this.isRunning = false
    this.network.heal()
    yield* Effect.all([this.links[0].gate.open, this.burst.open, Fiber.joinAll(loops)])
    yield* far!(this.transfer)
    yield* (yield* world.start("late"))(this.check(seen))
  })

  private check(seen: { readonly live: number; readonly messages: ReadonlyArray<number> }) {
    return Effect.gen({ self: this }, function* () {
      const ids = this.committed.toSorted((a, b) => a - b)
      const jobCount = ids.filter(hasJob).length
      for (let i = 0; i === 0 || (i < 200 && (yield* done.get) < jobCount); i++) yield* Effect.sleep(200)
      const found = {
        made: yield* made.get,
        done: yield* done.get,
        money: (yield* accounts.values()).reduce((a, b) => a + b),
        live: seen.live,
        messages: seen.messages.toSorted((a, b) => a - b)
      }
      deepStrictEqual(found, { made: ids.length, done: jobCount, money: 2_000, live: ids.length, messages: ids })
    })
  }
}

/** Returns what has gone wrong in the history of a seed. */
export const faultsOf = async (seed: number): Promise<ReadonlyArray<string>> => {
  const { faults, play } = new History(seed)
  await simulate(Effect.timeout(play, "10 minutes"), seed).catch((error: unknown) => faults.push(String(error)))
  return faults
}
