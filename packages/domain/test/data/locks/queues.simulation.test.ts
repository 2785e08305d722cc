/**
 * Requests of several processes queue for a tree lock or a semaphore, and leave in random order. After each step, the
 * holders must equal those in a simple model of the queue. A waiter first reads only the `firstLimit` tickets right
 * ahead of it, and many queues here are longer than that.
 */
import { Effect, Fiber } from "effect"
import { deepStrictEqual } from "node:assert"
import { it } from "vitest"
import { exclusive, firstLimit } from "../../../src/core/locks/TicketsAhead.ts"
import { Coordination, Lock, type Store } from "../../../src/index.ts"
import { chooseSeed, Prng } from "../../../testing/Prng.ts"
import { Sim } from "../../../testing/Sim.ts"
import { Situations } from "../../support/Situations.ts"
import { farStore } from "../../stm/verify/support/farStore.ts"
import { scale } from "../../stm/verify/support/scale.ts"

const situations = new Situations([
  "all the tickets that a writer has first read are gone, and an earlier reader still holds",
  "all the tickets that a request for permits has first read are gone, and it must still wait",
  "the tickets that a request for permits first reads are too light to show that it must wait",
  "a request fits beside more tickets than it first reads",
  "a request fits, but one before it does not",
  "a waiter leaves",
  "several requests leave at once",
  "a holder changes its mode ahead of a waiter"
])

type Step<A = unknown> = Effect.Effect<A, unknown, Store>

interface Request<Claim> {
  claim: Claim
  /** The requests that were in the queue when this one came. */
  readonly cameAfter: ReadonlyArray<Request<Claim>>
  /** Upgrades or downgrades the lock. Defined only once the request is granted. */
  change?: (claim: Claim) => Step
}

/** A kind of lock, with its model. */
interface Kind<Claim> {
  /** Generates a claim. A large claim is a write lock, or a request for many permits. */
  readonly draw: (isLarge: boolean) => Claim
  /** Calls `onGrant`, and holds the lock until it is interrupted. */
  readonly hold: (claim: Claim, onGrant: (change: (claim: Claim) => Step) => void) => Step
  readonly isGranted: (claim: Claim, ahead: ReadonlyArray<Claim>) => boolean
  /** The claim to which a holder may change without waiting. */
  readonly changed: (claim: Claim, others: ReadonlyArray<Claim>) => Claim | undefined
  /** Records which `situations` a waiter has reached, given the requests that are still ahead of it. */
  readonly noteWaiter: (waiter: Request<Claim>, ahead: ReadonlyArray<Request<Claim>>) => void
}

interface PathClaim {
  readonly mode: "read" | "write"
  readonly path: string
}

const conflict = (a: PathClaim, b: PathClaim) =>
  (a.mode === "write" || b.mode === "write") && (a.path.startsWith(b.path) || b.path.startsWith(a.path))

const treeLock = (prng: Prng): Kind<PathClaim> => {
  const tree = Lock.make("tree")
  const paths = prng.pick([["/a"], ["/a"], ["/a", "/a", "/a", "/a/x"], ["/", "/a", "/a/x", "/a/y", "/b"]])
  return {
    draw: (isLarge) => ({ mode: isLarge ? "write" : "read", path: prng.pick(paths) }),
    hold: ({ mode, path }, onGrant) =>
      Effect.scoped(
        Effect.flatMap(tree[mode](path).scoped, (held) => {
          onGrant((to) => (to.mode === "write" ? held.upgrade({ write: [path] }) : held.downgrade({ read: [path] })))
          return Effect.never
        })
      ),
    isGranted: (claim, ahead) => !ahead.some((other) => conflict(claim, other)),
    changed: ({ mode, path }, others) => {
      const changed = { mode: mode === "read" ? "write" : "read", path } as const
      return others.some((other) => conflict(changed, other)) ? undefined : changed
    },
    noteWaiter: ({ cameAfter, claim }, ahead) => {
      const readers = cameAfter.filter((other) => other.claim.mode === "read" && other.claim.path === claim.path)
      const firstRead = readers.slice(-firstLimit(exclusive))
      const obstacles = ahead.filter((other) => conflict(claim, other.claim))
      situations.note(
        "all the tickets that a writer has first read are gone, and an earlier reader still holds",
        obstacles.every((other) => readers.includes(other) && !firstRead.includes(other))
      )
    }
  }
}

interface Demand {
  readonly weight: number
  readonly permits: number
}

const weightOf = (demands: ReadonlyArray<Demand>) => demands.reduce((sum, { weight }) => sum + weight, 0)

/** Two releases of an application may disagree about the permits, so each request draws from `allPermits`. */
const semaphore = (prng: Prng, allPermits: ReadonlyArray<number>, large: number): Kind<Demand> => {
  const fits = (claim: Demand, ahead: ReadonlyArray<Demand>) => weightOf([...ahead, claim]) <= claim.permits
  return {
    draw: (isLarge) => ({ weight: isLarge ? prng.pick([large, large, large - 1]) : 1, permits: prng.pick(allPermits) }),
    hold: ({ permits, weight }, onGrant) => {
      const granted = Effect.sync(() => onGrant(() => Effect.void))
      return Coordination.semaphore("a", { permits }).take(weight).withLock(Effect.andThen(granted, Effect.never))
    },
    isGranted: (claim, ahead) => {
      const isGranted = [...ahead, claim].every((each, i) => fits(each, ahead.slice(0, i)))
      situations.note(
        "a request fits beside more tickets than it first reads",
        isGranted && ahead.length > firstLimit(claim)
      )
      return isGranted
    },
    changed: () => undefined,
    noteWaiter: ({ cameAfter, claim }, ahead) => {
      const firstRead = cameAfter.slice(-firstLimit(claim))
      const claimsOf = (requests: typeof ahead) => requests.map((each) => each.claim)
      situations.note(
        "all the tickets that a request for permits has first read are gone, and it must still wait",
        !firstRead.some((other) => ahead.includes(other))
      )
      situations.note(
        "the tickets that a request for permits first reads are too light to show that it must wait",
        firstRead.length < cameAfter.length && weightOf(claimsOf(firstRead)) < claim.permits
      )
      situations.note("a request fits, but one before it does not", fits(claim, claimsOf(ahead)))
    }
  }
}

/** `crowd` small requests come first, then a large one, and then some of both sizes. */
const play = Effect.fnUntraced(function* <Claim>(prng: Prng, kind: Kind<Claim>, crowd: number) {
  const open = farStore()
  const processes = yield* Effect.forEach([false, true, true], (hasCache) => open({ hasCache }))
  const queue: Array<Request<Claim>> = []
  const callers = new Map<Request<Claim>, { fiber: Fiber.Fiber<unknown, unknown>; process: number }>()
  const claimsOf = (requests: typeof queue) => requests.map(({ claim }) => claim)

  const compareWithModel = Effect.gen(function* () {
    yield* Effect.sleep(40)
    const granted = queue.map(({ claim }, i) => kind.isGranted(claim, claimsOf(queue.slice(0, i))))
    deepStrictEqual(
      queue.map(({ change, claim }) => ({ ...claim, holds: change !== undefined })),
      queue.map(({ claim }, i) => ({ ...claim, holds: granted[i] }))
    )
    for (const [i, request] of queue.entries()) if (!granted[i]) kind.noteWaiter(request, queue.slice(0, i))
  })
  const arrive = Effect.fnUntraced(function* (largeRate: number) {
    const request: Request<Claim> = { claim: kind.draw(prng.chance(largeRate)), cameAfter: [...queue] }
    const process = prng.below(processes.length)
    const holding = kind.hold(request.claim, (change) => (request.change = change))
    callers.set(request, { process, fiber: yield* Effect.forkScoped(processes[process]!.run(holding)) })
    queue.push(request)
    yield* compareWithModel
  })
  const changeMode = Effect.gen(function* () {
    const changes = queue.flatMap((holder, at) => {
      // A later request that waits is no obstacle to an upgrade.
      const others = queue.filter((each, i) => i < at || (i > at && each.change !== undefined))
      const claim = holder.change && kind.changed(holder.claim, claimsOf(others))
      return claim === undefined ? [] : [{ claim, holder, others }]
    })
    if (changes.length === 0) return
    const { claim, holder, others } = prng.pick(changes)
    situations.note("a holder changes its mode ahead of a waiter", others.length < queue.length - 1)
    yield* processes[callers.get(holder)!.process]!.run(holder.change!(claim))
    holder.claim = claim
    yield* compareWithModel
  })
  // If the first request and a late waiter stay longest, that waiter outlasts all the tickets that it has read.
  const keepsEnds = prng.chance(0.8)
  const leave = Effect.gen(function* () {
    const late = queue.find(({ cameAfter, change }) => change === undefined && cameAfter.length >= crowd)
    const inner = queue.filter((each, i) => i > 0 && each !== late)
    const leaving = prng.shuffle(keepsEnds && inner.length > 0 ? inner : queue).slice(0, prng.pick([1, 1, 2, 6]))
    situations.note("several requests leave at once", leaving.length > 1)
    for (const request of leaving) {
      situations.note("a waiter leaves", request.change === undefined)
      queue.splice(queue.indexOf(request), 1)
    }
    yield* Fiber.interruptAll(leaving.map((request) => callers.get(request)!.fiber))
    yield* compareWithModel
  })

  yield* Effect.replicateEffect(arrive(0), crowd)
  yield* arrive(1)
  yield* Effect.replicateEffect(arrive(0.4), prng.between(2, 7))
  while (queue.length > 0) yield* prng.pick([leave, leave, leave, changeMode, changeMode, arrive(0.3)])
}, Effect.scoped)

const histories = [
  (prng: Prng) => play(prng, treeLock(prng), prng.between(1, 4)),
  (prng: Prng) => play(prng, treeLock(prng), prng.between(10, 13)),
  (prng: Prng) => play(prng, treeLock(prng), prng.between(14, 24)),
  (prng: Prng) => play(prng, semaphore(prng, [5, 12], 4), prng.between(1, 6)),
  (prng: Prng) => play(prng, semaphore(prng, [2], 2), prng.between(12, 20)),
  (prng: Prng) => play(prng, semaphore(prng, [40], 40), prng.between(12, 20)),
  (prng: Prng) => play(prng, semaphore(prng, [40], 20), prng.between(14, 24))
]

it("a request is granted exactly when the requests ahead of it in the queue allow it", async () => {
  const first = chooseSeed()
  for (let seed = first; seed < first + scale(21, 2_000); seed++) {
    const history = histories[seed % histories.length]!(new Prng(seed))
    await new Sim({ seed, idleIterations: 1 }).run(Effect.timeout(history, "1 minute")).catch((cause: unknown) => {
      throw new Error(`Replay: WEFT_SEED=${seed} npx vitest run locks/queues`, { cause })
    })
  }
  situations.assertAllReached()
})
