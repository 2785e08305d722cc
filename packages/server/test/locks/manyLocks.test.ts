/** A client that holds many locks lists them only in a request that must wait. */
import { Effect, Fiber } from "effect"
import { expect, it } from "vitest"
import { Coordination, Lock } from "@weft/domain"
import * as Collections from "../../src/Collections.ts"
import { withApi } from "../support/simulatedApi.ts"

const api = { tree: Lock.make("tree"), permits: Coordination.semaphore("permits", { permits: 20 }) }
const { permits, tree } = Collections.remote(api)
const takeMany = Effect.forEach([...Array(20).keys()], (i) => tree.write(["a", i]).scoped)
const reasonOf = <R>(call: Effect.Effect<unknown, any, R>) =>
  Effect.match(call, { onFailure: (error) => error.reason._tag, onSuccess: () => "ok" })

it("a free lock or upgrade is sent without the others, and one that the caller holds is still refused", () =>
  withApi(api, function* ({ connect, serve }) {
    yield* serve("server")
    const { requests, use } = yield* connect("server")
    yield* use(
      Effect.gen(function* () {
        const takeAndUpgrade = Effect.fnUntraced(function* (path: string) {
          requests.length = 0
          const held = yield* tree.read(path).scoped
          yield* held.upgrade({ write: [path] })
          return { held, size: JSON.stringify(requests.slice(-2)).length }
        })
        const alone = yield* takeAndUpgrade("c")
        yield* takeMany
        const { held, size } = yield* takeAndUpgrade("b")
        expect(size).toBeLessThan(1.1 * alone.size)
        expect(yield* reasonOf(tree.read("a").scoped)).toBe("AlreadyHeld")
        expect(yield* reasonOf(held.upgrade({ read: [["a", 3, "c"]] }))).toBe("AlreadyHeld")
        yield* Effect.replicateEffect(permits.take().scoped, 20)
        expect(yield* reasonOf(permits.take().scoped)).toBe("AlreadyHeld")
      })
    )
  }))

it.each(["a request", "an upgrade"])("%s that must wait is part of a deadlock", (how) =>
  withApi(api, function* ({ connect, serve }) {
    yield* serve("server")
    const [one, other] = [yield* connect("server"), yield* connect("server")]
    const holder = Effect.gen(function* () {
      const held = yield* tree.read("r").scoped
      yield* takeMany
      yield* Effect.delay(how === "a request" ? tree.write("b").scoped : held.upgrade({ write: ["b"] }), 1000)
    })
    const waiting = yield* one.start(Effect.scoped(holder))
    const closing = tree.write("b").withLock(Effect.delay(tree.write(["a", 3]).withLock(Effect.void), 5000))
    expect(yield* other.use(reasonOf(closing))).toBe("Deadlock")
    yield* Fiber.join(waiting)
    yield* Effect.sleep(1000)
    expect(yield* one.use(tree.status)).toEqual([])
  })
)
