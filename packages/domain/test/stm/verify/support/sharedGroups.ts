/**
 * The transactions of `neighbours.simulation.test.ts`. The data is in two groups, which share their collections. Each
 * body checks the invariants of a group while it runs, so attempts that are aborted later count, too.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as DCounter from "../../../../src/data/collections/DCounter.ts"
import * as DMap from "../../../../src/data/collections/map/DMap.ts"
import * as DQueue from "../../../../src/data/collections/queue/DQueue.ts"
import * as Tx from "../../../../src/stm/Tx.ts"
import type { Prng } from "../../../../testing/Prng.ts"

const inGroups = (name: string) => DMap.make(name, { key: Schema.Tuple([Schema.Int, Schema.Int]), value: Schema.Int })
const banks = [inGroups("bank 0"), inGroups("bank 1")] as const
const [tokens, seats, marks] = [inGroups("tokens"), inGroups("seats"), inGroups("marks")]
const twins = [inGroups("twin 0"), inGroups("twin 1")] as const
/** A flag is down while it has an entry. */
const flags = [inGroups("flags 0"), inGroups("flags 1")] as const

/** With only one key, the processes would soon take turns on it, and no longer race. */
const keysOf = (group: number) => [0, 1, 2, 3].map((n) => [group, n] as const)

const accounts = [0, 1, 2, 3]
const maxSeats = 2
const keptTokens = 3

/** What the checks of all groups and processes share. */
export interface Run {
  readonly prng: Prng
  readonly problems: Set<string>
  /** The last number that was used as a key or a value. */
  lastId: number
}

export class Group {
  private readonly run: Run
  private readonly id: number
  /** Counts the group's tokens and the items of its `list`. */
  private readonly tally
  private readonly list
  /** The balances and the marks, as the acknowledged commits have left them. */
  private readonly balances = accounts.map(() => 0)
  private lastMark = 0

  constructor(run: Run, id: number) {
    this.run = run
    this.id = id
    this.tally = DCounter.make(`tally ${id}`)
    this.list = DQueue.make(`list ${id}`, { value: Schema.Int })
  }

  private must(holds: boolean, problem: string): void {
    if (!holds) this.run.problems.add(problem)
  }

  /** Now and then lets other commits happen in the middle of a body. */
  private readonly pause = Effect.suspend(() =>
    this.run.prng.chance(0.15) ? Effect.sleep(6 * this.run.prng.unit()) : Effect.void
  )

  private pickKey() {
    return this.run.prng.pick(keysOf(this.id))
  }

  private balanceOf(account: number) {
    return Effect.map(
      banks[account % 2]!.get([this.id, account]),
      Option.getOrElse(() => 0)
    )
  }

  /** The balances of the accounts, which are in two maps, have the sum 0. */
  transfer() {
    const [from, to] = this.run.prng.shuffle(accounts) as [number, number]
    const body = Effect.gen({ self: this }, function* () {
      const paying = yield* this.balanceOf(from)
      yield* this.pause
      const paid = yield* this.balanceOf(to)
      yield* banks[from % 2]!.set([this.id, from], paying - 1)
      yield* banks[to % 2]!.set([this.id, to], paid + 1)
    })
    return Effect.map(Tx.transact(body), () => {
      this.balances[from]!--
      this.balances[to]!++
    })
  }

  sumByKeys() {
    const read = (account: number) => Effect.andThen(this.pause, this.balanceOf(account))
    return this.expectSumOfZero(Effect.forEach(this.run.prng.shuffle(accounts), read))
  }

  sumByRanges() {
    const read = (bank: (typeof banks)[number]) => Effect.andThen(this.pause, bank.values({ prefix: [this.id] }))
    return this.expectSumOfZero(Effect.map(Effect.forEach(banks, read), (parts) => parts.flat()))
  }

  private expectSumOfZero<E, R>(read: Effect.Effect<ReadonlyArray<number>, E, R>) {
    const sumOf = (balances: ReadonlyArray<number>) => balances.reduce((sum, balance) => sum + balance, 0)
    return Tx.transact(Effect.map(read, (all) => this.must(sumOf(all) === 0, "a body saw balances of two versions")))
  }

  /** Call it when no transfer runs, and none has an unknown outcome. */
  checkBalances() {
    const read = Effect.forEach(accounts, (account) => this.balanceOf(account))
    return Effect.map(Tx.transact(read), (all) => this.must(`${all}` === `${this.balances}`, "a transfer was lost"))
  }

  /** Write skew: of each pair of flags, a side lowers its own only while the other is up. */
  toggleFlag(side: number) {
    const key = this.pickKey()
    const body = Effect.gen({ self: this }, function* () {
      const isOwnDown = yield* flags[side]!.has(key)
      yield* this.pause
      if (isOwnDown) yield* flags[side]!.remove(key)
      else if (!(yield* flags[1 - side]!.has(key))) yield* flags[side]!.set(key, 0)
    })
    return Tx.transact(body)
  }

  compareFlags() {
    const read = Effect.forEach(keysOf(this.id), (key) => Effect.forEach(flags, (side) => side.has(key)))
    const compare = (pairs: ReadonlyArray<ReadonlyArray<boolean>>) =>
      this.must(!pairs.some(([a, b]) => a && b), "a body saw both flags down")
    return Tx.transact(Effect.map(read, compare))
  }

  /** Write skew by phantoms: a new seat is taken only if the range has room for it. */
  takeOrLeaveSeat() {
    const body = Effect.gen({ self: this }, function* () {
      const taken = yield* seats.keys({ prefix: [this.id] })
      this.must(taken.length <= maxSeats, "a body saw too many seats taken")
      yield* this.pause
      yield* taken.length < maxSeats ? seats.set([this.id, ++this.run.lastId], 0) : seats.remove(taken[0]!)
    })
    return Tx.transact(body)
  }

  /** Blind writes of two keys, which always have the same value. */
  writeTwins() {
    const [key, value] = [this.pickKey(), ++this.run.lastId]
    return Tx.transact(Effect.forEach(twins, (twin) => (value % 3 === 0 ? twin.remove(key) : twin.set(key, value))))
  }

  compareTwins() {
    const read = (twin: (typeof twins)[number]) => Effect.andThen(this.pause, twin.values({ prefix: [this.id] }))
    const compare = ([a, b]: ReadonlyArray<unknown>) => this.must(`${a}` === `${b}`, "a body saw different twins")
    return Tx.transact(Effect.map(Effect.forEach(this.run.prng.shuffle(twins), read), compare))
  }

  addToken() {
    return Tx.transact(Effect.all([tokens.set([this.id, ++this.run.lastId], 0), this.tally.add(1)]))
  }

  /** The store computes all writes of this commit. */
  offerItem() {
    return Tx.transact(Effect.all([this.list.offer(0), this.tally.add(1)]))
  }

  removeTokens() {
    const body = Effect.gen({ self: this }, function* () {
      const all = yield* tokens.keys({ prefix: [this.id] })
      yield* this.pause
      for (const key of all.slice(keptTokens)) yield* Effect.all([tokens.remove(key), this.tally.add(-1)])
      if (Option.isSome(yield* this.list.poll)) yield* this.tally.add(-1)
    })
    return Tx.transact(body)
  }

  /** This commit changes nothing, so its reply has the version of another commit. */
  removeNothing() {
    return tokens.remove([this.id, -1])
  }

  compareTally() {
    const body = Effect.gen({ self: this }, function* () {
      const count = yield* this.tally.get
      yield* this.pause
      const found = (yield* tokens.keys({ prefix: [this.id] })).length + (yield* this.list.size)
      this.must(count === found, "a body saw a counter and what it counts at two versions")
    })
    return Tx.transact(body)
  }

  addMark() {
    const mark = ++this.run.lastId
    return Effect.map(marks.set([this.id, mark], 0), () => void (this.lastMark = Math.max(this.lastMark, mark)))
  }

  /** Real-time order: a reader returns each mark that was acknowledged before it began. Its first read may speculate. */
  findMark(ownGroup: Group) {
    const { lastMark } = this
    const body = Effect.andThen(ownGroup.balanceOf(0), marks.keys({ prefix: [this.id], reverse: true, limit: 1 }))
    return Effect.map(Tx.transact(body), ([last]) => this.must((last?.[1] ?? 0) >= lastMark, "a reader missed a mark"))
  }
}
