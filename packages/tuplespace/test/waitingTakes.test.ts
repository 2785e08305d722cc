/**
 * `WaitingTakes`: a process decides which waiting take is owed which tuple, from its change feed or from a read of the
 * store (a look), and then offers it that tuple. In random histories, feeds lag, looks and commits arrive late, and
 * takers give up. Each offer must follow Linda's rule: takes in order of arrival, each its oldest match. No take may
 * wait for a tuple that it is owed.
 */
import type { Entry, KeyChange } from "@weft/domain/core/commits/Commit"
import type { Key } from "@weft/domain/core/keys/Key"
import { stampBytes } from "@weft/domain/core/keys/KeyCodec"
import { Value } from "@weft/domain/core/values/Value"
import { encodeString } from "@weft/domain/core/values/ValueCodec"
import { withExpiry } from "@weft/domain/core/values/ValueMetadata"
import * as Prng from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { Situations } from "@weft/domain/test/Situations"
import * as Schema from "effect/Schema"
import { expect, it } from "vitest"
import { plan } from "../src/core/matchTakers.ts"
import { any, compile, doesMatch, is } from "../src/core/Template.ts"
import type { Found } from "../src/internal/SpaceTypes.ts"
import type { FoundTicket } from "../src/internal/TakerQueue.ts"
import { ticketContent, Templates, toValue } from "../src/internal/TakerTickets.ts"
import { WaitingTakes } from "../src/internal/WaitingTakes.ts"

type Tuple = readonly [kind: string]

const kinds = ["a", "b", "c"]
const templates = [["a"], [any], ["b"], [is(Schema.Literals(["a", "b"]))], [is(Schema.Literals(["b", "c"]))]]
const lasting = new Value(encodeString("", 0))
const expiring = withExpiry(lasting, 1)
const situations = new Situations([
  "offer by the feed",
  "offer by a look",
  "offer behind a ticket",
  "tuple gone",
  "gap"
])

/** One version of the store. */
interface Version {
  readonly tickets: ReadonlyArray<FoundTicket>
  readonly tuples: ReadonlyArray<Found<Tuple>>
}

/** Linda's rule. Returns the key of each ticket's tuple. */
const dueIn = ({ tickets, tuples }: Version): ReadonlyMap<Key, Key> => {
  const due = new Map<Key, Key>()
  for (const { key, template } of tickets) {
    const found = tuples.find((each) => doesMatch(template, each.tuple) && ![...due.values()].includes(each.key))
    if (found !== undefined) due.set(key, found.key)
  }
  return due
}

const entryOf = ({ key, content }: FoundTicket): Entry => ({ key, cell: { value: toValue(content), version: 0 } })

class Process {
  readonly takes = new WaitingTakes<Tuple>(new Templates({}), (nonce, { tupleKey }) => this.onOffer(nonce, tupleKey))
  /** Replies that are on their way, and commits of offers. */
  readonly pending: Array<() => void> = []
  /** Keys of the tickets of its takes, by nonce. */
  readonly waiting = new Map<string, Key>()
  position = 0
  private readonly store: Array<Version>
  private isLooking = false
  /** The version that the next offers are based on, if that is not `position`. */
  private lookedAt: number | undefined

  constructor(store: Array<Version>) {
    this.store = store
  }

  wait(fields: ReadonlyArray<unknown>): void {
    const [now, stamp] = [this.store.at(-1)!, stampBytes(this.store.length, 0)]
    const ticket = {
      stamp,
      key: `w${stamp}`,
      template: compile(fields, {}),
      content: ticketContent("s", stamp, fields)
    }
    this.takes.add(stamp, ticket.template)
    this.waiting.set(stamp, ticket.key)
    this.store.push({ ...now, tickets: [...now.tickets, ticket] })
    this.pending.push(() => this.waiting.has(stamp) && this.takes.wait(stamp, ticket.key))
  }

  end(nonce: string, tupleKey?: Key): void {
    const { tickets, tuples } = this.store.at(-1)!
    this.store.push({
      tickets: tickets.filter(({ content }) => content.nonce !== nonce),
      tuples: tuples.filter(({ key }) => key !== tupleKey)
    })
    this.waiting.delete(nonce)
    this.takes.remove(nonce)
  }

  applyNextChange(): boolean {
    const [before, after] = [this.store[this.position]!, this.store[this.position + 1]]
    if (after === undefined) return false
    this.position++
    const only = <A>(these: ReadonlyArray<A>, others: ReadonlyArray<A>) => these.filter((a) => !others.includes(a))
    const tickets: ReadonlyArray<KeyChange> = [
      ...only(before.tickets, after.tickets).map(({ key }) => ({ key })),
      ...only(after.tickets, before.tickets).map((ticket) => ({ key: ticket.key, after: entryOf(ticket).cell }))
    ]
    const added = only(after.tuples, before.tuples)
    this.takes.apply(
      tickets,
      [...added, ...only(before.tuples, after.tuples)].map(({ key }) => key),
      this.waiting.size === 0 ? [] : added.map(({ key, tuple, value }) => ({ key, tuple, cell: { value, version: 0 } }))
    )
    this.takes.decide()
    return true
  }

  skipGap(): void {
    situations.note("gap")
    this.position = this.store.length - 1
    this.takes.follow(this.store[this.position]!.tickets.map(entryOf))
  }

  look(): boolean {
    if (this.isLooking || !this.takes.needsLookup) return false
    this.isLooking = true
    const [look, version] = [this.takes.beginLookup(2), this.store.length - 1]
    const { tickets, tuples } = this.store[version]!
    const pairs = plan<FoundTicket, Found<Tuple>>(
      {
        matches: ({ template }) => tuples.filter(({ tuple }) => doesMatch(template, tuple)),
        first: ({ tuple }, except) => tickets.find((each) => !except.has(each.stamp) && doesMatch(each.template, tuple))
      },
      tickets.filter(({ key }) => look.has(key))
    ).map((pair) => ({ ...pair, offer: { tupleKey: pair.tuple.key, tupleCell: undefined, ticketCell: undefined } }))
    this.pending.push(() => {
      this.lookedAt = version
      this.takes.endLookup(look, pairs)
      ;[this.lookedAt, this.isLooking] = [undefined, false]
      this.takes.decide()
    })
    return true
  }

  private onOffer(nonce: string, tupleKey: Key): void {
    const ticketKey = this.waiting.get(nonce)!
    const isThere = () => this.store.at(-1)!.tuples.some(({ key }) => key === tupleKey)
    const basis = this.store[this.lookedAt ?? this.position]!
    situations.note(this.lookedAt === undefined ? "offer by the feed" : "offer by a look")
    situations.note("offer behind a ticket", [...dueIn(basis).keys()].indexOf(ticketKey) > 0)
    // The offer of a tuple that has gone does no harm.
    if (isThere()) expect(dueIn(basis).get(ticketKey)).toBe(tupleKey)
    this.pending.push(() => {
      if (!this.waiting.has(nonce)) return
      if (isThere()) return this.end(nonce, tupleKey)
      situations.note("tuple gone")
      this.takes.wait(nonce, ticketKey)
    })
  }
}

const runHistory = (random: Prng.Prng): void => {
  const store: Array<Version> = [{ tickets: [], tuples: [] }]
  const processes = Array.from({ length: 3 }, () => new Process(store))
  const pick = <A>(all: ReadonlyArray<A>, among = all.length): A => all[random.below(among)]!
  const variety = 1 + random.below(templates.length)
  const deliver = ({ pending }: Process): boolean => {
    if (pending.length === 0) return false
    pending.splice(random.below(pending.length), 1)[0]!()
    return true
  }
  for (let step = 0; step < 150; step++) {
    const [process, roll, now] = [pick(processes), random.below(100), store.at(-1)!]
    if (roll < 8) process.wait(pick(templates, variety))
    else if (roll < 16) {
      const [stamp, value] = [stampBytes(store.length, 0), random.chance(0.1) ? expiring : lasting]
      const tuple: Tuple = [pick(kinds, Math.min(variety, kinds.length))]
      store.push({ ...now, tuples: [...now.tuples, { stamp, key: `t${stamp}`, value, tuple }] })
    } else if (roll < 18 && process.waiting.size > 0) process.end(pick([...process.waiting.keys()]))
    else if (roll === 18) process.skipGap()
    else if (roll < 70) process.applyNextChange()
    else if (roll < 85) process.look()
    else deliver(process)
  }
  while (processes.some((process) => process.applyNextChange() || process.look() || deliver(process)));
  expect(dueIn(store.at(-1)!).size).toBe(0)
}

it("a take gets the second tuple if the first is added and removed while a read of the store is in flight", () => {
  const store: Array<Version> = [{ tickets: [], tuples: [] }]
  const process = new Process(store)
  const deliver = () => process.pending.shift()?.()
  const [first, second] = [2, 3].map((version): Found<Tuple> => {
    const stamp = stampBytes(version, 0)
    return { stamp, key: `t${stamp}`, value: lasting, tuple: ["a"] }
  })
  process.wait(["a"])
  deliver()
  process.applyNextChange()
  expect(process.look()).toBe(true)
  for (const tuples of [[first!], [first!, second!], [second!]]) {
    store.push({ ...store.at(-1)!, tuples })
    process.applyNextChange()
  }
  while (process.pending.length > 0) deliver()
  expect(store.at(-1)).toEqual({ tickets: [], tuples: [] })
})

const seed = Prng.chooseSeed()

it(`offers follow Linda's rule, and every take gets the tuple that it is owed (WEFT_SEED=${seed})`, () => {
  const random = new Prng.Prng(seed)
  for (let history = 0; history < (isFullScale ? 100_000 : 500); history++) runHistory(random)
  situations.assertAllReached()
}, 600_000)
