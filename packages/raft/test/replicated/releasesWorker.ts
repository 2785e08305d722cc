/**
 * Three whole nodes go through upgrades, rollbacks, stops, crashes and snapshots with two generated releases. Each run ends
 * by following the run book of the guide. Simulated time replaces global timers, so this is a program of its own.
 * Arguments: the first seed, and the number of runs. Prints the first failure, and the situations that no run has
 * covered.
 */
import assert from "node:assert/strict"
import {
  Cause,
  Effect,
  Equal,
  Exit,
  Fiber,
  HashMap,
  Logger,
  Option,
  Random,
  Result,
  Schedule,
  type Scope
} from "effect"
import { makeRandom, nextRandom } from "../../src/core/Random.ts"
import { LocalNetwork } from "../../src/LocalNetwork.ts"
import { MemoryDisk } from "../../src/MemoryLogStorage.ts"
import type { RaftError } from "../../src/RaftError.ts"
import type { RaftNode } from "../../src/RaftNode.ts"
import type { Endpoint } from "../../src/Transport.ts"
import { ids, startNode } from "../support/objects.ts"
import { calendar, type Change, changes, generateReleases } from "../support/releases.ts"
import { inSimulatedTime } from "../support/simulatedTime.ts"

const [firstSeed = 1, runs = 1] = process.argv.slice(2).map(Number)
const digestInterval = 200

type Step<A = void> = Effect.Effect<A, never, Scope.Scope>

/** The situations that the runs should cover, and have not covered yet. */
const missing = new Set(["late reports", "recomputed", "accepted", "outvoted", "no majority"] as const)

class SlowNetwork extends LocalNetwork {
  /** How long the commands and reports of followers take. */
  forwardMillis = 0

  override open(endpoint: Endpoint) {
    const receive: Endpoint["receive"] = (message) =>
      message._tag === "Forward" && this.forwardMillis > 0
        ? void setTimeout(() => endpoint.receive(message), this.forwardMillis)
        : endpoint.receive(message)
    return super.open({ ...endpoint, receive })
  }
}

/** How a release with a hidden change spreads: by chance, or to all nodes, which then crash or save their states. */
const plans = ["all crash", "random", "all save", "random"] as const

interface Member {
  readonly id: string
  disk: MemoryDisk
  isNew: boolean
  /** Its process will end without a snapshot. */
  willCrash?: boolean
  running?: { readonly node: RaftNode; readonly objects: any } | undefined
  /** Why it has stopped by itself, or could not start. */
  failure?: string | undefined
}

class Run {
  private readonly transport = new SlowNetwork()
  private readonly members: ReadonlyArray<Member> = ids.map((id) => ({ id, disk: new MemoryDisk(id), isNew: false }))
  private readonly releases: ReturnType<typeof generateReleases>
  private readonly change: Change
  private readonly pick: (count: number) => number
  /** Each write that was acknowledged or refused. */
  private readonly writes: Array<{ object: string; key: number; value: unknown; isAcknowledged: boolean }> = []
  private lastKey = 0
  /** Whether the log has a command that the old release can't read. */
  private needsNew = false
  /** Decides how the next process will end. */
  private willCrash = () => this.pick(2) === 0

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

  private start(member: Member, isNew: boolean, acceptRecomputedState = false): Step {
    return Effect.gen({ self: this }, function* () {
      yield* this.stop(member)
      Object.assign(member, { isNew, failure: undefined, willCrash: this.willCrash() })
      const limits = { keepEntries: 0, snapshotEntries: 5 + this.pick(60) }
      const options = {
        transport: this.transport,
        disk: member.disk,
        digestInterval,
        limits,
        tickInterval: 50,
        acceptRecomputedState,
        ...(member.willCrash && { stopSnapshotTimeout: 0 })
      }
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
    if (isIn(changes.reversible, this.change))
      return Effect.map(this.write(member, true), (reason) => assert.ifError(reason))
    const isAllowed = this.needsNew || this.members.every(({ isNew }) => isNew)
    // A leader knows the code version of a member only after it has heard from it.
    const mayWait = this.change === "since" && !this.needsNew && this.running.length < ids.length
    const heartbeats = Effect.sleep(this.change === "since" ? digestInterval : 0)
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

  /** A node must run, unless its release is incompatible. Then it must stop, and runs again with the other release. */
  private deploy(member: Member, isNew: boolean, isCompatible: boolean): Step {
    return Effect.gen({ self: this }, function* () {
      const writer = this.any()
      const load = yield* Effect.forkChild(
        Effect.forEach([0, 1], () => Effect.suspend(() => this.writeIfRunning(writer)))
      )
      yield* this.start(member, isNew)
      yield* Fiber.join(load)
      if (isCompatible) return
      if (member.running !== undefined) yield* Effect.timeoutOption(Effect.ignore(member.running.node.stopped), 5000)
      yield* Effect.sleep(1)
      assert.match(member.failure ?? "it runs", /data is intact/, `${member.id} has a release that does not fit`)
      yield* this.start(member, !isNew)
    })
  }

  private writeIfRunning(member: Member): Step<unknown> {
    return member.running === undefined ? Effect.void : this.write(member, false)
  }

  private get leader(): Step<Member> {
    const found = Effect.suspend(() =>
      Effect.fromNullishOr(this.running.find(({ running }) => running!.node.driver.raft.role === "leader"))
    )
    return Effect.orDie(Effect.retry(found, Schedule.spaced(50)))
  }

  /** The reports of both followers arrive after the next check has begun, while the states change. */
  private delayReports(): Step {
    return Effect.gen({ self: this }, function* () {
      const leader = yield* this.leader
      this.transport.forwardMillis = 1.25 * digestInterval
      for (let count = 0; count < 4; count++) yield* Effect.delay(this.writeOld(leader), digestInterval)
      this.transport.forwardMillis = 0
      missing.delete("late reports")
    })
  }

  /** One random event. `canUpgrade`: whether the new release is compatible. */
  private event(canUpgrade: boolean): Step {
    const down = this.members.find(({ running }) => running === undefined)
    const member = this.any()
    const kind = this.pick(10)
    if (kind < 2) return this.writeOld()
    if (kind < 4) return member.isNew ? this.writeNew(member) : this.writeOld()
    if (kind === 4) return Effect.andThen(member.running!.node.compact, Effect.sleep(this.pick(digestInterval)))
    if (kind === 5 && down === undefined) return this.stop(member)
    const isNew = this.pick(4) < (canUpgrade ? 3 : 1)
    const old = this.members.find(({ isNew }) => !isNew)
    return this.deploy(down ?? (isNew ? old : undefined) ?? member, isNew, isNew ? canUpgrade : !this.needsNew)
  }

  private statesOf({ running }: Member): Step<any> {
    const read = (object: string): Effect.Effect<any> => Effect.orDie(running!.objects[object]?.read() ?? Effect.void)
    return Effect.all({ ledger: read("ledger"), users: read("users"), recent: read("recent"), guests: read("guests") })
  }

  /** The part of the state that hidden changes affect. These are changes of code that no declaration shows. */
  private summaryOf(member: Member): Step<string> {
    return Effect.map(this.statesOf(member), ({ ledger, recent }) => `${ledger.sum} ${[...recent.keys()].join()}`)
  }

  private get problems(): Step<ReadonlyArray<boolean>> {
    return Effect.forEach(this.running, ({ running }) =>
      Effect.map(running!.node.status, ({ problems }) => problems.some((problem) => problem.includes("differs")))
    )
  }

  /**
   * All nodes that answer have all acknowledged writes and no refused one. Their states are equal, or all report the
   * divergence.
   */
  private checkStates(): Step {
    return Effect.gen({ self: this }, function* () {
      const summaries = new Set<string>()
      for (const member of this.running) {
        const { id } = member
        const states = yield* this.statesOf(member)
        summaries.add(yield* this.summaryOf(member))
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
      const isReported = yield* this.problems
      assert.deepStrictEqual(
        isReported,
        isReported.map(() => summaries.size > 1),
        `the states are ${[...summaries].join("; ")}`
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
      if (this.pick(4) === 0) yield* this.delayReports()
      yield* Effect.sleep(3 * digestInterval)
      this.checkHealthy()
      yield* this.followRunBook(isCompatible)
    })
  }

  /**
   * Upgrades up to `count` nodes, until one does not start. None may start with a recomputed state that contradicts the
   * stored digests.
   */
  private deployHidden(count: number): Step {
    return Effect.gen({ self: this }, function* () {
      const isChecked = this.pick(3) > 0
      if (isChecked) yield* Effect.sleep(3 * digestInterval)
      const acknowledged = yield* this.summaryOf(this.any())
      for (const member of this.members.slice(0, count)) {
        const { willCrash } = member
        // A node that has missed a command applies it with the new release. Only the next check shows that.
        yield* this.statesOf(member)
        yield* this.start(member, true)
        if (member.failure !== undefined) return assert.ok(willCrash, member.failure)
        if (willCrash && !isChecked) return
        assert.equal(yield* this.summaryOf(member), acknowledged, `${member.id} has recomputed the past`)
      }
    })
  }

  /** A release has a change that no declaration shows. The next digests must notice what differs. */
  hidden(plan: (typeof plans)[number]): Step {
    return Effect.gen({ self: this }, function* () {
      const { willCrash } = this
      if (plan !== "random") this.willCrash = () => false
      yield* this.history(false, 0)
      this.willCrash = plan === "all crash" ? () => true : willCrash
      for (let count = 2 + this.pick(4); count > 0; count--) yield* this.writeOld()
      yield* this.deployHidden(plan === "random" ? 1 + this.pick(3) : 3)
      for (let count = 0; count < 3; count++) yield* this.write(this.any(), false)
      yield* Effect.sleep(5 * digestInterval)
      for (const { failure } of this.members)
        if (failure !== undefined) assert.match(failure, /differs|a different state/)
      assert.ok(this.running.length >= 2)
      yield* this.checkStates()
      const [first, second] = this.members
      if (!second!.isNew && this.change !== "day") assert.ok(first!.failure, "the only node that differs runs")
      // A busy node would have saved its state by itself.
      if (plan === "all save")
        for (const { running } of this.running) yield* Effect.andThen(running!.node.compact, Effect.sleep(1))
      if (plan === "all crash" || this.pick(2) === 0) {
        calendar.day++
        for (const member of this.members) yield* this.stop(member)
        for (const member of this.members) yield* this.start(member, member.isNew)
      }
      yield* this.followRunBook(false)
    })
  }

  /** The node gets the state of the leader. */
  private copyState(member: Member): Step {
    return Effect.gen({ self: this }, function* () {
      yield* this.stop(member)
      const { node } = (yield* this.leader).running!
      const { applied } = yield* node.status
      yield* node.compact
      while ((yield* node.status).firstIndex <= applied) yield* Effect.sleep(50)
      member.disk = new MemoryDisk(member.id)
      yield* this.start(member, member.isNew)
      yield* this.statesOf(member)
    })
  }

  /**
   * Does what "Divergence and recovery" in the guide says. Then all nodes answer, and have one state with all writes.
   */
  private followRunBook(isNew: boolean): Step {
    return Effect.gen({ self: this }, function* () {
      const failed = (text: string) => this.members.filter(({ failure }) => failure?.includes(text))
      if (failed("majority agrees").length > 0) missing.delete("outvoted")
      if (failed("acceptRecomputedState").length > 0) missing.delete("recomputed")
      const restarted = this.members.filter((member) => member.isNew !== isNew || !this.running.includes(member))
      for (const member of restarted) yield* this.start(member, isNew)
      if (this.running.length < 2) {
        missing.delete("accepted")
        for (const member of failed("acceptRecomputedState")) yield* this.start(member, isNew, true)
      }
      // First a node that has stopped, then one of two that differ, and then the one that these outvote.
      for (let repairs = 0; restarted.length > 0 && repairs < 3; repairs++) {
        yield* Effect.andThen(this.leader, Effect.sleep(5 * digestInterval))
        assert.ok(this.running.length >= 2, `no majority runs: ${failed("")[0]?.failure}`)
        const leader = yield* this.leader
        const [stopped] = failed("")
        if (stopped === undefined && !(yield* this.problems).includes(true)) break
        if (stopped === undefined) missing.delete("no majority")
        yield* this.copyState(stopped ?? this.running.find((member) => member !== leader)!)
      }
      this.checkHealthy()
      for (const member of this.members) yield* this.writeOld(member)
      assert.ok(!(yield* this.problems).includes(true), "the nodes still differ")
      yield* this.checkStates()
    })
  }
}

const allChanges: ReadonlyArray<Change> = Object.values(changes).flat()
const isIn = (group: ReadonlyArray<Change>, change: Change) => group.includes(change)

for (let seed = firstSeed; seed < firstSeed + runs; seed++) {
  const change = allChanges[seed % allChanges.length]!
  const run = new Run(change, seed)
  Object.assign(calendar, { day: 1, instant: 2 })
  const plan = plans[Math.floor(seed / allChanges.length) % plans.length]!
  const program = isIn(changes.hidden, change) ? run.hidden(plan) : run.declared(!isIn(changes.refused, change))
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
  break
}
console.log([...missing].join(", "))
