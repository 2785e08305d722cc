/** What `growth.ts` measures: each kind of collection, and the shapes of data in which a call might have to search. */
import { Array, Effect, Latch, Layer, Schedule, Schema, Stream } from "effect"
import { Activity, DurableDeferred, Workflow } from "effect/workflow"
import * as Weft from "@weft/domain"
import * as WeftWorkflow from "@weft/domain/effect/WeftWorkflow"
import { StoreTupleSpace, TupleSpace } from "@weft/tuplespace"
import { type Input, type Row, type Step, type Subject, subject } from "./Subject.ts"

const { Coordination, DBytes, DCounter, DDoc, DJobs, DList, DMap, DPriorityQueue, DQueue, DRef, DSet, DTopic } = Weft

type Numbers = ReadonlyArray<number>

const [key, value] = [Schema.Int, Schema.Int]
const hour = "1 hour"
const each = (all: Numbers, step: (n: number) => Step): Step => Effect.forEach(all, step, { concurrency: 64 })
const inPages = (all: Numbers, step: (page: Numbers) => Step): Step => Effect.forEach(Array.chunksOf(all, 500), step)
const done = () => Effect.void

/** Runs a worker until its handler has been called `count` times. */
const work = (count: number, start: (handler: () => Effect.Effect<void>) => Step): Step =>
  Effect.flatMap(Latch.make(), (isDone) =>
    Effect.raceFirst(
      isDone.await,
      start(() => (--count === 0 ? Effect.asVoid(isDone.open) : Effect.void))
    )
  )
const slots = { concurrency: 16 }

const copies: Record<string, Row<unknown>> = {
  export: [undefined, "export c --output $file"],
  import: [undefined, "import $file --replace"]
}

/** It counts dead work by its errors, so there its cost grows, up to `maxDead`. */
const problems: Record<string, Row<unknown>> = { "weft problems": [undefined, "problems"] }

const User = Schema.Struct({ email: Schema.String, city: Schema.Int, cents: Schema.Int })
const user = (n: number) => ({ email: `user-${n}@example.com`, city: n % 10, cents: n })
const users = { key, value: User }
const email = { key: Schema.String, of: ({ email }: typeof User.Type) => [email] }
const city = { key, of: ({ city }: typeof User.Type) => [city] }

const map = <M extends Weft.DMap.DMap<number, typeof User.Type>>(
  name: string,
  c: M,
  calls: Record<string, Row<{ c: M }>> = {}
) =>
  subject({
    name,
    size: 1_000,
    api: { c },
    // The first read builds the indexes, so that the writes keep them.
    fill: ({ c }, input) =>
      Effect.andThen(
        Effect.forEach(Object.values(calls), ([call]) => call?.(api(c), input) ?? Effect.void),
        inPages(input.all, (page) => c.setMany(page.map((n) => [n, user(n)])))
      ),
    calls: {
      get: [({ c }, { one }) => c.get(one), "get c $one"],
      set: [({ c }, { fresh }) => c.set(fresh, user(fresh))],
      size: [({ c }) => c.size],
      count: [({ c }) => c.count()],
      "first page": [({ c }) => c.page({ limit: 20 }), "range c --limit 20"],
      ...calls,
      remove: [({ c }, { one }) => c.remove(one)]
    },
    jobs: {
      "read all": [({ c }) => Stream.runDrain(c.stream()), "find c user-7@"],
      ...copies,
      clear: [({ c }) => c.clear, "drop c --yes"]
    }
  })
const api = <M>(c: M) => ({ c })

const expiring = DMap.make("c", { ...users, timeToLive: hour })

const maps = [
  map("map", DMap.make("c", users), {
    "weft set": [undefined, `set c $fresh ${JSON.stringify(user(0))}`],
    "weft list": [undefined, "list"],
    "weft status": [undefined, "status $server"],
    "weft problems": [undefined, "problems"]
  }),
  map("map with an index", DMap.indexed("c", { ...users, indexes: { city } }), {
    "page of the index": [({ c }) => c.by.city.page({ limit: 20 })]
  }),
  map("map with a unique index", DMap.indexed("c", { ...users, indexes: { email: { ...email, unique: true } } }), {
    "get by the index": [({ c }, { one }) => c.by.email.get(user(one).email)]
  }),
  map("map with a total", DMap.indexed("c", { ...users, totals: { cents: { ...city, sum: ({ cents }) => cents } } }), {
    total: [({ c }) => c.totals.cents.get(1)]
  }),
  map("map with a time to live", expiring),
  subject({
    name: "map of expired entries",
    size: 1_000,
    api: api(expiring),
    expires: true,
    fill: ({ c }, { all, n }) =>
      Effect.andThen(
        c.set(n, user(n)),
        c.setMany(
          all.map((n) => [n, user(n)]),
          { timeToLive: 1 }
        )
      ),
    jobs: { size: [({ c }) => c.size], "first page": [({ c }) => c.page({ limit: 20 }), "range c --limit 20"] }
  })
]

const bytes = new Uint8Array(1_024).fill(7)
const leaves = (all: Numbers) => Object.fromEntries(all.map((n) => [n, n]))

const others = [
  subject({
    name: "set",
    size: 1_000,
    api: api(DSet.make("c", { value })),
    fill: ({ c }, { all }) => inPages(all, c.addMany),
    calls: {
      has: [({ c }, { one }) => c.has(one), "get c $one"],
      add: [({ c }, { fresh }) => c.add(fresh)],
      size: [({ c }) => c.size],
      "first page": [({ c }) => c.values({ limit: 20 }), "range c --limit 20"],
      takeFirst: [({ c }) => c.takeFirst()]
    },
    jobs: { "read all": [({ c }) => c.values()], ...copies, clear: [({ c }) => c.clear, "drop c --yes"] }
  }),
  subject({
    name: "list",
    size: 1_000,
    api: api(DList.make("c", { value })),
    fill: ({ c }, { all }) => inPages(all, c.appendAll),
    calls: {
      get: [({ c }, { one }) => c.get(one), "get c $one"],
      append: [({ c }) => c.append(7)],
      size: [({ c }) => c.size],
      "first page": [({ c }) => c.values({ until: 20 }), "range c --limit 20"],
      removeFirst: [({ c }) => c.removeFirst]
    },
    jobs: {
      "read all": [({ c }) => c.values()],
      "insert in the middle": [({ c }, { n }) => c.insert(Math.min(n / 2, 10_000), 7)],
      ...copies,
      clear: [({ c }) => c.clear, "drop c --yes"]
    }
  }),
  subject({
    name: "counters",
    size: 500,
    api: api(DCounter.byKey("c", { key })),
    fill: ({ c }, { all }) => each(all, (n) => c.add(n, 1)),
    calls: {
      get: [({ c }, { one }) => c.get(one), "get c $one"],
      add: [({ c }, { one }) => c.add(one, 1)],
      "first page": [({ c }) => c.entries({ limit: 20 }), "range c --limit 20"]
    },
    jobs: { "read all": [({ c }) => c.entries()], ...copies, clear: [({ c }) => c.clear, "drop c --yes"] }
  }),
  subject({
    name: "ref and counter, by their writes",
    size: 200,
    api: { c: DRef.make("c", { value, initial: 0 }), counter: DCounter.make("counter") },
    fill: ({ c, counter }, { all }) => each(all, (n) => Effect.andThen(c.set(n), counter.increment)),
    calls: {
      get: [({ c, counter }) => Effect.andThen(c.get, counter.get), "get c"],
      update: [
        ({ c, counter }) =>
          Effect.andThen(
            c.update((n) => n + 1),
            counter.addAndGet(1)
          )
      ]
    }
  }),
  subject({
    name: "doc",
    size: 500,
    api: api(DDoc.make("c", { value: Schema.Record(Schema.String, value), initial: {} })),
    fill: ({ c }, { all }) => c.set(leaves(all)),
    calls: {
      "get of a leaf": [({ c }, { one }) => c.at(`${one}`).get],
      "set of a leaf": [({ c }, { one }) => c.at(`${one}`).set(7)]
    },
    jobs: {
      "read all": [({ c }) => c.get, "get c"],
      update: [({ c }) => c.update((old) => ({ ...old, 0: -1 }))],
      ...copies
    }
  }),
  subject({
    name: "bytes, in KiB",
    size: 500,
    api: api(DBytes.make("c")),
    fill: ({ c }, { all }) => inPages(all, (page) => c.append(new Uint8Array(page.length * bytes.length).fill(7))),
    calls: {
      "read of a part": [({ c }, { one }) => c.read({ from: one * bytes.length, until: one * bytes.length + 9 })],
      append: [({ c }) => c.append(bytes)],
      size: [({ c }) => c.size]
    },
    jobs: { "read all": [({ c }) => c.read(), "get c"], ...copies, clear: [({ c }) => c.resize(0), "drop c --yes"] }
  })
]

type Queue = { readonly c: Weft.DQueue.DQueue<number> }

/** The calls take from the items that `offer` has added, which are behind whatever `fill` has left. */
const queue = <Q extends Queue>(
  name: string,
  api: Q,
  fill: Subject<Q>["fill"],
  more: Pick<Subject<Q>, "calls" | "jobs">
) =>
  subject({
    name,
    size: 300,
    api,
    fill,
    calls: {
      offer: [({ c }) => c.offerAll([1, 2]), "queue offer c 1"],
      size: [({ c }) => c.size],
      "first page": [({ c }) => c.values({ limit: 5 }), "queue list c --limit 5"],
      take: [({ c }) => c.take, "queue take c"],
      process: [({ c }) => c.process(done)],
      ...more.calls
    },
    jobs: more.jobs ?? {}
  })

const offerAll = ({ c }: Queue, { all }: Input) => inPages(all, c.offerAll)
const drain: Row<Queue> = [({ c }, { n }) => work(n, (handler) => c.worker(handler, slots))]
const plainQueue = api(DQueue.make("c", { value }))
const priorityQueue = api(DPriorityQueue.make("c", { value }))
const failAll = (queue: Queue, input: Input) =>
  Effect.andThen(
    offerAll(queue, input),
    work(input.n, (handler) => queue.c.worker(() => Effect.andThen(handler(), Effect.fail("no")), slots))
  )

const queues = [
  queue("queue", plainQueue, offerAll, { jobs: { ...copies, drain } }),
  queue("bounded queue", api(DQueue.make("c", { value, capacity: 1e6 })), offerAll, { jobs: { drain } }),
  queue("priority queue", priorityQueue, ({ c }, { all }) => each(all, (n) => c.offer(n, { priority: n % 97 })), {
    jobs: { ...copies, drain }
  }),
  queue("priority queue of due items", priorityQueue, ({ c }, { all }) => c.offerAll(all, { delay: 1 }), {
    jobs: { drain }
  }),
  queue("queue of delayed items", plainQueue, ({ c }, { all }) => c.offerAll(all, { delay: hour }), {
    calls: { delayed: [({ c }) => c.delayed({ limit: 20 }), "queue list c --delayed --limit 20"] },
    jobs: { clear: [({ c }) => c.clear, "drop c --yes"] }
  }),
  queue(
    "queue of leased items",
    plainQueue,
    (queue, input) =>
      Effect.andThen(
        offerAll(queue, input),
        each(input.all, () => queue.c.takeLeased)
      ),
    { calls: { leased: [undefined, "queue list c --leased --limit 20"], "weft problems": [undefined, "problems"] } }
  ),
  queue("queue of items that back off", api(DQueue.make("c", { value, redeliverAfter: hour })), failAll, {
    jobs: { retryDelayed: [({ c }) => c.retryDelayed(), "queue retry-delayed c"] }
  }),
  queue("queue of dead letters", api(DQueue.make("c", { value, maxDeliveries: 1 })), failAll, {
    calls: {
      deadLetters: [({ c }) => c.deadLetters({ limit: 20 }), "queue list c --dead --limit 20"]
    },
    jobs: { ...problems, "retry all": [({ c }, { n }) => c.retryDeadLetters(n), "queue retry c --limit $n"] }
  }),
  subject({
    name: "queue of expired items",
    size: 1_000,
    api: plainQueue,
    expires: true,
    fill: ({ c }, { all }) => Effect.andThen(c.offerAll(all, { timeToLive: 1 }), c.offer(7)),
    jobs: { take: [({ c }) => c.take, "queue take c"] }
  })
]

const topic = api(DTopic.make("c", { value }))
const reader = ({ c }: typeof topic, name = "reader") => c.subscribe(name, { from: "start" })
const topicCalls: Record<string, Row<typeof topic>> = {
  publish: [({ c }) => c.publish(7), "topic publish c 7"],
  "first page": [({ c }) => c.values({ limit: 5 })],
  process: [(topic) => Effect.flatMap(reader(topic), ({ process }) => process(done))]
}

const topics = [
  subject({
    name: "topic",
    size: 100,
    api: topic,
    fill: (topic, { all }) => Effect.andThen(reader(topic), inPages(all, topic.c.publishAll)),
    calls: { ...topicCalls, lag: [({ c }) => c.subscriptions, "topic lag c"] },
    jobs: {
      "read all": [({ c }, { n }) => Stream.runDrain(Stream.take(c.messages({ from: "start" }), n))],
      ...copies,
      drain: [(topic, { n }) => Effect.flatMap(reader(topic), ({ worker }) => work(n, worker))],
      trim: [({ c }) => c.trim({ last: 1 })]
    }
  }),
  subject({
    name: "subscriptions of a topic",
    size: 100,
    api: topic,
    fill: (topic, { all }) => each(all, (n) => reader(topic, `${n}`)),
    calls: topicCalls,
    jobs: { lag: [({ c }) => c.subscriptions, "topic lag c"], "weft problems": [undefined, "problems"] }
  })
]

const jobQueue = api(DJobs.make("c", { value, retry: Schedule.recurs(0), keepCompleted: hour }))
type Jobs = typeof jobQueue
const addJobs =
  (optionsOf: (n: number) => Weft.DJobs.AddOptions = () => ({})) =>
  ({ c }: Jobs, { all }: Input) =>
    inPages(all, (page) => c.addMany(page.map((n) => ({ value: n, id: `job-${n}`, ...optionsOf(n) }))))
const runJobs =
  (end: Effect.Effect<void, string>) =>
  ({ c }: Jobs, { n }: Input) =>
    work(n, (handler) => c.worker(() => Effect.andThen(handler(), end), slots))
const thenRun = (end: Effect.Effect<void, string>) => (jobs: Jobs, input: Input) =>
  Effect.andThen(addJobs()(jobs, input), runJobs(end)(jobs, input))

const jobs = (name: string, state: Weft.DJobs.State, fill: Subject<Jobs>["fill"], more: Partial<Subject<Jobs>>) =>
  subject({
    name,
    size: more.size ?? 300,
    api: jobQueue,
    fill,
    calls: {
      get: [({ c }, { one }) => c.get(`job-${one}`), "job show c job-$one"],
      counts: [({ c }) => c.counts, "job queues"],
      "first page": [({ c }) => c.list(state, { limit: 20 }), `job list c --state ${state} --limit 20`],
      add: [({ c }) => c.add(7), "job add c 7"],
      process: [({ c }) => c.process(done)],
      ...(state !== "dead" && problems),
      ...more.calls
    },
    jobs: more.jobs ?? {}
  })

const drainJobs: Row<Jobs> = [runJobs(Effect.void)]
const bulk = (verb: "retry" | "cancel" | "remove", state: Weft.DJobs.State): Record<string, Row<Jobs>> => ({
  [`${verb}All`]: [({ c }) => c[`${verb}All`](state), `job ${verb}-all c --state ${state}`]
})
const groupCalls: Record<string, Row<Jobs>> = {
  "add to a group": [({ c }) => c.add(7, { group: "0" }), "job add c 7 --group 0"],
  "counts of a group": [({ c }) => c.group("0").counts, "job groups c 0"],
  "first page of a group": [({ c }) => c.list({ group: "0" }, { limit: 20 }), "job list c --group 0 --limit 20"]
}

/** A group in which all jobs may run at once. */
const wide = ({ n }: Input) => ({ group: { key: "0", concurrency: Math.min(n, 1_000) } })

const jobQueues = [
  jobs("waiting jobs", "waiting", addJobs(), { jobs: { ...copies, drain: drainJobs } }),
  jobs(
    "jobs with many priorities",
    "waiting",
    addJobs((priority) => ({ priority })),
    { jobs: { drain: drainJobs } }
  ),
  jobs(
    "delayed jobs",
    "delayed",
    addJobs(() => ({ delay: hour })),
    { jobs: { ...bulk("cancel", "delayed"), ...bulk("remove", "cancelled") } }
  ),
  jobs(
    "due jobs",
    "waiting",
    addJobs(() => ({ delay: 1 })),
    { jobs: { drain: drainJobs } }
  ),
  jobs(
    "jobs of one group",
    "waiting",
    addJobs(() => ({ group: "0" })),
    { calls: groupCalls, jobs: bulk("cancel", "blocked") }
  ),
  jobs(
    "jobs of many groups",
    "waiting",
    addJobs((n) => ({ group: `${n}` })),
    {
      calls: {
        ...groupCalls,
        "cancel a group": [({ c }, { one }) => c.cancelAll({ group: `${one}` }), "job cancel-all c --group $one"]
      },
      jobs: bulk("cancel", "waiting")
    }
  ),
  jobs(
    "delayed jobs of one group",
    "delayed",
    addJobs(() => ({ group: "0", delay: hour })),
    { calls: groupCalls }
  ),
  jobs("jobs of a wide group", "waiting", (jobs, input) => addJobs(() => wide(input))(jobs, input), {
    size: 100,
    calls: {
      "counts of a group": groupCalls["counts of a group"]!,
      "add to a group": [({ c }, input) => c.add(7, wide(input))]
    },
    jobs: { drain: drainJobs }
  }),
  jobs(
    "children of a job",
    "waiting",
    (jobs, input) =>
      Effect.andThen(
        addJobs()(jobs, input),
        jobs.c.add(7, { id: "parent", children: input.all.map((n) => jobs.c.ref(`job-${n}`)) })
      ),
    {
      calls: { "get of the parent": [({ c }) => c.get("parent"), "job show c parent"] },
      jobs: { drain: drainJobs }
    }
  ),
  jobs(
    "jobs of paused groups",
    "waiting",
    (jobs, input) =>
      Effect.andThen(
        each(input.all, (n) => jobs.c.group(`${n}`).pause),
        addJobs((n) => ({ group: `${n}` }))(jobs, input)
      ),
    { calls: { "weft job groups": [undefined, "job groups c --limit 20"] } }
  ),
  jobs("completed jobs", "completed", thenRun(Effect.void), { jobs: bulk("remove", "completed") }),
  jobs("dead jobs", "dead", thenRun(Effect.fail("no")), { jobs: { ...problems, ...bulk("retry", "dead") } }),
  jobs(
    "schedules",
    "delayed",
    ({ c }, { all }) => each(all, (n) => c.repeat(`job-${n}`, hour, n, { start: Date.now() + 1e7 })),
    {
      calls: {
        repeat: [({ c }, { fresh }) => c.repeat(`job-${fresh}`, hour, 7)],
        schedules: [({ c }) => c.schedules({ limit: 20 }), "job schedules c --limit 20"]
      }
    }
  )
]

const Approved = DurableDeferred.make("approved")
const Order = Workflow.make("Order", { payload: { id: key }, idempotencyKey: ({ id }) => `${id}` })
const orders = Order.toLayer(
  Effect.fnUntraced(function* ({ id }) {
    yield* Activity.make({ name: "step", execute: Effect.void })
    if (id >= 0) yield* DurableDeferred.await(Approved)
  })
)
const engine = Layer.provideMerge(orders, WeftWorkflow.layer(slots))
const approve = (id: number) =>
  Effect.flatMap(DurableDeferred.tokenFromPayload(Approved, { workflow: Order, payload: { id } }), (token) =>
    Effect.andThen(DurableDeferred.succeed(Approved, { token, value: undefined }), Order.execute({ id }))
  )

const workflows = subject({
  name: "workflows",
  size: 100,
  layer: engine,
  // The last execution ends after the others have started.
  fill: (_, { all }) =>
    Effect.andThen(
      each(all, (id) => Order.execute({ id }, { discard: true })),
      Order.execute({ id: -1 })
    ),
  calls: {
    execute: [(_, { fresh }) => Order.execute({ id: -fresh })],
    "first page": [
      () => Stream.runHead(WeftWorkflow.list(Order, { state: "suspended" })),
      "workflow list Order --state suspended --limit 20"
    ],
    "weft problems": [undefined, "problems"]
  },
  jobs: { "signal all": [(_, { all }) => each(all, approve)] }
})

const numbers = DMap.make("c", { key, value })
const anyNumber = ["n", TupleSpace.any] as const

const shared = [
  subject({
    name: "tuple space",
    size: 300,
    api: api(StoreTupleSpace.make("c", { tuple: Schema.Tuple([Schema.String, value]) })),
    fill: ({ c }, { all }) => each(all, (n) => c.out(["n", n])),
    calls: {
      out: [({ c }, { fresh }) => c.out(["n", fresh]), "tuple out c n $fresh"],
      "read by a value": [({ c }, { one }) => c.read(["n", one]), "tuple read c n $one --limit 1"],
      take: [({ c }) => c.take(anyNumber), "tuple take c n _"]
    },
    jobs: {
      count: [({ c }) => c.count(anyNumber)],
      "read all": [({ c }) => c.readAll(anyNumber), "tuple read c n _"],
      drain: [({ c }, { n }) => work(n, (handler) => c.worker(anyNumber, handler, slots))]
    }
  }),
  subject({
    name: "held locks",
    size: 100,
    api: api(Weft.Lock.make("c")),
    fill: ({ c }, { all }) => each(all, (n) => c.write(`/held/${n}`).scoped),
    calls: { "lock and unlock": [({ c }) => c.write("/free").withLock(Effect.void)] },
    jobs: { "list all": [undefined, "lock list"] }
  }),
  subject({
    name: "holders of a semaphore",
    size: 100,
    api: api(Coordination.semaphore("c", { permits: 1e6 })),
    fill: ({ c }, { all }) => each(all, () => c.take().scoped),
    calls: { "take and release": [({ c }) => c.take().withLock(Effect.void)], available: [({ c }) => c.available] }
  }),
  subject({
    name: "collections of a store",
    size: 30,
    fill: (_, { all }) =>
      Effect.andThen(
        numbers.set(0, 0),
        each(all, (n) =>
          n % 2 === 0 ? DMap.make(`c${n}`, { key, value }).set(0, 0) : DJobs.make(`c${n}`, { value }).add(0)
        )
      ),
    calls: {
      get: [() => numbers.get(0), "get c 0"],
      set: [() => numbers.set(0, 1), "set c 0 1"],
      "weft job list": [undefined, "job list c1"],
      "weft status": [undefined, "status $server"]
    },
    jobs: {
      "weft list": [undefined, "list"],
      "weft job queues": [undefined, "job queues"],
      "weft problems": [undefined, "problems"],
      export: [undefined, "export --output $file"],
      import: [undefined, "import $file --replace"]
    }
  })
]

export const table: ReadonlyArray<Subject> = [
  ...maps,
  ...others,
  ...queues,
  ...topics,
  ...jobQueues,
  workflows,
  ...shared
]
