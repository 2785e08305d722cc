/**
 * The swarm's model (see `Kind.ts`) of all sorts of locks, a latch and a barrier. Only the latch has data, so a shared
 * observer (`Witness.ts`) checks the others.
 */
import { Effect, Equal, Option, Record } from "effect"
import { Coordination, LocalLock, Lock, Tx } from "@weft/domain"
import { between, oneOf, plain, several } from "./arguments.ts"
import { type Claims, permits, type Request, withRequest } from "./Holders.ts"
import { kind, rowsFor, type Traits, waits, type Work } from "./Kind.ts"
import { recoveryMillis, waitsIfUnfinished, Witness, witnessed } from "./Witness.ts"

const alone: Traits = { runsOnly: "alone", needsLock: true }
const inAudit: Traits = { runsOnly: "inAudit" }
const nothing = () => undefined

const holdMillis = oneOf(0, 2, 15)
const way = oneOf("withLock", "withLock", "scoped", "scoped", "withLockIfFree", "timeout")

type Way = ReturnType<typeof way.draw>

const unless = (work: Work, reason: "Deadlock" | "LockTimeout") =>
  Effect.catchIf(
    work,
    (error) => Lock.LockError.is(error) && error.reason._tag === reason,
    () => Effect.void
  )

const acquire = (
  claims: Claims,
  way: Way,
  lockOf: (options: Lock.RequestOptions) => Lock.AnyLock<any>,
  work: (request: Request) => Work
) =>
  withRequest(claims, (request) => {
    const lock = lockOf({ owner: request.owner, ...(way === "timeout" && { timeout: 8 }) })
    if (way === "timeout") return unless(lock.withLock(request.hold(work(request))), "LockTimeout")
    if (way !== "scoped") return lock[way](request.hold(work(request)))
    return Effect.scoped(Effect.flatMap(lock.scoped, ({ guard, token }) => guard(request.hold(work(request), token))))
  })

/**
 * Reads who holds a lock. No process can tell a dead holder from a slow one before it has watched it for a lease. The
 * first read starts that watch, so after an outage it may find a holder, but a later one must not.
 */
const afterRecovery = <A>(read: Work<A>, isFree: (found: A) => boolean): Work<A> =>
  witnessed(({ mayLoseSessions }) =>
    Tx.outside(
      Effect.flatMap(read, (found) =>
        isFree(found) || !mayLoseSessions ? Effect.succeed(found) : Effect.delay(read, recoveryMillis)
      )
    )
  )

type Tree = Lock.Tree<string, any>

/** In `Holders.ts`, the root is the empty path. */
const path = oneOf("", "/a", "/a", "/a/x", "/a/y", "/ab", "/b")

const claims = plain((dice): Claims => {
  const paths = dice.times(1, 2, () => path.draw(dice))
  const writes = dice.below(paths.length + 1)
  return { write: paths.slice(0, writes), read: paths.slice(writes) }
})

const ofTree = rowsFor<Tree, null>()

const inspecting = (tree: Tree, millis: number) => (request: Request) =>
  millis === 0
    ? Effect.void
    : Effect.delay(
        Effect.map(tree.status, (status) => request.inspect(status)),
        millis
      )

/** Holds a lock, and changes its mode meanwhile. A request that waits while it holds a lock may close a cycle. */
const changing = (
  tree: Tree,
  first: Claims,
  millis: number,
  change: (held: Lock.Held<string, any>, request: Request) => Work
) =>
  withRequest(first, (request) =>
    Effect.scoped(
      Effect.flatMap(tree.request(first, { owner: request.owner }).scoped, (held) =>
        held.guard(request.hold(Effect.andThen(Effect.delay(change(held, request), millis), Effect.sleep(millis))))
      )
    )
  )

const treeRows = {
  contents: ofTree.read(
    [],
    (tree) => afterRecovery(tree.status, ({ length }) => length === 0),
    () => [],
    inAudit
  ),
  lock: ofTree.read(
    [claims, way, holdMillis],
    (tree, claims, way, millis) =>
      acquire(claims, way, (options) => tree.request(claims, options), inspecting(tree, millis)),
    nothing,
    alone
  ),
  upgrade: ofTree.read(
    [path, path, holdMillis],
    (tree, read, write, millis) =>
      changing(tree, { read: [read] }, millis, (held, request) =>
        unless(
          Effect.map(held.upgrade({ write: [write] }), () => request.change({ read: [read], write: [write] })),
          "Deadlock"
        )
      ),
    nothing,
    alone
  ),
  downgrade: ofTree.read(
    [oneOf<Claims>({ read: ["/a"] }, { write: ["/a/x"] }, { read: ["/a/x"], write: ["/a/y"] }), holdMillis],
    (tree, rest, millis) =>
      changing(tree, { write: ["/a"] }, millis, (held, request) =>
        Effect.andThen(
          Effect.sync(() => request.change(rest)),
          held.downgrade(rest)
        )
      ),
    nothing,
    alone
  ),
  lockAgain: ofTree.read(
    [path],
    (tree, path) => {
      const again = Effect.catchReason(tree.read(`${path}/x`).withLock(Effect.void), "LockError", "AlreadyHeld", () =>
        Effect.succeed("refused")
      )
      return tree.write(path).withLock(again)
    },
    () => "refused",
    alone
  )
}

const anyTree = { empty: null, staples: ["lock"], isPermanent: true, rows: treeRows }

export const locks = kind<Tree, null>({ ...anyTree, declare: ({ name, use }) => use(Lock.make(`${name}Tree`)) })

/** Each process has its own tree, so its holders have their own witness. No outage can take such a lock away. */
export const localLocks = kind<{ readonly tree: Tree; holders?: any }, null>({
  ...anyTree,
  declare: ({ name }) => ({ tree: LocalLock.make(name) }),
  rows: Record.map(treeRows, (row) => ({
    ...row,
    call: (h, ...args) =>
      witnessed((witness) =>
        Effect.provideService(row.call(h.tree, ...args), Witness, {
          ...witness,
          mayLoseSessions: false,
          shared: (make) => (h.holders ??= make())
        })
      )
  }))
})

const ofTools = rowsFor<Tools, null>()

interface Tools {
  readonly semaphore: Coordination.Semaphore<any>
  readonly readWrite: Coordination.ReadWriteLock<any>
  readonly modes: Coordination.ModeLock<"read" | "write", any>
  readonly election: Coordination.Election<any>
}

const mode = oneOf("read", "write")

const lockInMode = ({ modes }: Tools, mode: "read" | "write", way: Way, millis: number) =>
  acquire(
    { [mode]: ["modes"] },
    way,
    (options) => modes.lock(mode, options),
    (request) =>
      Effect.delay(
        Effect.map(modes.status, (status) => request.inspect(status)),
        millis
      )
  )

const lead = ({ election }: Tools, millis: number) =>
  withRequest({ write: ["election"] }, (request) =>
    election.lead(
      Effect.fnUntraced(function* (term) {
        const { fail, mayLoseSessions } = yield* Witness
        const seen = yield* request.hold(Effect.delay(election.leader, millis), term.token)
        if (!mayLoseSessions && !Equal.equals(seen, Option.some(term)))
          fail(`The term is ${JSON.stringify([term, seen])}`)
      }),
      { owner: request.owner }
    )
  )

export const coordination = kind<Tools, null>({
  declare: ({ use }) => ({
    semaphore: use(Coordination.semaphore("semaphore", { permits })),
    readWrite: use(Coordination.readWriteLock("readWrite")),
    modes: use(
      Coordination.modes("modes", {
        read: (holds) => holds.count("write") === 0,
        write: (holds) => holds.count("write") + holds.count("read") === 0
      })
    ),
    election: use(Coordination.election("election"))
  }),
  empty: null,
  staples: ["semaphore", "modes", "modes concurrently"],
  isPermanent: true,
  rows: {
    contents: ofTools.read(
      [],
      (h) =>
        Effect.all([
          afterRecovery(h.semaphore.available, (available) => available === permits),
          afterRecovery(h.modes.status, ({ length }) => length === 0),
          afterRecovery(h.election.leader, Option.isNone)
        ]),
      () => [permits, [], undefined],
      inAudit
    ),
    semaphore: ofTools.read(
      [between(1, permits), way, holdMillis],
      ({ semaphore }, weight, way, millis) =>
        acquire(
          { permits: weight },
          way,
          (options) => semaphore.take(weight, options),
          Effect.fnUntraced(function* () {
            const { fail, mayLoseSessions } = yield* Witness
            const available = yield* Effect.delay(semaphore.available, millis)
            if (!mayLoseSessions && available > permits - weight) fail(`${available} permits are available`)
          })
        ),
      nothing,
      alone
    ),
    modes: ofTools.read([mode, way, holdMillis], lockInMode, nothing, alone),
    "modes concurrently": ofTools.read(
      [several(mode, 4), holdMillis],
      (h, modes, millis) =>
        Effect.forEach(modes, (mode) => lockInMode(h, mode, "withLock", millis), {
          concurrency: "unbounded",
          discard: true
        }),
      nothing,
      alone
    ),
    readWrite: ofTools.read(
      [mode, way, holdMillis],
      ({ readWrite }, mode, way, millis) =>
        acquire(
          { [mode]: ["readWrite"] },
          way,
          () => readWrite[mode],
          () => Effect.sleep(millis)
        ),
      nothing,
      alone
    ),
    lead: ofTools.read([holdMillis], lead, nothing, alone)
  }
})

const latchCount = 4
const ofLatch = rowsFor<Coordination.Latch<any>, number>()

export const latch = kind<Coordination.Latch<any>, number>({
  declare: ({ use }) => use(Coordination.latch("countdown", { count: latchCount })),
  empty: latchCount,
  staples: ["countDown", "reset"],
  isPermanent: true,
  rows: {
    contents: ofLatch.read(
      [],
      (h) => h.count,
      ({ data }) => data
    ),
    await: ofLatch.read(
      [],
      (h) => h.await,
      ({ data }) => (data > 0 ? waits : undefined),
      { runsOnly: "alone", mayWait: true }
    ),
    countDown: ofLatch.write(
      [between(1, 3)],
      (h, by) => h.countDown(by),
      (m, by) => void (m.data = Math.max(0, m.data - by))
    ),
    reset: ofLatch.write(
      [],
      (h) => h.reset,
      (m) => void (m.data = latchCount)
    )
  }
})

const parties = 3
const ofBarrier = rowsFor<Coordination.Barrier<any>, null>()
const makeArrivals = () => ({ arrived: 0, waiting: 0, passages: new Set<string>() })

const arrive = Effect.fnUntraced(function* (h: Coordination.Barrier<any>) {
  const { fail, shared } = yield* Witness
  const all = shared(makeArrivals)
  all.arrived++
  all.waiting++
  const { generation, index } = yield* Effect.ensuring(
    h.await,
    Effect.sync(() => all.waiting--)
  )
  const passage = `generation ${generation}, index ${index}`
  if (all.passages.has(passage) || index >= parties || all.arrived < (generation + 1) * parties)
    fail(`A party passes with ${passage}, after ${all.arrived} arrivals`)
  all.passages.add(passage)
})

const isRightToWait = Effect.fnUntraced(function* (h: Coordination.Barrier<any>) {
  const { mayLoseSessions, shared } = yield* Witness
  const waiting = yield* h.waiting
  return waiting < parties && (mayLoseSessions || waiting === shared(makeArrivals).waiting)
})

export const barrier = kind<Coordination.Barrier<any>, null>({
  declare: ({ use }) => use(Coordination.barrier("meeting", { parties })),
  empty: null,
  staples: ["arrive"],
  isPermanent: true,
  rows: {
    contents: ofBarrier.read([], isRightToWait, () => true, inAudit),
    arrive: ofBarrier.read([], arrive, waitsIfUnfinished, { runsOnly: "alone", mayWait: true })
  }
})
