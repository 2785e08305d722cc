/** A scope with many locks: what one more costs, and that their conflicts, deadlocks and fences are still found. */
import { Effect, Exit, Fiber, Schema, Scope } from "effect"
import { describe, expect, it } from "vitest"
import { Coordination, DRef, LocalLock, Lock, Store } from "../../../src/index.ts"
import { holdInScope } from "../../../src/data/locks/internal/heldLocks.ts"
import { ambientFencesOf } from "../../../src/stm/fences/ambientFences.ts"
import { endRegion, type Region, setInherited, withRegion } from "../../../src/stm/interop/asyncContext.ts"
import { Sim } from "../../../testing/Sim.ts"

type Step = Effect.Effect<unknown, unknown, any>

const run = (test: () => Effect.fn.Return<void, unknown, any>) =>
  new Sim().run(Effect.provide(Effect.scoped(Effect.gen(test)), Store.layerMemory) as Effect.Effect<void, unknown>)
const times = (n: number, step: (i: number) => Step) =>
  Effect.forEach(
    Array.from({ length: n }, (_, i) => i),
    step
  )
const reasonOf = (step: Step) => Effect.map(Effect.flip(step), (error: any) => error.reason._tag)
const many = 40

/** Returns an object that counts the reads of its properties. */
const watched = <A extends object>(target: A, onLook: () => void): A =>
  new Proxy(target, {
    get: (_, name) => {
      onLook()
      return Reflect.get(target, name)
    }
  })

/** Takes 200 locks, and returns how often the next one looks at an early lock of the scope. */
const looksOfOneMore = Effect.fnUntraced(function* (take: (i: number) => Step) {
  let looks = 0
  const early = watched({}, () => looks++)
  yield* holdInScope(
    () => Effect.succeed(early),
    () => Effect.void
  )
  // The sample of a session's locks would otherwise have the early one.
  yield* LocalLock.make("other").write("a").scoped
  yield* times(200, take)
  looks = 0
  yield* take(200)
  return looks
})

describe.each([
  ["in a store", () => Lock.make("tree") as Lock.Tree<Lock.Path, any>],
  ["in the process", () => LocalLock.make("tree")]
])("many locks %s", (_, make) => {
  it("are not looked at by one more lock or upgrade", () =>
    run(function* () {
      const tree = make()
      const take = (i: number) =>
        Effect.flatMap(tree.read(["a", i]).scoped, (held) => held.upgrade({ write: [["a", i]] }))
      expect(yield* looksOfOneMore(take)).toBe(0)
    }))

  it("refuse their caller a held path, its ancestors and its descendants, as upgrades and downgrades leave them", () =>
    run(function* () {
      const tree = make()
      const first = yield* tree.read("r").scoped
      yield* times(many, (i) => tree.write(["a", i]).scoped)
      for (const lock of [tree.read(["a", 7]), tree.read("a"), tree.read(["a", many - 1, "b"]), tree.write("r/b")])
        expect(yield* reasonOf(lock.scoped)).toBe("AlreadyHeld")
      expect(yield* reasonOf(first.upgrade({ read: ["a"] }))).toBe("AlreadyHeld")
      yield* first.upgrade({ write: ["r"] })
      expect(yield* reasonOf(tree.read("r").scoped)).toBe("AlreadyHeld")
      yield* first.downgrade({ read: ["r/b"] })
      yield* tree.write("r/c").scoped
      expect(yield* reasonOf(tree.write("r/b").scoped)).toBe("AlreadyHeld")
    }))

  it("let another fiber of the scope wait", () =>
    run(function* () {
      const [tree, scope] = [make(), yield* Scope.make()]
      yield* Scope.provide(
        times(many, (i) => tree.write(["a", i]).scoped),
        scope
      )
      const other = yield* Effect.forkChild(Scope.provide(tree.write("a").withLock(Effect.succeed("ran")), scope))
      yield* Effect.delay(Scope.close(scope, Exit.void), 10)
      expect(yield* Fiber.join(other)).toBe("ran")
    }))

  it.each(["a request", "an upgrade"])("are part of a deadlock through %s, whoever waits first", (how) =>
    run(function* () {
      const tree = make()
      for (const [own, theirs] of [
        [10, 20],
        [20, 10]
      ] as const) {
        const holder = Effect.gen(function* () {
          const held = yield* tree.read("r").scoped
          yield* times(many, (i) => tree.write(["a", i]).scoped)
          yield* Effect.delay(how === "a request" ? tree.write("b").scoped : held.upgrade({ write: ["b"] }), own)
        })
        const other = tree.write("b").withLock(Effect.delay(tree.write(["a", 3]).withLock(Effect.void), theirs))
        const exits = yield* Effect.all([Effect.scoped(holder), other], { concurrency: 2, mode: "result" })
        const ends = exits.map((exit: any) => exit.failure?.reason._tag ?? "ok")
        expect(ends).toEqual(own < theirs ? ["ok", "Deadlock"] : ["Deadlock", "ok"])
      }
    })
  )
})

describe("many permits in a scope", () => {
  it("are not looked at by one more take", () =>
    run(function* () {
      const take = Coordination.semaphore("s", { permits: 1000 }).take().scoped
      expect(yield* looksOfOneMore(() => take)).toBe(0)
    }))

  it("refuse a take that would wait for them, and let one wait for another holder", () =>
    run(function* () {
      const semaphore = Coordination.semaphore("s", { permits: many + 1 })
      const other = yield* Effect.forkChild(semaphore.take().withLock(Effect.sleep(100)))
      yield* Effect.delay(
        times(many + 1, () => semaphore.take().scoped),
        1
      )
      expect(other.pollUnsafe()).toBeDefined()
      expect(yield* reasonOf(semaphore.take().scoped)).toBe("AlreadyHeld")
      expect(yield* Effect.delay(semaphore.available, 10)).toBe(0)
    }))
})

describe("the fences of many locks", () => {
  it("all apply to the fiber, the oldest first, until their scopes close in any order", () =>
    run(function* () {
      const scopes = yield* Effect.replicateEffect(Scope.make(), many)
      yield* times(many, (i) => Scope.provide(Lock.write(`${i}`).scoped, scopes[i]!))
      const subjects = Effect.map(Effect.fiber, (fiber) => ambientFencesOf(fiber).map(({ subject }) => subject))
      const all = yield* subjects
      expect(all.map((subject) => Number(/\d+/.exec(subject)))).toEqual([...scopes.keys()])
      yield* times(many, (i) => (i % 3 === 0 ? Scope.close(scopes[i]!, Exit.void) : Effect.void))
      expect(yield* subjects).toEqual(all.filter((_, i) => i % 3 !== 0))
      expect(yield* Lock.unfenced(subjects)).toEqual([])
      yield* DRef.make("ref", { value: Schema.Int, initial: 0 }).set(1)
      yield* times(many, (i) => Scope.close(scopes[i]!, Exit.void))
    }))

  it("cost a few steps each, and those that have ended leave the memory", async () => {
    await Promise.resolve()
    let looks = 0
    const locks: Array<Region> = []
    for (let i = 0; i < 2000; i++) {
      locks.push(watched<Region>({ kind: "lock", isOver: false }, () => looks++))
      setInherited(withRegion(locks[i]!))
      if (i >= 100) endRegion(locks[i - 100]!)
    }
    expect(looks).toBeLessThan(30 * locks.length)
    let length = 0
    for (let at = locks.at(-1); at !== undefined; at = at.outer) length++
    expect(length).toBeLessThan(250)
    locks.forEach(endRegion)
  })
})
