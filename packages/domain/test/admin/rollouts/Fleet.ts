/** A store, the processes that serve from it, and the requests that keep arriving. Only public operations are used. */
import assert from "node:assert/strict"
import { Array as Arr, Duration, Effect, Exit, Latch, Layer, Option, Scope } from "effect"
import { limitExceeded } from "../../../src/backend/errors.ts"
import * as MemoryBackend from "../../../src/backend/MemoryBackend.ts"
import { Migrations, type Store } from "../../../src/index.ts"
import * as FarStore from "../../support/FarStore.ts"
import type { Prng } from "../../../testing/Prng.ts"
import { emailOf, keysIn, type Release, teams, unindexed, userOf, usersOf } from "./Release.ts"

export type Step<A = void> = Effect.Effect<A, unknown, Scope.Scope>

export interface Process {
  readonly release: Release
  readonly users: ReturnType<typeof usersOf>
  readonly run: <A, E>(effect: Effect.Effect<A, E, Store>) => Effect.Effect<A, E>
  /** While this is closed, commits of many cells wait, such as those of an index build. */
  readonly largeCommits: Latch.Latch
  /** No further commit reaches the store. */
  readonly kill: Effect.Effect<void>
}

/**
 * A round trip takes 20 ms, and each entry of a range 1 ms more. So the index build of a large map takes longer than
 * this limit.
 */
const limitMillis = 1_200

const requestGapMillis = 200

export const layerCheck = ({ run, users }: Process) => run(Effect.scoped(Layer.build(Migrations.layerCheck([users]))))

export class Fleet {
  readonly random: Prng
  readonly log: Array<string> = []
  /** The `era` of each release that has served (see `Release.ts`). */
  readonly eras = new Set([0])
  serving: ReadonlyArray<Process> = []
  /** Says which requests may fail at present. */
  excuses: ((process: Process, error: string) => boolean) | undefined
  excused = 0
  /** The duration of the first index build, which had one index and one total. */
  buildMillis = 0
  private readonly server: ReturnType<typeof MemoryBackend.make>
  private readonly maxResponseBytes: number
  private readonly size: number
  /** The points of each user's last acknowledged write. */
  private readonly acknowledged = new Map<number, number>()
  private readonly failures: Array<string> = []
  private readonly inFlight = new Set<number>()
  private lastSerial: number

  constructor(random: Prng, size: number, hasSmallLimits: boolean) {
    this.random = random
    this.size = this.lastSerial = size
    this.server = MemoryBackend.make({
      limits: { requestWrites: hasSmallLimits ? random.between(350, 450) : 100_000 }
    })
    this.maxResponseBytes = hasSmallLimits ? random.between(22_000, 30_000) : Infinity
  }

  /** Returns a number that no user or name has yet. */
  serial(): number {
    return ++this.lastSerial
  }

  get release(): Release {
    return this.serving[0]!.release
  }

  /** Starts a process, which gets no requests yet. An auditor reads without limits and delays. */
  start(release: Release, isAuditor = false): Step<Process> {
    return Effect.gen({ self: this }, function* () {
      let isDead = false
      const largeCommits = Latch.makeUnsafe(true)
      const far = FarStore.remote(this.server, { there: Effect.sleep(10), back: Effect.sleep(10) })
      const tooLarge = limitExceeded("The response is too large", { limit: "maxFrameBytes", max: 1, actual: 2 })
      const read: typeof far.read = (request) =>
        Effect.tap(far.read(request), ({ ranges }) => {
          const count = Math.max(0, ...ranges.map(({ length }) => length))
          const bytes = ranges.flat().reduce((sum, { cell }) => sum + cell.value.size, 0)
          if (bytes > this.maxResponseBytes) return Effect.fail(tooLarge)
          return Effect.sleep(count)
        })
      const commit: typeof far.commit = (requests) => {
        const isLarge = requests.some(({ writes }) => writes.length > 100)
        return isDead ? Effect.never : Effect.andThen(isLarge ? largeCommits.await : Effect.void, far.commit(requests))
      }
      const scope = yield* Scope.fork(yield* Effect.scope)
      const { run } = yield* Scope.provide(
        FarStore.openProcess(isAuditor ? this.server : { ...far, read, commit }),
        scope
      )
      const kill = Effect.suspend(() => {
        isDead = true
        return Effect.asVoid(Effect.forkDetach(Scope.close(scope, Exit.void)))
      })
      return { release, users: usersOf(release), run, largeCommits, kill }
    })
  }

  /** Runs something in a process of its own. */
  script<A, E>(release: Release, body: (process: Process) => Effect.Effect<A, E, Store>, isAuditor = false): Step<A> {
    return Effect.flatMap(this.start(release, isAuditor), (process) =>
      Effect.ensuring(process.run(body(process)), process.kill)
    )
  }

  /** Stores the first users. Requests choose among these. */
  load(release: Release, points = 0): Step {
    const ids = Arr.range(0, this.size - 1)
    this.acknowledged.clear()
    for (const id of ids) this.acknowledged.set(id, points)
    const map = unindexed(release)
    const store = (some: Array<number>) => map.setMany(some.map((id) => [id, userOf(release, id, points)]))
    return this.script(release, () => Effect.forEach(Arr.chunksOf(ids, 15), store, { discard: true }), true)
  }

  /** Deploys the first release, and starts the requests. */
  begin(release: Release): Step {
    return Effect.gen({ self: this }, function* () {
      yield* this.load(release)
      const first = yield* this.start(release)
      const { by, totals } = first.users
      const [time] = yield* Effect.timed(first.run(Effect.all([by["email"]!.get(""), totals.teams.get(0)])))
      this.buildMillis = Duration.toMillis(time)
      this.serving = [first]
      yield* Effect.forkScoped(Effect.forever(Effect.delay(Effect.forkChild(this.request), requestGapMillis)))
    })
  }

  private get request(): Effect.Effect<void> {
    return Effect.suspend(() => {
      if (this.serving.length === 0) return Effect.void
      const { excuses, random } = this
      const [process, id, serial] = [random.pick(this.serving), random.below(this.size), this.serial()]
      const { release, run, users } = process
      const acknowledge = (key: number, points: number) =>
        this.acknowledged.set(key, Math.max(points, this.acknowledged.get(key) ?? 0))
      const requests: Record<string, Effect.Effect<unknown, unknown, Store>> = {
        login: Effect.map(users.by["email"]!.get(emailOf(id)), (found) =>
          assert.equal(Option.getOrThrow(found)[0], id)
        ),
        "sign-up": Effect.map(users.set(serial, userOf(release, serial, 0)), () => acknowledge(serial, 0)),
        update: Effect.map(
          users.update(id, (user) => ({ ...user, ...userOf(release, id, Math.max(serial, user.points)) })),
          () => acknowledge(id, serial)
        ),
        total: users.totals.teams.get(random.pick(teams))
      }
      const [name, request] = random.pick(Object.entries(requests))
      this.inFlight.add(serial)
      return Effect.map(Effect.exit(Effect.timeout(run(request), limitMillis)), (exit) => {
        this.inFlight.delete(serial)
        if (Exit.isSuccess(exit)) return
        if (excuses?.(process, String(exit.cause)) === true) this.excused++
        else
          this.failures.push(`${name} in ${JSON.stringify(release)} after "${this.log.at(-1)}": ${String(exit.cause)}`)
      })
    })
  }

  /** Sends further requests to these processes, and waits for the earlier requests. Stops all other processes. */
  serve(processes: ReadonlyArray<Process>): Step {
    return Effect.gen({ self: this }, function* () {
      const [before, last] = [this.serving, this.lastSerial]
      this.serving = processes
      while ([...this.inFlight].some((serial) => serial <= last)) yield* Effect.sleep(requestGapMillis)
      for (const each of before) if (!processes.includes(each)) yield* each.kill
    })
  }

  /** Lets some requests arrive. Throws if any request so far has failed although it was not allowed to. */
  get expectService(): Step {
    return Effect.gen({ self: this }, function* () {
      yield* Effect.sleep(8 * requestGapMillis)
      yield* this.serve(this.serving)
      assert.ok(this.failures.length === 0, `${this.failures.length} requests have failed, first a ${this.failures[0]}`)
    })
  }

  /** Compares the data with the acknowledged writes, and each index and total with the data. No request arrives meanwhile. */
  get audit(): Step {
    return Effect.gen({ self: this }, function* () {
      const { release, serving } = this
      this.serving = []
      yield* this.serve([])
      yield* this.script(release, (process) => this.compare(process), true)
      this.serving = serving
    })
  }

  private compare({ release, users }: Process) {
    return Effect.gen({ self: this }, function* () {
      const data = new Map(yield* users.entries())
      for (const [id, points] of this.acknowledged)
        assert.ok(data.get(id)?.points >= points, `A write of ${id} is lost`)
      for (const user of data.values()) assert.equal(user[`amount${release.era}`], user.points + release.era)
      for (const name of ["email", ...release.indexes]) {
        const rows = [...data].flatMap(([id, user]) => keysIn(release, name, user).map((key) => ({ id, key })))
        const expected = rows.toSorted((a, b) => Number(a.key > b.key) - Number(a.key < b.key)).map(({ id }) => id)
        assert.ok(String(yield* users.by[name]!.keys()) === String(expected), `The index ${name} differs from the data`)
      }
      for (const team of teams) {
        const members = [...data.values()].filter((user) => user.team === team)
        const sum = members.reduce((all, user) => all + user.points, 0)
        assert.deepEqual(yield* users.totals.teams.get(team), { count: members.length, sum })
      }
    })
  }
}
