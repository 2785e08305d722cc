/**
 * The fast path commits simple batches with a cheaper SQL function (`fastPath/Changes.ts`). It must give the same
 * results as the general path, whatever other processes have written meanwhile. A request is resolved once its client
 * has received the outcome (`resolvedBelow`). The requests of `BackendSuite` are hardly ever simple, so this file
 * generates its own.
 */
import { assert, it } from "@effect/vitest"
import { Context, Effect, Layer, Schema, Stream } from "effect"
import { SqlClient } from "effect/sql/SqlClient"
import { DJobs, DMap, Store } from "@weft/domain"
import type { Backend } from "@weft/domain/Backend"
import * as MemoryBackend from "@weft/domain/internal/MemoryBackend"
import type { CommitRequest, RangeCheck, ReadCheck, Write } from "@weft/domain/core/commits/Commit"
import { fromCounter, Value } from "@weft/domain/core/values/Value"
import { chooseSeed, Prng } from "@weft/domain/testing/Prng"
import { isFullScale } from "@weft/domain/testing/scale"
import { assumptions } from "../../src/internal/postgres/fastPath/Changes.ts"
import { changesSql } from "../../src/internal/postgres/fastPath/changesSql.ts"
import { CircuitBreaker, MakeCircuitBreaker } from "../../src/internal/postgres/fastPath/CircuitBreaker.ts"
import { type DriverConnection, senderOf } from "../../src/internal/postgres/withSql/JointConnection.ts"
import { storeInDatabase } from "../../src/internal/postgres/withSql/StoreInDatabase.ts"
import * as PostgresBackend from "../../src/PostgresBackend.ts"
import * as PostgresTx from "../../src/PostgresTx.ts"
import { value } from "../file/support.ts"
import type { Client } from "../redis/support.ts"
import { onPostgres } from "../services/onPostgres.ts"
import { ask, networkTo, open, scoped, startServer } from "./operations/support.ts"
import { Wiretap } from "./wiretap.ts"
import { bothLayers, clientLayer, locationAt } from "./withSql/support.ts"

const steps = isFullScale ? 50_000 : 3000

/** Opens stores whose attempts at the fast path are counted. */
const fastPathSpy = () => {
  let tries = { succeeded: 0, failed: 0 }
  let isAlwaysEnabled = false
  class Counting extends CircuitBreaker {
    override mayTry(): boolean {
      return super.mayTry() || isAlwaysEnabled
    }
    override succeeded(): void {
      tries.succeeded++
      super.succeeded()
    }
    override failed(): void {
      tries.failed++
      super.failed()
    }
  }
  const install = Effect.provideService(MakeCircuitBreaker, () => new Counting())
  return {
    install,
    open: (...args: Parameters<typeof open>) => install(open(...args)),
    tries: () => tries,
    /** From now on, a failure does not disable the fast path. Resets the counts. */
    keepEnabled: (): void => {
      isAlwaysEnabled = true
      tries = { succeeded: 0, failed: 0 }
    }
  }
}

type RequestFields = Pick<CommitRequest, "writes"> & Partial<CommitRequest>

/** Builds a batch as the engine does: it marks all earlier requests as resolved. */
const batchOf = (client: Client, parts: ReadonlyArray<RequestFields>): ReadonlyArray<CommitRequest> => {
  const requests = parts.map((each) => client.request(client.store.readCache!.version(), each.writes))
  return requests.map((request, i) => ({ ...request, resolvedBelow: requests[0]!.id!.sequence, ...parts[i] }))
}

const set = (key: string, text: string): RequestFields => ({ writes: [{ _tag: "Set", key, value: value(text) }] })

const increment: RequestFields = { writes: [{ _tag: "Add", key: "c0", delta: 1 }] }

/** Makes requests that are mostly simple, and otherwise almost simple. */
class Requests {
  private readonly prng: Prng
  /** The window of keys in use slides forward, so that each process's cache misses some. */
  private firstKey = 0
  private otherSequence = 0

  constructor(prng: Prng) {
    this.prng = prng
  }

  readonly key = (): string => {
    const { prng } = this
    if (prng.chance(0.02)) this.firstKey++
    if (prng.chance(0.03)) return this.counter()
    if (prng.chance(0.08)) return `t${prng.below(3)}${prng.pick(["", "x", "xx"])}`
    return prng.chance(0.03) ? this.queued() : `k${this.firstKey + prng.below(30)}`
  }

  batch(client: Client): ReadonlyArray<CommitRequest> {
    const { prng } = this
    const seedWrites = () => ({ writes: Array.from({ length: 3 }, () => this.set(this.queued())) })
    const parts = Array.from({ length: prng.between(1, 3) }, (_, i) =>
      prng.chance(0.08) ? seedWrites() : this.parts(client, i)
    )
    const batch = batchOf(client, prng.chance(0.3) ? this.chained(parts) : parts)
    // As with `PostgresTx`, whose requests don't wait for each other.
    const unresolved = this.prng.pick([0, 0, 1, 4])
    return batch.map((each) => ({ ...each, resolvedBelow: Math.max(each.resolvedBelow - unresolved, 0) }))
  }

  /** Lets each request read and write a key of an earlier one. */
  private chained(parts: ReadonlyArray<RequestFields>): ReadonlyArray<RequestFields> {
    const { prng } = this
    const key = this.key()
    return parts.map((each, i) => {
      const after = prng.chance(0.9) ? i - 1 : 0
      const reads = [...(each.reads ?? []), ...(i > 0 && prng.chance(0.7) ? [{ key, version: 0, after }] : [])]
      const count: Array<Write> = prng.chance(0.3) ? [{ _tag: "Count", key: "size", delta: 0, length: 1 }] : []
      const write: Write = prng.chance(0.1) ? { _tag: "Delete", key } : this.set(key)
      return { ...each, reads, writes: [...each.writes, ...count, write] }
    })
  }

  private parts(client: Client, index: number): RequestFields {
    const { prng } = this
    const cache = client.store.readCache!
    const reads = Array.from({ length: prng.below(3) }, this.key).flatMap((key): Array<ReadCheck> => {
      const cell = cache.cell(key)
      if (cell === "unknown") return prng.chance(0.2) ? [{ key, version: prng.pick([0, 0, 0, -1, -2]) }] : []
      if (index > 0 && prng.chance(0.03)) return [{ key, version: cell?.version ?? 0, after: 0 }]
      return [{ key, version: prng.chance(0.03) ? cache.version() : (cell?.version ?? 0) }]
    })
    const edgeCases: ReadonlyArray<Partial<CommitRequest>> = [
      { resolvedBelow: 0 },
      { id: { client: "another", sequence: ++this.otherSequence }, resolvedBelow: 0 },
      { base: cache.version() + 5 },
      { seal: true },
      { ranges: [{ start: "k", end: "l", version: cache.version() - 1 }] },
      { writes: [{ _tag: "Set", key: "k".repeat(101), value: value("") }] }
    ]
    const writes = Array.from({ length: prng.between(1, 2) }, () => this.writes()).flat()
    const ranges = prng.chance(0.25) ? Array.from({ length: prng.between(1, 2) }, () => this.range(client, index)) : []
    return { reads, ranges, writes, atMillis: prng.below(1000), ...(prng.chance(0.05) && prng.pick(edgeCases)) }
  }

  /** A range of one key or a few, with the entries that the cache has for it. */
  private range(client: Client, index: number): RangeCheck {
    const { prng } = this
    const cache = client.store.readCache!
    const start = this.key()
    const cell = cache.cell(start)
    const entries = cell === undefined || cell === "unknown" ? [] : [{ key: start, version: cell.version }]
    return {
      start,
      end: start + prng.pick(["\0", "\0", "z"]),
      version: prng.chance(0.2) ? -1 : cache.version() + prng.pick([0, 0, 0, -1, -3, -6, 1, 9]),
      after: index > 0 && prng.chance(0.5) ? prng.below(index) : undefined,
      entries: prng.chance(0.1) ? undefined : entries
    }
  }

  private writes(): ReadonlyArray<Write> {
    const { prng } = this
    const roll = prng.unit()
    if (roll < 0.4) return [this.put()]
    const add = { _tag: "Add", key: this.counter(), delta: this.number() } as const
    if (roll < 0.44) return [{ _tag: "Set", key: add.key, value: fromCounter(this.number()) }]
    if (roll < 0.65) return [add]
    if (roll < 0.8) return [{ _tag: "Count", key: this.counter(), delta: -prng.below(2), length: 1 }, this.put()]
    if (roll < 0.99) return [this.take(), ...(prng.chance(0.5) ? [add] : [])]
    return [{ _tag: "Append", prefix: "q", index: 0, suffix: "", value: value("") }]
  }

  private put(): Write {
    const { prng } = this
    const key = this.key()
    return prng.chance(0.2) ? { _tag: "Delete", key } : this.set(key)
  }

  /** A large value is stored in a separate row. So is a small value that looks like a reference to such a row. */
  private set(key: string): Write {
    const { prng } = this
    if (prng.chance(0.7)) return { _tag: "Set", key, value: fromCounter(this.number()) }
    if (prng.chance(0.1)) return { _tag: "Set", key, value: new Value(Uint8Array.of(255, 0, prng.below(256))) }
    return { _tag: "Set", key, value: value(`${prng.below(1000)}`.repeat(prng.pick([1, 1000]))) }
  }

  private take(): Write {
    const { prng } = this
    const limit = prng.between(1, 2)
    if (prng.chance(0.25)) return { _tag: "Take", from: "t", limit: 3, to: undefined, suffix: "" }
    if (prng.chance(0.1)) return { _tag: "Take", from: "q", limit, to: prng.pick(["k", undefined]), suffix: "" }
    return { _tag: "Take", from: "q", limit, to: "t", suffix: prng.pick(["x", "x", "x", "y", ""]) }
  }

  private queued(): string {
    return `q${this.prng.below(4)}${this.prng.pick(["", "x"])}`
  }

  private counter(): string {
    return `c${Math.floor(this.firstKey / 3) + this.prng.below(3)}`
  }

  private number(): number {
    const { prng } = this
    return prng.chance(0.02) ? prng.pick([1, -1]) * (Number.MAX_SAFE_INTEGER - prng.below(5)) : prng.between(-3, 3)
  }
}

/** A value in memory may not be encoded yet. */
const plain = (data: unknown): unknown =>
  JSON.parse(
    JSON.stringify(data, function (this: Record<string, unknown>, name, json: unknown) {
      const each = this[name]
      return each instanceof Value ? Buffer.from(each.bytes).toString("hex") : json
    })
  )

const assertSame = (actual: unknown, expected: unknown, message?: string): void =>
  assert.deepStrictEqual(plain(actual), plain(expected), message)

type Service = Backend["Service"]

const contents = (store: Service) =>
  Effect.map(store.read({ keys: [], ranges: [{ start: "", end: "\xff" }] }), ({ ranges, version }) => ({
    ranges,
    version
  }))

/** The commits after `from`, which must be at least one. */
const logOf = (store: Service, from: number, to: number) =>
  store.changes({ from, values: true }).pipe(
    Stream.filter(({ _tag }) => _tag !== "Progress"),
    Stream.take(to - from),
    Stream.runCollect
  )

/** Returns a function that commits a request as `PostgresTx` does. Any outcome but `Committed` is rolled back. */
const commitWithSqlAt = Effect.fnUntraced(function* (url: string) {
  const sql = Context.get(yield* Layer.build(clientLayer(url)), SqlClient)
  // The driver is that of PostgreSQL.
  const connection = (yield* sql.reserve) as DriverConnection
  const rollBack = connection.executeUnprepared("ROLLBACK", [], undefined)
  return (store: Service, request: CommitRequest) =>
    Effect.tap(
      storeInDatabase(store)!.commitOn((call) => senderOf(connection).commitWith(["BEGIN"], call), request),
      ({ _tag }) => (_tag === "Committed" ? Effect.void : rollBack)
    )
})

/**
 * Three processes write in a random order. Compares each result with a store in memory that begins at the same version.
 */
const compare = Effect.fnUntraced(function* (
  spy: ReturnType<typeof fastPathSpy>,
  url: string,
  prng: Prng,
  recentCommits: number
) {
  const limits = { recentCommits, keyBytes: 100, outcomesPerClient: 2 + (recentCommits >> 4) }
  const processes = yield* Effect.replicateEffect(spy.open(url, { namespace: `log of ${recentCommits}`, limits }), 3)
  const first = yield* processes[0]!.version
  const reference = MemoryBackend.make({ version: first, limits })
  const requests = new Requests(prng)
  const sent = new Map<Client, Array<ReadonlyArray<CommitRequest>>>(processes.map((each) => [each, []]))
  const commitWithSql = yield* commitWithSqlAt(url)
  let client = processes[0]!
  for (let i = 0; i < steps; i++) {
    const same = <A, E>(step: (store: Service) => Effect.Effect<A, E>, store = client.store) =>
      Effect.zipWith(step(store), step(reference), (actual, expected) => assertSame(actual, expected, `step ${i}`))
    const commit = Effect.fnUntraced(function* (batch: ReadonlyArray<CommitRequest>, isRetry = false) {
      const withSql = batch.length === 1 && prng.chance(0.5) ? yield* commitWithSql(client.store, batch[0]!) : undefined
      const replies = withSql?._tag === "Committed" ? [withSql] : yield* client.store.commit(batch)
      assertSame(replies, yield* reference.commit(batch), `step ${i}`)
      if (withSql !== undefined && !isRetry) assert.strictEqual(withSql._tag, replies[0]!._tag, `step ${i}`)
    })
    if (prng.chance(0.25)) client = prng.pick(processes)
    const earlier = sent.get(client)!
    if (prng.chance(0.2)) {
      const keys = Array.from({ length: 8 }, requests.key)
      yield* same((store) => Effect.map(store.read({ keys, ranges: [] }), ({ cells }) => cells))
    } else if (earlier.length > 0 && prng.chance(0.1)) {
      yield* commit(prng.pick(earlier.slice(-3)), true)
    } else {
      const batch = requests.batch(client)
      earlier.push(batch)
      if (prng.chance(0.03)) yield* same((store) => store.outcome(batch.at(-1)!.id!), processes[2]!.store)
      // Some batches are held back. They arrive after later ones, or never.
      if (prng.chance(0.85)) yield* commit(batch)
    }
  }
  const expected = yield* contents(reference)
  assertSame(yield* contents(client.store), expected)
  const span = [Math.max(first, expected.version - recentCommits), expected.version] as const
  assertSame(yield* logOf(client.store, ...span), yield* logOf(reference, ...span))
})

/** Returns a predicate that matches only the first response that contains `version`. */
const firstResponseWith = (version: number) => {
  const bytes = Buffer.alloc(8)
  bytes.writeDoubleBE(version)
  let found = 0
  return (response: Buffer) => response.includes(bytes) && found++ === 0
}

/** The rows of large values that no cell has, and that trimming the log will not delete. */
const leakedValues = `select key from weft.cells where store <> 0 and store % 2 = 0
  except select value from weft.cells except select unnest(freed) from weft.log`

const takeOf = (from: string, to: string | undefined, suffix = "", limit = 1): Write => ({
  _tag: "Take",
  from,
  to,
  suffix,
  limit
})

const assumedEmpty: RangeCheck = { start: "a", end: "b", version: -1, entries: [] }

/** Batches that look simple, each with the store's initial cells. Random batches hardly ever hit these cases. */
const trickyBatches: Record<
  string,
  readonly [cells: Record<string, string>, ...batch: ReadonlyArray<Partial<RequestFields>>]
> = {
  "a take whose target the batch has set": [{ q1: "a" }, set("t1", "b"), { writes: [takeOf("q", "t")] }],
  "two takes with one target": [{ q1: "a", q1x: "b" }, { writes: [takeOf("q", "t", "x"), takeOf("q", "t")] }],
  "two takes with different targets": [{ q1: "a", q2: "b" }, { writes: [takeOf("q", "t"), takeOf("q", "u")] }],
  "a take of a cell that another take has moved": [{ q1: "a" }, { writes: [takeOf("q", "t"), takeOf("t", "u")] }],
  "a take that makes a key too long": [{ q1: "a" }, { writes: [takeOf("q", "t", "x".repeat(99))] }],
  "a take of too many bytes": [
    { q1: "a".repeat(600_000), q2: "b".repeat(600_000) },
    { writes: [takeOf("q", "t", "", 2)] }
  ],
  "takes of too many keys": [
    Object.fromEntries(Array.from({ length: 1026 }, (_, i) => [`q${i}`, ""])),
    { writes: [takeOf("q", undefined, "", 1000), takeOf("q", undefined, "", 26)] }
  ],
  "a range in which an earlier request writes": [{}, set("a1", ""), { ranges: [assumedEmpty] }],
  "a range that was read on top of only some of its writers": [
    {},
    set("a1", ""),
    set("a2", ""),
    { ranges: [{ ...assumedEmpty, after: 0 }] }
  ],
  "a range into which an earlier request takes": [
    { q1: "a" },
    { writes: [takeOf("q", "a")] },
    { ranges: [assumedEmpty] }
  ],
  "a range without entries": [{}, { ranges: [{ ...assumedEmpty, entries: undefined }] }],
  "a range with more entries than were read": [{ a1: "" }, { ranges: [assumedEmpty] }],
  "a range that was read in the future": [{ a1: "" }, { ranges: [{ ...assumedEmpty, version: 2 ** 52 }] }],
  "two reads of an absent key": [{}, { reads: [{ key: "a", version: 1 }] }, { reads: [{ key: "a", version: 0 }] }]
}

onPostgres("the fast path of PostgreSQL", ({ fresh, server, url }) => {
  const seed = chooseSeed()
  // With a short log, the server often can't tell what a process has missed.
  for (const recentCommits of [4, 16_384])
    it.live(`matches the store in memory, with a log of ${recentCommits} commits (replay: WEFT_SEED=${seed})`, () =>
      Effect.gen(function* () {
        const spy = fastPathSpy()
        spy.keepEnabled()
        yield* compare(spy, url(), new Prng(seed), recentCommits)
        assert.isEmpty(yield* ask(server(), leakedValues))
        assert.isAbove(spy.tries().succeeded, steps / 50)
        assert.isAbove(spy.tries().failed, steps / 50)
      })
    )

  it.live.each(Object.keys(trickyBatches))("matches the store in memory for %s", (name) =>
    Effect.gen(function* () {
      const [cells, ...parts] = trickyBatches[name]!
      const limits = { keyBytes: 100 }
      const client = yield* open(url(), { namespace: name, limits })
      const reference = MemoryBackend.make({ version: yield* client.version, limits })
      const seedWrites = { writes: Object.entries({ ...cells, z: "" }).flatMap((cell) => set(...cell).writes) }
      const adding = parts.map((each) => ({ ...each, writes: [...increment.writes, ...(each.writes ?? [])] }))
      for (const each of [[seedWrites], adding]) {
        const batch = batchOf(client, each)
        assertSame(yield* client.store.commit(batch), yield* reference.commit(batch))
      }
      assertSame(yield* contents(client.store), yield* contents(reference))
    })
  )

  it.live.each([0, 20])("a take finds what another process has put into an empty range, %i commits earlier", (later) =>
    Effect.gen(function* () {
      const spy = fastPathSpy()
      const options = { schema: fresh().schema, limits: { recentCommits: 4 } }
      const [client, other] = [yield* spy.open(url(), options), yield* open(url(), options)]
      const writes = [...increment.writes, { _tag: "Take", from: "q", limit: 1, to: undefined, suffix: "" } as const]
      const take = Effect.map(
        Effect.suspend(() => client.store.commit(batchOf(client, [{ writes }]))),
        ([reply]) => reply!._tag === "Committed" && reply!.taken![0]!.map(({ key }) => key)
      )
      spy.keepEnabled()
      assert.deepStrictEqual([yield* take, yield* take], [[], []])
      yield* other.set("q1", "item")
      yield* Effect.replicateEffect(other.set("other", "1"), later)
      assert.deepStrictEqual(yield* take, ["q1"])
      assert.deepStrictEqual(spy.tries(), { succeeded: 2, failed: 0 })
    })
  )

  it.live.each([1, 2])(
    "requests that build on each other have a version each, with the SQL of revision %i",
    (revision) =>
      Effect.gen(function* () {
        const spy = fastPathSpy()
        const { schema } = fresh()
        const client = yield* spy.open(url(), { schema })
        const earlier = changesSql(`"${schema}"`).replace(`when ${assumptions.setBefore} then true`, "")
        if (revision === 1) yield* ask(server(), earlier)
        yield* client.store.commit(batchOf(client, [increment]))
        const version = yield* client.version
        spy.keepEnabled()
        const after = (index: number) => ({ reads: [{ key: "a", version: 0, after: index }] })
        const parts = [set("a", "1"), { ...set("a", "2"), ...after(0) }, { ...set("a", "3"), ...after(1) }]
        yield* client.store.commit(batchOf(client, parts))
        assert.deepStrictEqual([yield* client.get("a"), yield* client.version], ["3", version + 3])
        assert.deepStrictEqual(spy.tries(), { succeeded: revision - 1, failed: 2 - revision })
      })
  )

  it.live("checks ranges by the log or by their entries, and leaves a changed one to the general path", () =>
    Effect.gen(function* () {
      const spy = fastPathSpy()
      const client = yield* spy.open(url(), { schema: fresh().schema })
      yield* client.store.commit(batchOf(client, [increment]))
      const readNow = Effect.map(client.version, (version) => ({ ...assumedEmpty, version }))
      const commitWith = (range: RangeCheck) =>
        Effect.map(client.store.commit(batchOf(client, [{ ...increment, ranges: [range] }])), ([reply]) => reply!._tag)
      const early = yield* readNow
      spy.keepEnabled()
      for (const range of [early, early, assumedEmpty]) assert.strictEqual(yield* commitWith(range), "Committed")
      assert.deepStrictEqual(spy.tries(), { succeeded: 3, failed: 0 })
      // The range has the same entries as before, so only the log shows the change.
      yield* Effect.andThen(client.set("a1", ""), client.commit({ _tag: "Delete", key: "a1" }))
      assert.strictEqual(yield* commitWith(early), "Conflict")
    })
  )

  it.live("the SQL of revision 2 gives up on a range, which does not disable the fast path for other batches", () =>
    Effect.gen(function* () {
      const spy = fastPathSpy()
      const { schema } = fresh()
      const client = yield* spy.open(url(), { schema })
      yield* ask(server(), changesSql(`"${schema}"`).replace(/first_range := .*/, ""))
      yield* client.store.commit(batchOf(client, [set("a1", "")]))
      const commit = (part: RequestFields) => client.store.commit(batchOf(client, [part]))
      assert.strictEqual((yield* commit({ ...increment, ranges: [assumedEmpty] }))[0]!._tag, "Conflict")
      yield* commit(increment)
      assert.deepStrictEqual(spy.tries(), { succeeded: 1, failed: 1 })
    })
  )

  it.live("evicts no outcome that its client has not received", () =>
    Effect.gen(function* () {
      const client = yield* open(url(), { schema: fresh().schema })
      const unresolved = batchOf(client, [increment])
      yield* client.store.commit(unresolved)
      const version = yield* client.version
      yield* client.store.commit(batchOf(client, [{ ...increment, resolvedBelow: unresolved[0]!.id!.sequence }]))
      assert.deepStrictEqual(yield* client.store.commit(unresolved), [{ _tag: "Committed", version }])
    })
  )

  it.live("does not cache the writes of a request with a duplicate id", () =>
    Effect.gen(function* () {
      const { schema } = fresh()
      const [client, other] = [yield* open(url(), { schema }), yield* open(url(), { schema })]
      const [request] = batchOf(client, [set("k", "written")])
      yield* client.store.commit([request!])
      yield* other.store.commit([{ ...request!, ...set("k", "never written") }])
      assert.strictEqual(yield* other.get("k"), "written")
    })
  )

  it.live("does not advance the cached start of a range for a request with a duplicate id", () =>
    Effect.gen(function* () {
      const { schema } = fresh()
      const [client, other] = [yield* open(url(), { schema }), yield* open(url(), { schema })]
      for (const key of ["q1", "q2", "r1"]) yield* client.set(key, "")
      const read = (limit: number) => other.store.read({ keys: [], ranges: [{ start: "q", end: "r", limit }] })
      // A cached start (`Fronts.ts`) is sent to the server only once it has advanced. This read advances it.
      yield* read(1)
      const [request] = batchOf(client, [{ writes: [takeOf("r", undefined)] }])
      yield* client.store.commit([request!])
      yield* other.store.commit([{ ...request!, writes: [takeOf("q", undefined)] }])
      assert.lengthOf((yield* read(2)).ranges[0]!, 2)
    })
  )

  it.live("ignores a duplicate of a resolved request, even after a late request with a lower resolvedBelow", () =>
    Effect.gen(function* () {
      const spy = fastPathSpy()
      const client = yield* spy.open(url(), { schema: fresh().schema })
      const resolved = batchOf(client, [increment])
      yield* client.store.commit(resolved)
      const late = batchOf(client, [{ ...increment, resolvedBelow: resolved[0]!.id!.sequence }])
      spy.keepEnabled()
      yield* client.store.commit(batchOf(client, [{ ...increment, resolvedBelow: late[0]!.id!.sequence }]))
      yield* client.store.commit(late)
      assert.deepStrictEqual(spy.tries(), { succeeded: 2, failed: 0 })
      const version = yield* client.version
      yield* client.store.commit(resolved)
      assert.strictEqual(yield* client.version, version)
    })
  )

  it.live("rejects a request that has read a value that a restore lost, even if no new epoch began", () =>
    Effect.gen(function* () {
      const spy = fastPathSpy()
      const original = yield* startServer()
      const network = yield* networkTo(original)
      const client = yield* spy.open(network.url)
      yield* Effect.promise(() => original.stop())
      const copy = yield* scoped(() => original.copy())
      yield* Effect.promise(() => Promise.all([original.start(), copy.start()]))
      yield* client.store.commit(batchOf(client, [set("balance", "50")]))
      const lost = yield* client.version
      // The restored server knows the client, and advances past the version that the client has seen.
      const other = yield* spy.open(copy.url)
      yield* other.store.commit([{ ...batchOf(client, [set("other", "1")])[0]!, base: lost - 1 }])
      yield* other.set("other", "2")
      // Backdates the log, as if the clock was set back. The copy then can't tell that it wrote these versions itself.
      yield* Effect.promise(() => copy.ask("update weft.log set written = 'epoch'"))
      network.target = copy
      yield* Effect.promise(() => original.stop())
      yield* client.version
      spy.keepEnabled()
      const stale = batchOf(client, [{ ...set("balance", "51"), reads: [{ key: "balance", version: lost }] }])
      assert.strictEqual((yield* client.store.commit(stale))[0]!._tag, "Conflict")
      assert.deepStrictEqual(spy.tries(), { succeeded: 0, failed: 1 })
    })
  )

  it.live("rejects requests from an earlier epoch with TooOld", () =>
    Effect.gen(function* () {
      const spy = fastPathSpy()
      const { schema } = fresh()
      const [client, other] = [yield* spy.open(url(), { schema }), yield* spy.open(url(), { schema })]
      yield* client.store.commit(batchOf(client, [increment]))
      const [early, late] = [batchOf(client, [increment]), batchOf(client, [increment])]
      spy.keepEnabled()
      yield* other.store.raiseEpoch!(yield* other.version)
      assert.strictEqual((yield* client.store.commit(early))[0]!._tag, "TooOld")
      assert.strictEqual((yield* client.store.commit(late))[0]!._tag, "TooOld")
      assert.deepStrictEqual(spy.tries(), { succeeded: 0, failed: 2 })
    })
  )

  it.live("does not commit a duplicate request of a client that was evicted and has returned", () =>
    Effect.gen(function* () {
      const spy = fastPathSpy()
      const options = { schema: fresh().schema, limits: { clients: 1 } }
      const [client, other] = [yield* spy.open(url(), options), yield* spy.open(url(), options)]
      const [delayed, batch] = [batchOf(client, [increment])[0]!, batchOf(client, [increment])]
      yield* client.store.commit(batch)
      yield* other.set("a", "1")
      yield* client.store.commit([{ ...delayed, base: yield* client.version }])
      spy.keepEnabled()
      yield* client.store.commit(batch)
      assert.strictEqual(spy.tries().succeeded, 0)
    })
  )

  it.live("a commit whose response is lost takes effect once", () =>
    Effect.gen(function* () {
      const spy = fastPathSpy()
      const network = yield* networkTo(server())
      const client = yield* spy.open(network.url, { schema: fresh().schema })
      yield* client.store.commit(batchOf(client, [increment]))
      const version = (yield* client.version) + 1
      spy.keepEnabled()
      network.cutsAt = firstResponseWith(version)
      assert.deepStrictEqual(yield* client.store.commit(batchOf(client, [increment])), [{ _tag: "Committed", version }])
      assert.strictEqual(yield* client.version, version)
      assert.deepStrictEqual(spy.tries(), { succeeded: 0, failed: 1 })
    })
  )

  it.live("if the response is lost and the retry fails, the commit fails with CommitUnknown", () =>
    Effect.gen(function* () {
      const network = yield* networkTo(server())
      const { schema } = fresh()
      const client = yield* open(network.url, { schema })
      yield* client.store.commit(batchOf(client, [increment]))
      const version = (yield* client.version) + 1
      yield* Effect.promise(() => server().ask(`revoke execute on procedure ${schema}.commit_batch from public, weft`))
      network.cutsAt = firstResponseWith(version)
      const error = yield* Effect.flip(client.store.commit(batchOf(client, [increment])))
      assert.strictEqual(error.reason._tag, "CommitUnknown")
    })
  )

  it.live("no commit falls back to the general path when two processes alternately add jobs and set keys", () =>
    Effect.gen(function* () {
      const jobs = DJobs.make("mails", { value: Schema.Int })
      const users = DMap.make("users", { key: Schema.Int, value: Schema.Int })
      const { schema } = fresh()
      const taps = [new Wiretap(url()), new Wiretap(url())]
      const stores = yield* Effect.forEach(taps, ({ options }) =>
        Layer.build(Store.layer(PostgresBackend.layer({ ...options, schema })))
      )
      const step = (n: number) => Effect.provide(Effect.andThen(jobs.add(n), users.set(n % 16, n)), stores[n % 2]!)
      for (let n = 0; n < 8; n++) yield* step(n)
      for (const { calls } of taps) calls.length = 0
      for (let n = 8; n < 48; n++) yield* step(n)
      for (const { calls } of taps)
        assert.deepStrictEqual(
          calls.filter((call) => call !== "pg_notify"),
          Array(40).fill("commit_changes")
        )
    })
  )

  it.live("no commit falls back to the general path when concurrent PostgresTx transactions add jobs", () => {
    const spy = fastPathSpy()
    const jobs = DJobs.make("mails", { value: Schema.Int })
    const add = (n: number) => PostgresTx.transact(jobs.add(n))
    return Effect.gen(function* () {
      for (let n = 0; n < 3; n++) yield* add(n)
      spy.keepEnabled()
      yield* Effect.forEach(
        Array.from({ length: 100 }, (_, n) => n),
        add,
        { concurrency: 8 }
      )
      assert.deepStrictEqual(spy.tries(), { succeeded: 100, failed: 0 })
      assert.strictEqual((yield* jobs.counts).waiting, 103)
    }).pipe(Effect.provide(bothLayers(locationAt(url()))), spy.install)
  })

  it.live("backs off after repeated failures", () =>
    Effect.gen(function* () {
      const spy = fastPathSpy()
      const { schema } = fresh()
      const [client, other] = [yield* spy.open(url(), { schema }), yield* spy.open(url(), { schema })]
      for (let i = 0; i < 240; i++) {
        yield* other.set(`k${i}`, "theirs")
        yield* client.store.commit(batchOf(client, [{ ...increment, reads: [{ key: `k${i}`, version: 0 }] }]))
      }
      assert.strictEqual(spy.tries().failed, 4)
    })
  )
})
