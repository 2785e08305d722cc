/** A simulated client that uses remote handles at random, and records all results in the `Ledger`. */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as FiberSet from "effect/FiberSet"
import * as Option from "effect/Option"
import * as Stream from "effect/Stream"
import type { Options } from "@weft/domain/Changes"
import { defaultGraceMillis } from "@weft/domain/internal/client"
import { LockError } from "@weft/domain/Lock"
import { StoreError } from "@weft/domain/StoreError"
import type { Remote } from "../../../src/Collections.ts"
import { type Entry, remote } from "./bank.ts"
import { type Host, withFixedBudget } from "./Host.ts"
import type { Call, Following, Hold, Ledger } from "./Ledger.ts"
import type { World } from "./World.ts"

/** Servers and clients check each other four times a second, which is most of what a history costs. So all times are short. */
export const leaseMillis = 1500

/** So many payments of a user, with their duplicates and lost copies, can make its lane at a server busy. */
const crowd = 5

/** All writes of a user share that lane, which is busy with this many calls (`Lane.ts`). */
const busyCalls = 8

export type Activity = "note" | "pay" | "lock" | "queue" | "rows"

/** Each user also has a range of the map for itself, its *rows*. It begins at a multiple of this key. */
const firstRow = 100

type Work<A = unknown> = Effect.Effect<A, unknown, Remote>

/** Returns the name of a call's outcome: the most informative of its reasons. */
export const outcomeOf = (exit: Exit.Exit<unknown, unknown>): string => {
  if (Exit.isSuccess(exit)) return "ok"
  if (Cause.hasDies(exit.cause)) return `defect ${Cause.pretty(exit.cause)}`
  if (Cause.hasInterruptsOnly(exit.cause)) return "interrupted"
  const error = Cause.squash(exit.cause)
  return StoreError.is(error) || LockError.is(error) ? error.reason._tag : (error as { readonly _tag: string })._tag
}

const expected = new Set(["ok", "interrupted", "CommitUnknown", "Denied", "Overloaded", "Unavailable"])

interface Shared {
  readonly ledger: Ledger
  readonly version: () => number
  readonly activities: ReadonlyArray<Activity>
  /** The longest pause between two bursts of a user, in milliseconds. */
  readonly burstMillis: number
  /** Who works under a lock or a lease right now. */
  readonly running: Map<Hold, User>
}

export class User {
  readonly host: Host
  /** While this is set, it begins new work. */
  isActive = false
  /** Its calls, locks and handlers that have not ended. */
  pending = 0
  /** Its streams that are open. One that is refused opens again, until `followsAgain` is cleared. */
  following = 0
  followsAgain = true
  /** Whether it has lost its token or its permissions at some time, and when it last got its permissions back. */
  wasRefused = false
  permissionsMillis = Number.NEGATIVE_INFINITY
  private readonly world: World
  private readonly ledger: Ledger
  private readonly version: () => number
  private readonly activities: ReadonlyArray<Activity>
  private readonly burstMillis: number
  private readonly running: Map<Hold, User>
  private fork: (work: Work) => unknown = () => {}
  private count = 0
  /** Its payments that have not ended. */
  private readonly paying = new Set<Call>()
  /** The fibers of its calls that have not ended. */
  private readonly fibers = new Map<Call, Fiber.Fiber<unknown, unknown>>()
  private readonly rows: { readonly from: number; readonly until: number }

  constructor(world: World, host: Host, shared: Shared) {
    this.host = host
    this.world = world
    this.ledger = shared.ledger
    this.version = shared.version
    this.activities = shared.activities
    this.burstMillis = shared.burstMillis
    this.running = shared.running
    const from = firstRow * world.hosts.length
    this.rows = { from, until: from + firstRow }
  }

  /** Opens the streams, and waits for `begin`. */
  readonly run = Effect.gen({ self: this }, function* () {
    const { prng } = this.world
    this.fork = yield* FiberSet.makeRuntime<Remote>()
    if (prng.chance(0.5)) this.follow("note")
    if (prng.chance(0.4)) this.follow("guarded")
    if (prng.chance(0.4) && this.activities.includes("pay")) this.watch("account", remote.lastPayment.live({}))
    else if (prng.chance(0.2)) this.watch("cells", remote.firstCell.live({}))
    return yield* Effect.never
  })

  /** Works until `isActive` is cleared. */
  begin(): void {
    this.isActive = true
    const bursts = Effect.sync(() => this.burst())
    this.repeat(bursts, this.burstMillis)
    if (this.activities.includes("lock")) this.repeat(this.holdLock, 700)
    if (this.activities.includes("queue")) this.repeat(this.handleItem, 1500)
    if (this.activities.includes("rows")) this.repeat(this.replaceRows, 300)
  }

  /** Starts a few calls. None waits for the one before. */
  burst(): void {
    const { prng } = this.world
    if (prng.chance(0.1)) return this.crowd()
    const kinds = this.activities.filter((activity) => activity !== "lock" && activity !== "rows")
    let kind = prng.pick(kinds)
    for (let left = prng.between(1, 4); left > 0; left--) {
      if (prng.chance(0.2)) kind = prng.pick(kinds)
      this.start(kind === "note" ? this.write() : kind === "pay" ? this.pay() : this.useQueue())
    }
  }

  /** Starts enough calls of one operation that the later ones travel in batches. */
  crowd(): void {
    const { prng } = this.world
    if (this.activities.includes("pay") && prng.chance(0.15))
      for (let left = prng.between(10, 14); left > 0; left--) this.start(this.pay(0.6))
    const offers = this.activities.includes("queue") && prng.chance(0.2)
    const [count, mayFail] = [prng.between(6, offers ? 7 : 11), prng.chance(0.4)]
    for (let i = 0; i < count; i++) {
      const call = offers ? this.offer() : this.setCell(mayFail && prng.chance(0.4) ? 1 : 0)
      this.start(prng.chance(0.1) ? Effect.timeoutOption(call, prng.between(1, 12)) : call)
    }
  }

  /** Starts a write that must succeed. */
  probe(isDisturbed: boolean): void {
    // A client keeps reporting a refusal until its next attempt to connect. A write on a connection that was just cut
    // is lost, and one behind a backoff of TCP may take longer than the shortest timeout.
    const hasJustWoken = this.host.wokeMillis > this.world.sim.elapsedMillis - 100
    const write = Effect.delay(this.write(), this.wasRefused || isDisturbed || hasJustWoken ? 600 : 0)
    const written = Effect.map(write, ({ op, outcome }) => {
      if (outcome !== "ok") this.world.violate(`progress: ${op} has ended with ${outcome} after all faults had healed`)
    })
    this.start(written)
  }

  private start(work: Work): void {
    this.pending++
    const ended = Effect.sync(() => this.pending--)
    this.fork(Effect.ensuring(work, ended))
  }

  private repeat(work: Work, maxPauseMillis: number): void {
    const round = Effect.suspend(() => {
      this.pending++
      return Effect.map(this.isActive ? work : Effect.void, () => this.pending--)
    })
    const pause = Effect.suspend(() => Effect.sleep(this.world.prng.between(1, maxPauseMillis)))
    this.fork(Effect.repeat(Effect.andThen(pause, round), { while: () => this.isActive }))
  }

  private name(kind: string): string {
    return `${this.host.name}.${kind}${++this.count};`
  }

  /** Reports an outcome that no injected fault explains. */
  private judge(what: string, outcome: string, also?: string): void {
    if (!(expected.has(outcome) || outcome === also) || (outcome === "Denied" && !this.wasRefused))
      this.world.violate(`outcome: ${what} has ended with ${outcome}`)
  }

  private call(
    member: string,
    op: string,
    send: Work,
    hold?: Hold,
    onStart?: (call: Call) => void
  ): Effect.Effect<Call, never, Remote> {
    return Effect.withFiber((fiber) => {
      const { calls } = this.ledger
      const number = calls.length
      const call: Call = { op, pipeline: `${this.host.name} ${member}`, number, lastNumber: number, hold }
      calls.push(call)
      for (const [earlier, itsFiber] of this.fibers) if (this.host.yielded.has(itsFiber)) earlier.lastNumber = number
      this.fibers.set(call, fiber)
      onStart?.(call)
      const open = calls.filter((each) => each.outcome === undefined && each.op.startsWith(`${this.host.name}.`))
      if (this.paying.size >= crowd || open.length >= busyCalls) for (const each of this.paying) each.isCrowded = true
      this.world.trace(`call ${op}`)
      const recorded = Effect.onExit(send, (exit) =>
        Effect.sync(() => {
          this.fibers.delete(call)
          call.outcome = outcomeOf(exit)
          call.endVersion = this.version()
          if (Exit.isSuccess(exit)) call.result = exit.value
          const more = Exit.isSuccess(exit) ? exit.value : Cause.squash(exit.cause)
          this.world.note(`call: ${call.outcome}`, `${op} ${more ?? ""}`)
          this.judge(op, call.outcome, member === "cells" ? "NotUnique" : "Overdrawn")
        })
      )
      return Effect.as(Effect.ignore(recorded), call)
    })
  }

  private write(): Effect.Effect<Call, never, Remote> {
    const op = this.name("note")
    const entry = { op, balance: 0 }
    const swap = Effect.map(remote.note.getAndSet(entry), (before) => before.op)
    return this.call("note", op, this.world.prng.chance(0.5) ? swap : remote.note.set(entry))
  }

  /**
   * Half of the payments have an idempotency key. These are retried until their outcome is known, and sometimes after
   * that. Some are interrupted, and only those may wait for money.
   */
  private pay(interruptionRate = 0.3): Work {
    const world = this.world
    const op = this.name("pay")
    const isImpatient = world.prng.chance(interruptionRate)
    const payload = { op, amount: world.prng.between(-12, 10), waits: isImpatient && world.prng.chance(0.3) }
    const idempotencyKey = world.prng.chance(0.5) ? op : undefined
    const pay = Effect.suspend(() =>
      this.payOnce(
        op,
        remote.pay(payload, { idempotencyKey }),
        payload.waits,
        isImpatient ? 1500 ** world.prng.unit() - 1 : undefined
      )
    )
    if (idempotencyKey === undefined) return pay
    return Effect.gen(function* () {
      for (let tries = 0; tries < 4; tries++) {
        const { outcome } = yield* pay
        if ((outcome === "ok" || outcome === "Overdrawn") && world.prng.chance(0.8)) return
        yield* Effect.sleep(world.prng.between(1, 400))
        world.note(outcome === "CommitUnknown" ? "key: repeated after CommitUnknown" : "key: repeated")
      }
    })
  }

  /** Interrupts the payment after `millis`. It is withdrawn then, unless its user was refused or had an outage. */
  private payOnce(op: string, send: Work, mayWait: boolean, millis: number | undefined) {
    const { paying, world } = this
    let call: Call
    const paid = this.call("pay", op, send, undefined, (started) => {
      paying.add((call = Object.assign(started, { mayWait })))
    })
    return Effect.gen({ self: this }, function* () {
      const fiber = yield* Effect.forkChild(paid, { startImmediately: true })
      yield* Effect.timeoutOption(Fiber.await(fiber), millis ?? Number.POSITIVE_INFINITY)
      const sinceMillis = world.sim.elapsedMillis
      yield* Fiber.interrupt(fiber)
      paying.delete(call)
      const hadOutage = world.sim.elapsedMillis - sinceMillis >= defaultGraceMillis / 2
      call.isWithdrawn = call.outcome === "interrupted" && !this.wasRefused && !hadOutage
      if (call.isWithdrawn) world.note(call.isCrowded === true ? "call: withdrawn in a crowd" : "call: withdrawn")
      return call
    })
  }

  private setCell(balance: number): Work {
    const op = this.name("cell")
    return this.call("cells", op, remote.cells.set(this.world.prng.below(12), { op, balance }))
  }

  /** Writes and removes its rows. Each call begins when the one before has ended, or without waiting for that. */
  private readonly replaceRows: Work = Effect.gen({ self: this }, function* () {
    const { prng } = this.world
    for (let left = prng.between(2, 6); left > 0; left--) {
      const call = prng.chance(0.4) ? this.removeRows() : this.setRow()
      const work = prng.chance(0.1) ? Effect.timeoutOption(call, prng.between(1, 12)) : call
      if (prng.chance(0.5)) yield* work
      else this.start(work)
    }
  })

  private setRow(): Work {
    const op = this.name("row")
    return this.call("cells", op, remote.cells.set(this.rows.from + this.world.prng.below(12), { op, balance: 0 }))
  }

  private removeRows(): Work {
    return this.call("cells", this.name("removal"), remote.cells.removeRange(this.rows))
  }

  private offer(): Work {
    const op = this.name("offer")
    return this.call("inbox", op, remote.inbox.offer(op))
  }

  private useQueue(): Work {
    const { prng } = this.world
    if (prng.chance(0.65)) return this.offer()
    const poll = this.call("inbox", this.name("poll"), Effect.map(remote.inbox.poll, Option.getOrUndefined))
    return prng.chance(0.5) ? poll : Effect.timeoutOption(withFixedBudget(poll), prng.between(1, 12))
  }

  /** A holder may overlap with the next holder only if its host was paused, or if the server has ended its session. */
  private mayOverlap(): boolean {
    const since = this.world.sim.elapsedMillis - leaseMillis
    return !this.host.isRunning || this.host.wokeMillis > since || this.permissionsMillis > since
  }

  private holding(of: string, rank: number, work: (hold: Hold) => Work): Work {
    return Effect.suspend(() => {
      const world = this.world
      const hold: Hold = { host: this.host, of, rank, version: this.version() }
      for (const [other, user] of this.running) {
        if (other.of !== of) continue
        if (user.mayOverlap() || this.mayOverlap()) world.note("holder: replaced while it stood still", other.host.name)
        else world.violate(`holder: ${other.host.name} still runs while ${this.host.name} has ${of}`)
      }
      this.ledger.holds.push(hold)
      this.running.set(hold, this)
      world.note(of === "lock" ? "holder: got the lock" : "holder: got an item", `${this.host.name} ${of} ${rank}`)
      return Effect.onExit(work(hold), (exit) =>
        Effect.sync(() => {
          hold.outcome = Exit.isSuccess(exit) ? "succeeded" : "failed"
          this.running.delete(hold)
          world.trace(`${this.host.name} leaves ${of}: ${Exit.hasInterrupts(exit) ? "interrupted" : hold.outcome}`)
        })
      )
    })
  }

  private readonly holdLock: Work = Effect.suspend(() => {
    const { prng } = this.world
    const write = (hold: Hold) => {
      const op = this.name("guarded")
      const written = this.call("guarded", op, remote.guarded.set({ op, balance: 0 }), hold)
      return Effect.andThen(written, Effect.sleep(prng.between(1, 600)))
    }
    const work = (hold: Hold) =>
      Effect.repeat(
        Effect.suspend(() => write(hold)),
        { while: () => this.isActive && prng.chance(0.75) }
      )
    const held = Effect.flatMap(remote.locks.write("/a").scoped, ({ guard, token }) =>
      guard(this.holding("lock", token, work))
    )
    return Effect.map(Effect.exit(Effect.scoped(held)), (exit) => {
      this.world.note(`lock: ${outcomeOf(exit)}`, this.host.name)
      this.judge(`the lock of ${this.host.name}`, outcomeOf(exit), "LockLost")
    })
  })

  /** A handler fails now and then. A wait for an item ends after some time. */
  private readonly handleItem: Work = Effect.suspend(() => {
    const { prng } = this.world
    const work = () =>
      Effect.delay(prng.chance(0.3) ? Effect.fail({ _tag: "Failed" }) : Effect.void, prng.between(1, 600))
    const handled = remote.inbox.process((item, { deliveries }) => this.holding(item, deliveries, work))
    return Effect.map(Effect.exit(Effect.timeoutOption(handled, prng.between(300, 2000))), (exit) =>
      this.judge(`a handler of ${this.host.name}`, outcomeOf(exit), "Failed")
    )
  })

  /** A stream that has begun outlasts every outage. So it may end only with `Denied`, or before the server has opened it. */
  private keepOpen(name: string, consume: Work): void {
    let isFirst = true
    const ended = (exit: Exit.Exit<unknown, unknown>) => {
      const outcome = outcomeOf(exit)
      this.world.note(`stream: ${outcome}`, `${name} at ${this.host.name}`)
      if (outcome === "Denied" ? !this.wasRefused : isFirst || outcome !== "Unavailable")
        this.world.violate(`stream: ${name} at ${this.host.name} has ended with ${outcome}`)
      isFirst = false
      if (!this.followsAgain) this.following--
      return this.followsAgain
    }
    const again: Work = Effect.flatMap(Effect.exit(consume), (exit) =>
      ended(exit) ? Effect.delay(again, 700) : Effect.void
    )
    this.following++
    this.fork(again)
  }

  private follow(cell: "note" | "guarded"): void {
    const following: Following = { client: this.host.name, cell, seen: [] }
    this.ledger.streams.push(following)
    const start = this.version()
    let from: Options["from"]
    const consume = Effect.suspend(() => {
      const changes = remote[cell].changes({ from })
      from ??= start
      return Stream.runForEach(changes, (change) =>
        Effect.sync(() => {
          if (change._tag === "Gap") {
            following.seen.push(change)
            from = change.to
            return this.world.note("stream: gap", `${cell} at ${this.host.name}, ${change.from} to ${change.to}`)
          }
          const { index, origin, version } = change
          const entry = "value" in change ? change.value : { op: change._tag, balance: 0 }
          following.seen.push({ ...entry, version, after: "" })
          from = { index, origin, version }
          this.world.note("stream: change")
        })
      )
    })
    this.keepOpen(cell, consume)
  }

  private watch(of: "account" | "cells", results: Stream.Stream<Entry, unknown, Remote>): void {
    const shown: Array<string> = []
    this.ledger.queries.push({ client: this.host.name, of, shown })
    const show = ({ op }: { readonly op: string }) =>
      Effect.sync(() => {
        shown.push(op)
        return this.world.note("stream: result of a query")
      })
    this.keepOpen("the query", Stream.runForEach(results, show))
  }
}
