/**
 * Three whole nodes go through upgrades, rollbacks, restarts and snapshots with two generated releases, in simulated time.
 * That replaces global timers, so this is a program of its own. Arguments: the first seed, and the number of runs.
 */
import assert from "node:assert/strict"
import { Cause, Effect, Equal, Exit, Fiber, HashMap, Logger, Option, Random, Result, type Scope } from "effect"
import { makeRandom, nextRandom } from "../../src/core/Random.ts"
import { LocalNetwork } from "../../src/LocalNetwork.ts"
import { MemoryDisk } from "../../src/MemoryLogStorage.ts"
import type { RaftError } from "../../src/RaftError.ts"
import type { RaftNode } from "../../src/RaftNode.ts"
import { ids, startNode } from "../support/objects.ts"
import { type Change, changes, generateReleases } from "../support/releases.ts"
import { inSimulatedTime } from "../support/simulatedTime.ts"

const [firstSeed = 1, runs = 1] = process.argv.slice(2).map(Number)
const digestMillis = 200

type Step<A = void> = Effect.Effect<A, never, Scope.Scope>

interface Member {
  readonly id: string
  readonly disk: MemoryDisk
  isNew: boolean
  running?: { readonly node: RaftNode; readonly objects: any } | undefined
  /** Why it has stopped by itself, or could not start. */
  failure?: string | undefined
}

class Run {
  private readonly transport = new LocalNetwork()
  private readonly members: ReadonlyArray<Member> = ids.map((id) => ({ id, disk: new MemoryDisk(id), isNew: false }))
  private readonly releases: ReturnType<typeof generateReleases>
  private readonly change: Change
  private readonly pick: (count: number) => number
  /** Each write that was acknowledged or refused. */
  private readonly writes: Array<{ object: string; key: number; value: unknown; isAcknowledged: boolean }> = []
  private lastKey = 0
  /** Whether the log has a command that the old release can't read. */
  private needsNew = false

  constructor(change: Change, seed: number) {
    this.change = change
    const random = makeRandom(seed)
    this.pick = (count) => Math.floor(nextRandom(random) * count)
    this.releases = generateReleases(change, this.pick)
  }

  private get running(): ReadonlyArray<Member> {
    return this.members.filter(({ failure, running }) => running !== undefined && failure === undefined)
  }

  private any(members = this.running): Member {
    return members[this.pick(members.length)]!
  }

  private stop(member: Member): Step {
    const { running } = member
    member.running = undefined
    return running?.node.stop ?? Effect.void
  }

  private start(member: Member, isNew: boolean): Step {
    return Effect.gen({ self: this }, function* () {
      yield* this.stop(member)
      Object.assign(member, { isNew, failure: undefined })
      const limits = { keepEntries: 0, snapshotEntries: 5 + this.pick(60) }
      const options = { transport: this.transport, disk: member.disk, digestMillis, limits, tickMillis: 50 }
      const noteFailure = Effect.catch(({ message }: Error) => Effect.sync(() => void (member.failure = message)))
      member.running = yield* noteFailure(startNode(member.id, this.releases[isNew ? "next" : "old"], options))
      if (member.running !== undefined) yield* Effect.forkScoped(noteFailure(member.running.node.stopped))
    })
  }

  /** Returns the reason if the write has failed. */
  private write({ running }: Member, isNew: boolean): Step<RaftError["reason"] | undefined> {
    const write = this.releases.writeOf(++this.lastKey, isNew)
    const sent: Effect.Effect<void, RaftError> = running!.objects[write.object][write.command](write)
    return Effect.map(Effect.result(sent), (result) => {
      const reason = Result.isFailure(result) ? result.failure.reason : undefined
      if (reason?._tag !== "OutcomeUnknown") this.writes.push({ ...write, isAcknowledged: reason === undefined })
      return reason
    })
  }

  private writeOld(member = this.any()): Step {
    return Effect.map(this.write(member, false), (reason) => assert.ifError(reason))
  }

  /** A command that needs the new release works if, and only if, all members have it. */
  private writeNew(member: Member): Step {
    const isAllowed = this.needsNew || this.members.every(({ isNew }) => isNew)
    // A leader knows the code version of a member only after it has heard from it.
    const mayWait = this.change === "since" && !this.needsNew && this.running.length < ids.length
    const heartbeats = Effect.sleep(this.change === "since" ? digestMillis : 0)
    return Effect.map(
      Effect.andThen(heartbeats, () => this.write(member, true)),
      (reason) => {
        this.needsNew ||= isAllowed && reason === undefined
        if (isAllowed && !mayWait) assert.ifError(reason)
        // The check of the states tells whether an acknowledged command has done harm.
        else if (reason !== undefined) assert.equal(reason._tag === "Refused" && reason.because, "VersionUnsupported")
      }
    )
  }

  /** A node must run, unless its release does not fit. Then it must stop, and runs again with the other one. */
  private deploy(member: Member, isNew: boolean, fits: boolean): Step {
    return Effect.gen({ self: this }, function* () {
      const writer = this.any()
      const load = yield* Effect.forkChild(
        Effect.forEach([0, 1], () => Effect.suspend(() => this.writeIfRunning(writer)))
      )
      yield* this.start(member, isNew)
      yield* Fiber.join(load)
      if (fits) return
      if (member.running !== undefined) yield* Effect.timeoutOption(Effect.ignore(member.running.node.stopped), 5000)
      yield* Effect.sleep(1)
      assert.match(member.failure ?? "it runs", /data is intact/, `${member.id} has a release that does not fit`)
      yield* this.start(member, !isNew)
    })
  }

  private writeIfRunning(member: Member): Step<unknown> {
    return member.running === undefined ? Effect.void : this.write(member, false)
  }

  /** One random event. `canUpgrade`: whether the new release fits. */
  private event(canUpgrade: boolean): Step {
    const down = this.members.find(({ running }) => running === undefined)
    const member = this.any()
    const kind = this.pick(10)
    if (kind < 2) return this.writeOld()
    if (kind < 4) return member.isNew ? this.writeNew(member) : this.writeOld()
    if (kind === 4) return Effect.andThen(member.running!.node.compact, Effect.sleep(this.pick(digestMillis)))
    if (kind === 5 && down === undefined) return this.stop(member)
    const isNew = this.pick(4) < (canUpgrade ? 3 : 1)
    const old = this.members.find(({ isNew }) => !isNew)
    return this.deploy(down ?? (isNew ? old : undefined) ?? member, isNew, isNew ? canUpgrade : !this.needsNew)
  }

  /** All nodes that answer have the same state, with all acknowledged writes and no refused one. */
  private checkStates(): Step {
    return Effect.gen({ self: this }, function* () {
      const sums = new Set<number>()
      for (const { id, running } of this.running) {
        const read = (object: string): Effect.Effect<any> =>
          Effect.orDie(running!.objects[object]?.read() ?? Effect.void)
        const states: any = yield* Effect.all({ ledger: read("ledger"), users: read("users"), guests: read("guests") })
        sums.add(states.ledger.sum)
        for (const { isAcknowledged, key, object, value } of this.writes) {
          const found =
            object === "ledger"
              ? Option.getOrUndefined(HashMap.get(states.ledger.entries, key))
              : states[object]?.get(key)
          const expected = isAcknowledged ? value : undefined
          if (!Equal.equals(found, expected))
            assert.fail(`${id} has ${JSON.stringify(found)} for ${object} ${key}, not ${JSON.stringify(expected)}`)
        }
      }
      const reports = yield* Effect.forEach(this.running, ({ running }) => running!.node.status)
      const isReported = reports.map(({ problems }) => problems.some((problem) => problem.includes("differs")))
      assert.deepStrictEqual(
        isReported,
        isReported.map(() => sums.size > 1),
        `the sums are ${[...sums].join(", ")}`
      )
    })
  }

  private checkHealthy(): void {
    for (const { failure, id } of this.members) assert.ok(failure === undefined, `${id} has stopped: ${failure}`)
  }

  private history(canUpgrade: boolean, events: number): Step {
    return Effect.gen({ self: this }, function* () {
      for (const member of this.members) yield* this.start(member, false)
      yield* this.writeOld()
      for (let count = 0; count < events; count++) {
        yield* this.event(canUpgrade)
        this.checkHealthy()
      }
    })
  }

  declared(isCompatible: boolean): Step {
    return Effect.gen({ self: this }, function* () {
      yield* this.history(isCompatible, isCompatible ? 10 : 3)
      for (const member of this.members) {
        if (member.running === undefined || member.isNew !== isCompatible)
          yield* this.deploy(member, isCompatible, true)
      }
      yield* isCompatible ? this.writeNew(this.any()) : this.deploy(this.any(), true, false)
      yield* Effect.sleep(3 * digestMillis)
      yield* this.checkStates()
      this.checkHealthy()
    })
  }

  /** Upgrades until a node stops. After each upgrade, the next digests must notice what differs. */
  hidden(): Step {
    return Effect.gen({ self: this }, function* () {
      yield* this.history(false, 0)
      for (let count = this.pick(4); count > 0; count--) yield* this.writeOld()
      const upgraded = this.members.slice(0, 1 + this.pick(3))
      for (const member of upgraded) {
        if (this.pick(2) === 0) yield* Effect.andThen(member.running!.node.compact, Effect.sleep(1))
        yield* this.start(member, true)
      }
      for (let count = 0; count < 2; count++) yield* this.write(this.any(), false)
      yield* Effect.sleep(10 * digestMillis)
      for (const { failure } of this.members) if (failure !== undefined) assert.match(failure, /differs/)
      assert.ok(this.running.length >= 2)
      yield* this.checkStates()
      if (upgraded.length === 1)
        assert.deepEqual(
          this.running.map(({ id }) => id),
          ids.slice(1)
        )
    })
  }
}

const allChanges: ReadonlyArray<Change> = Object.values(changes).flat()
const isIn = (group: ReadonlyArray<Change>, change: Change) => group.includes(change)

for (let seed = firstSeed; seed < firstSeed + runs; seed++) {
  const change = allChanges[seed % allChanges.length]!
  const run = new Run(change, seed)
  const program = isIn(changes.hidden, change) ? run.hidden() : run.declared(isIn(changes.compatible, change))
  const exit = await inSimulatedTime(() =>
    program.pipe(
      Effect.scoped,
      Effect.timeout("5 minutes"),
      Random.withSeed(seed),
      Effect.provide(Logger.layer([])),
      Effect.runPromiseExit
    )
  )
  if (Exit.isSuccess(exit)) continue
  console.log(`seed ${seed}, change "${change}": ${Cause.pretty(exit.cause)}`)
  process.exitCode = 1
}
