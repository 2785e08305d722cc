/**
 * Runs each operation of each handle, local and remote, against a value that only a newer release can read. The table
 * `kinds` says whether each operation succeeds or fails with `Undecodable`. An operation that is missing there fails
 * the test.
 */
import { Deferred, Effect, Exit, Option, Result, Schema, SchemaGetter, type Scope, Stream } from "effect"
import { describe, expect, it } from "vitest"
import { Changes, DCounter, DDoc, DJobs, DList, DMap, DPriorityQueue, DQueue, DRef, DSet, DTopic } from "@weft/domain"
import { Store, StoreError } from "@weft/domain"
import { prefixEnd } from "@weft/domain/core/keys/Key"
import { encodePart } from "@weft/domain/core/keys/KeyCodec"
import { StoreTupleSpace } from "@weft/tuplespace"
import { any } from "@weft/tuplespace/TupleSpace"
import { giveUp } from "@weft/domain/test/collections/deadMessageLaws"
import * as Collections from "../../src/Collections.ts"
import { clientOf, oneStore } from "../support/releases.ts"
import { run } from "../support/served.ts"

type Run = Effect.Effect<unknown, any, any>
const [Old, New] = [Schema.Literals(["js", "ts"]), Schema.Literals(["js", "ts", "wasm"])]

/** Like a Schema that decrypts, this throws for a value whose key it lacks. */
const throwingSchema = (unknown: string, stored = Schema.String) => {
  const decrypt = (target: string) => {
    if (target === unknown) throw new Error("unknown key")
    return target
  }
  // Keys are stored decoded, so only a check can throw for them.
  const checked = Schema.String.check(Schema.makeFilter((target: string) => decrypt(target) === target))
  return stored.pipe(
    Schema.decodeTo(checked, { decode: SchemaGetter.transform(decrypt), encode: SchemaGetter.passthrough() })
  )
}

/** The Schemas of the older and the newer release. The length check lets a server detect that they differ. */
const releases = {
  fails: [Old, New],
  throws: [throwingSchema("wasm", Schema.String.check(Schema.isMaxLength(4))), throwingSchema("")]
} as const

/** `write` adds or sets an unreadable value. */
type Call = (handle: any, write: Run) => Run

/** What an operation does. `fails`: with `Undecodable`, and it writes nothing. `works`: it succeeds. */
type Outcome = "fails" | "works"

interface Kind {
  readonly make: (name: string, value: Schema.Codec<string>) => any
  readonly write: (handle: any) => Run
  /** Runs after `write`, before the call. */
  readonly prepare?: (handle: any) => Run
  /** Finds the handle that has the operations. */
  readonly open?: (handle: any) => Run
  readonly fails: Record<string, Call>
  readonly works: Record<string, Call>
  /** A local handle returns a marker in place of the value. A client decodes the whole response at once, and fails. */
  readonly failsOnlyRemotely?: Record<string, Call>
  /** Operations that return no value, but must decode values. For a client, the newer server decodes them. */
  readonly failsOnlyLocally?: Record<string, Call>
  /** Members that are not operations, or never decode a stored value. */
  readonly others: string
}

const first = (stream: Stream.Stream<unknown, any, any>) => Stream.runHead(stream)
const firstAfterWrite = (stream: Stream.Stream<unknown, any, any>, write: Run) =>
  Effect.flatMap(Changes.listen(stream), (heard) => Effect.andThen(write, first(heard)))
const changes: Call = (h, write) => firstAfterWrite(h.changes(), write)
/** Runs a worker until it has a value, which must be the readable one. */
const workerGetsReadableValue = (work: (handler: (value: any) => Run) => Run) =>
  Effect.flatMap(Deferred.make<unknown>(), (seen) => {
    const worker = work((value) => Effect.asVoid(Deferred.succeed(seen, value)))
    const value = Effect.raceFirst(Deferred.await(seen), Effect.andThen(worker, Effect.never))
    return Effect.map(value, (given) => expect(JSON.stringify(given)).toMatch(/"js"/))
  })

const rangeReads: Record<string, Call> = {
  entries: (h) => h.entries(),
  values: (h) => h.values(),
  first: (h) => h.first(),
  page: (h) => h.page({ limit: 5 }),
  stream: (h) => first(h.stream())
}
const tolerantReads: Record<string, Call> = {
  results: (h) =>
    Effect.map(h.results(), ([[, value]]: any) => expect(outcomeOf(Exit.fail(value.failure))).toBe("fails")),
  keys: (h) => h.keys(),
  count: (h) => h.count()
}
const follow: Call = (h) => first(h.follow())
const indexed = (name: string, value: Schema.Codec<string>) =>
  DMap.indexed(name, {
    key: Schema.String,
    value: Schema.Struct({ size: Schema.Int, target: value }),
    indexes: { size: { key: Schema.Int, of: ({ size }) => [size] } }
  })

const queue = (make: Kind["make"]): Kind => ({
  make,
  write: (h) => h.offer("wasm"),
  prepare: (h) =>
    Effect.all([
      Effect.exit(h.process(() => Effect.fail("dead"))),
      h.offerAll(["wasm", "js"]),
      h.offer("wasm", { delay: "1 hour" })
    ]),
  fails: {
    take: (h) => h.take,
    takeN: (h) => h.takeN(2),
    takeBetween: (h) => h.takeBetween(1, 5),
    poll: (h) => h.poll,
    pollUpTo: (h) => h.pollUpTo(5),
    peek: (h) => h.peek,
    values: (h) => h.values(),
    stream: (h) => first(h.stream)
  },
  works: {
    worker: (h) => workerGetsReadableValue((handler) => h.worker(handler)),
    process: (h) => workerGetsReadableValue((handler) => h.process(handler)),
    takeLeased: (h) =>
      workerGetsReadableValue((handler) => Effect.flatMap(h.takeLeased, ({ value }: any) => handler(value))),
    offer: (h) => h.offer("js"),
    offerIfRoom: (h) => h.offerIfRoom("js"),
    offerAll: (h) => h.offerAll(["js"]),
    size: (h) => h.size,
    isEmpty: (h) => h.isEmpty,
    isFull: (h) => h.isFull,
    clear: (h) => h.clear,
    retryDelayed: (h) => h.retryDelayed(),
    retryDeadLetters: (h) => h.retryDeadLetters(),
    removeDeadLetters: (h) => h.removeDeadLetters()
  },
  failsOnlyRemotely: { changes, delayed: (h) => h.delayed(), deadLetters: (h) => h.deadLetters() },
  others: "name"
})

const kinds: Record<string, Kind> = {
  map: {
    make: (name, value) => DMap.make(name, { key: Schema.String, value }),
    write: (h) => Effect.andThen(h.set("b", "js"), Effect.andThen(h.remove("a"), h.set("a", "wasm"))),
    fails: {
      ...rangeReads,
      get: (h) => h.get("a"),
      getMany: (h) => h.getMany(["a"]),
      getVersioned: (h) => h.getVersioned("a"),
      getAndSet: (h) => h.getAndSet("a", "js"),
      getOrSet: (h) => h.getOrSet("a", () => "js"),
      remove: (h) => h.remove("a"),
      takeFirst: (h) => h.takeFirst(),
      update: (h) => h.update("a", () => "js"),
      modify: (h) => h.modify("a", () => "js"),
      modifyAt: (h) => h.modifyAt("a", Option.none)
    },
    works: {
      ...tolerantReads,
      has: (h) => h.has("a"),
      set: (h) => h.set("a", "js"),
      setMany: (h) => h.setMany([["a", "js"]]),
      compareAndSet: (h) => h.compareAndSet("a", "empty", "js"),
      removeMany: (h) => h.removeMany(["a"]),
      removeRange: (h) => h.removeRange({ from: "a" }),
      size: (h) => h.size,
      isEmpty: (h) => h.isEmpty,
      clear: (h) => h.clear,
      evictExpired: (h) => h.evictExpired()
    },
    failsOnlyRemotely: {
      follow,
      changes: (h, write) =>
        firstAfterWrite(
          Stream.filter(h.changes(), ({ key }: any) => key === "a"),
          write
        )
    },
    others: "name"
  },
  index: {
    make: indexed,
    write: (h) => h.set("a", { size: 1, target: "wasm" }),
    prepare: (h) => h.by.size.count(),
    open: (h) => Effect.succeed(h.by.size),
    fails: { ...rangeReads, get: (h) => h.get(1) },
    works: { ...tolerantReads, removeRange: (h) => h.removeRange({ from: 1 }) },
    failsOnlyRemotely: { follow },
    others: ""
  },
  set: {
    make: (name, value) => DSet.make(name, { value }),
    write: (h) => Effect.andThen(h.remove("wasm"), h.add("wasm")),
    fails: { values: (h) => h.values(), first: (h) => h.first(), takeFirst: (h) => h.takeFirst() },
    works: {
      has: (h) => h.has("js"),
      add: (h) => h.add("js"),
      addMany: (h) => h.addMany(["js"]),
      remove: (h) => h.remove("js"),
      removeMany: (h) => h.removeMany(["js"]),
      removeRange: (h) => h.removeRange({ from: "js", until: "ts" }),
      size: (h) => h.size,
      isEmpty: (h) => h.isEmpty,
      clear: (h) => h.clear,
      evictExpired: (h) => h.evictExpired()
    },
    failsOnlyRemotely: { changes, follow },
    others: "name"
  },
  counters: {
    make: (name, key) => DCounter.byKey(name, { key }),
    write: (h) => h.add("wasm", 1),
    fails: { entries: (h) => h.entries() },
    works: {
      get: (h) => h.get("js"),
      add: (h) => h.add("js", 1),
      addAndGet: (h) => h.addAndGet("js", 1),
      reset: (h) => h.reset("js"),
      clear: (h) => h.clear
    },
    others: "name"
  },
  ref: {
    make: (name, value) => DRef.make(name, { value, initial: "js" }),
    write: (h) => Effect.andThen(h.set("js"), h.set("wasm")),
    fails: {
      get: (h) => h.get,
      getVersioned: (h) => h.getVersioned,
      getAndSet: (h) => h.getAndSet("js"),
      update: (h) => h.update(() => "js"),
      updateAndGet: (h) => h.updateAndGet(() => "js"),
      getAndUpdate: (h) => h.getAndUpdate(() => "js"),
      modify: (h) => h.modify(() => [0, "js"])
    },
    works: { set: (h) => h.set("js"), compareAndSet: (h) => h.compareAndSet("empty", "js"), reset: (h) => h.reset },
    failsOnlyRemotely: { changes: (h, write) => firstAfterWrite(Stream.drop(h.changes(), 1), write) },
    others: "name"
  },
  doc: {
    make: (name, target) => DDoc.make(name, { value: Schema.Struct({ target }), initial: { target: "js" } }),
    write: (h) => Effect.andThen(h.set({ target: "js" }), h.set({ target: "wasm" })),
    fails: {
      get: (h) => h.get,
      at: (h) => h.at("target").get,
      getAndSet: (h) => h.getAndSet({ target: "js" }),
      update: (h) => h.update(() => ({ target: "js" }))
    },
    works: { set: (h) => h.set({ target: "js" }) },
    failsOnlyRemotely: { changes: (h, write) => firstAfterWrite(Stream.drop(h.changes(), 1), write) },
    others: "name path"
  },
  list: {
    make: (name, value) => DList.make(name, { value }),
    write: (h) => h.append("wasm"),
    fails: {
      get: (h) => h.get(0),
      set: (h) => h.set(0, "js"),
      remove: (h) => h.remove(0),
      removeFirst: (h) => h.removeFirst,
      removeLast: (h) => h.removeLast,
      values: (h) => h.values()
    },
    works: {
      append: (h) => h.append("js"),
      appendAll: (h) => h.appendAll(["js"]),
      prepend: (h) => h.prepend("js"),
      prependAll: (h) => h.prependAll(["js"]),
      insert: (h) => h.insert(0, "js"),
      size: (h) => h.size,
      isEmpty: (h) => h.isEmpty,
      clear: (h) => h.clear
    },
    failsOnlyRemotely: { changes },
    failsOnlyLocally: {
      indexOf: (h) => h.indexOf("js"),
      count: (h) => h.count("js"),
      removeValue: (h) => h.removeValue("js")
    },
    others: "name"
  },
  queue: queue((name, value) => DQueue.make(name, { value, maxDeliveries: 1 })),
  "priority queue": queue((name, value) => DPriorityQueue.make(name, { value, maxDeliveries: 1 })),
  topic: {
    make: (name, value) => DTopic.make(name, { value }),
    write: (h) => h.publish("wasm"),
    fails: { messages: (h) => first(h.messages({ from: "start" })), values: (h) => h.values({ limit: 5 }) },
    works: {
      publish: (h) => h.publish("js"),
      publishAll: (h) => h.publishAll(["js"]),
      subscribe: (h) => h.subscribe("s", { from: "start" }),
      subscriptions: (h) => h.subscriptions,
      trim: (h) => h.trim({ last: 0 })
    },
    others: "name"
  },
  subscription: {
    make: (name, value) => DTopic.make(name, { value }),
    write: (h) => h.publish("wasm"),
    prepare: (h) => Effect.all([h.subscribe("s", { from: "start" }), giveUp(h, "s"), h.publish("wasm")]),
    open: (h) => h.subscribe("s", { from: "start" }),
    // A remote subscription has no `take`.
    fails: { process: (h) => h.process(() => Effect.void), take: (h) => h.take ?? h.process(() => Effect.void) },
    works: {
      seek: (h) => h.seek({ last: 0 }),
      remove: (h) => h.remove,
      retryDeadLetters: (h) => h.retryDeadLetters(),
      removeDeadLetters: (h) => h.removeDeadLetters()
    },
    failsOnlyRemotely: { deadLetters: (h) => h.deadLetters() },
    // A worker neither fails nor gets a value. `test/topics` checks that it lets other workers try.
    others: "name worker"
  },
  jobs: {
    make: (name, value) => DJobs.make(name, { value, result: value }),
    write: (h) => h.add("wasm", { id: "new" }),
    prepare: (h) =>
      Effect.all([
        h.process(() => Effect.succeed("wasm")),
        h.add("wasm", { id: "waiting" }),
        h.add("js"),
        h.repeat("hourly", "1 hour", "wasm", { start: "2999-01-01" })
      ]),
    fails: { awaitResult: (h) => h.awaitResult("new") },
    works: {
      process: (h) =>
        workerGetsReadableValue((handler) => h.process((value: string) => Effect.as(handler(value), "js"))),
      worker: (h) => workerGetsReadableValue((handler) => h.worker((value: string) => Effect.as(handler(value), "js"))),
      batchWorker: (h) =>
        workerGetsReadableValue((handler) =>
          h.batchWorker((all: unknown) => Effect.as(handler(all), ["js"]), { size: 1 })
        ),
      cancel: (h) => h.cancel("waiting"),
      remove: (h) => h.remove("waiting"),
      retry: (h) => h.retry("new"),
      change: (h) => h.change("waiting", { priority: 1 }),
      cancelAll: (h) => h.cancelAll("waiting"),
      removeAll: (h) => h.removeAll("waiting"),
      retryAll: (h) => h.retryAll("completed"),
      submit: (h) => h.submit("js", { id: "waiting" }),
      add: (h) => h.add("js", { id: "waiting" }),
      addMany: (h) => h.addMany([{ value: "js", id: "waiting" }]),
      repeat: (h) => h.repeat("hourly", "1 hour", "js"),
      failures: (h) => h.failures("new"),
      childrenOf: (h) => h.childrenOf(h.ref("new")),
      counts: (h) => h.counts,
      oldestAgeMillis: (h) => h.oldestAgeMillis
    },
    failsOnlyRemotely: {
      get: (h) => h.get("waiting"),
      list: (h) => h.list("waiting"),
      schedules: (h) => h.schedules()
    },
    others: "name ref events controls declareSchedules group hold pause resume setLimits"
  },
  space: {
    make: (name, value) => StoreTupleSpace.make(name, { tuple: Schema.Tuple([value]), maxDeliveries: 1 }),
    write: (h) => h.out(["wasm"]),
    prepare: (h) =>
      Effect.all([Effect.exit(h.process([any], () => Effect.fail("dead"))), h.out(["wasm"]), h.out(["js"])]),
    fails: {
      take: (h) => h.take([any]),
      read: (h) => h.read([any]),
      takeIfPresent: (h) => h.takeIfPresent([any]),
      readIfPresent: (h) => h.readIfPresent([any]),
      takeAll: (h) => h.takeAll([any]),
      readAll: (h) => h.readAll([any])
    },
    works: {
      out: (h) => h.out(["js"]),
      interests: (h) => h.interests,
      retryDelayed: (h) => h.retryDelayed(),
      retryDeadLetters: (h) => h.retryDeadLetters(),
      removeDeadLetters: (h) => h.removeDeadLetters(),
      worker: (h) => workerGetsReadableValue((handler) => h.worker([any], handler)),
      process: (h) => workerGetsReadableValue((handler) => h.process([any], handler)),
      takeLeased: (h) =>
        workerGetsReadableValue((handler) => Effect.flatMap(h.takeLeased([any]), ({ tuple }: any) => handler(tuple)))
    },
    failsOnlyRemotely: {
      notify: (h, write) => firstAfterWrite(h.notify([any]), write),
      deadLetters: (h) => h.deadLetters()
    },
    failsOnlyLocally: {
      count: (h) => h.count([any]),
      collect: (h) => h.collect([any], h),
      copyCollect: (h) => h.copyCollect([any], h)
    },
    others: "name"
  }
}

/** Returns the cells of a collection with their versions, so that a write shows even if it was undone. */
const cellsOf = (name: string) =>
  Effect.flatMap(Store, ({ engine }) => {
    const range = { start: encodePart(name), end: prefixEnd(encodePart(name)), limit: 1_000 }
    return Effect.map(engine.backend.read({ keys: [], ranges: [range] }), ({ ranges }) => ranges)
  })

const outcomeOf = (exit: Exit.Exit<unknown, unknown>) => {
  if (Exit.isSuccess(exit)) return "works"
  const error = Result.getOrUndefined(Exit.findError(exit))
  return StoreError.is(error) && error.reason._tag === "Undecodable" && !error.mayHaveTakenEffect ? "fails" : `${exit}`
}

describe.each(Object.entries(kinds))("%s", (_, kind) => {
  const { failsOnlyLocally, failsOnlyRemotely, make, open = Effect.succeed, prepare = () => Effect.void } = kind
  const calls = { ...kind.fails, ...kind.works, ...failsOnlyLocally, ...failsOnlyRemotely }
  const apiOf = (value: Schema.Codec<string>) =>
    Object.fromEntries(Object.keys(calls).map((name) => [name, make(name, value)]))

  it.each([
    ["local", "fails"],
    ["remote", "fails"],
    ["local", "throws"],
    ["remote", "throws"]
  ] as const)("%s handle, with a decoder that %s: each operation succeeds or fails as listed", (side, how) =>
    run(
      Effect.gen(function* () {
        const [older, newer] = [apiOf(releases[how][0]), apiOf(releases[how][1])]
        const { local, serve } = yield* oneStore()
        const on = side === "local" ? local : yield* clientOf(older, yield* serve(newer))
        const handles: Record<string, any> = side === "local" ? older : Collections.remote(older as {})
        const failing = { ...kind.fails, ...(side === "local" ? failsOnlyLocally : failsOnlyRemotely) }
        const outcomes: Record<string, string> = {}
        for (const [name, call] of Object.entries(calls)) {
          const write = local(kind.write(newer[name]))
          yield* Effect.andThen(write, local(prepare(newer[name])))
          const handle = yield* on(open(handles[name]))
          let before = yield* local(cellsOf(name))
          const rewrite = Effect.map(Effect.andThen(write, local(cellsOf(name))), (cells) => (before = cells))
          outcomes[name] = outcomeOf(yield* Effect.exit(on(Effect.scoped(call(handle, rewrite)))))
          if (outcomes[name] === "fails") expect(yield* local(cellsOf(name)), name).toEqual(before)
          // The type of a remote handle makes it list each operation of the local handle.
          const rows = new Set([...Object.keys(calls), ...kind.others.split(" ")])
          if (side === "remote") expect(Object.keys(handle as object).filter((key) => !rows.has(key))).toEqual([])
        }
        const expected = Object.keys(calls).map((name): [string, Outcome] => [
          name,
          name in failing ? "fails" : "works"
        ])
        expect(outcomes).toEqual(Object.fromEntries(expected))
      }) as Effect.Effect<void, unknown, Scope.Scope>
    )
  )
})
