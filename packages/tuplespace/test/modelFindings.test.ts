/**
 * Regression tests for design flaws that model checking found, as far as the models (`TupleModels.simulation.test.ts`)
 * don't cover them. Most call the operations on the stored cells directly.
 */
import { Operation, type TxView } from "@weft/domain/unstable"
import { sessionOps } from "@weft/domain/internal"
import { existsKey } from "@weft/domain/core/sessions/SessionCells"
import * as Sessions from "@weft/domain/internal/Sessions"
import { Store } from "@weft/domain/Store"
import { markStale, applyRequest, ModelStore, runOperation } from "@weft/domain/test/internal/ModelStore"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import { assert, describe, it } from "vitest"
import { any, compile, is, type Predicates, where } from "../src/core/Template.ts"
import * as StoreTupleSpace from "../src/StoreTupleSpace.ts"
import { takesPrefix } from "../src/internal/SpaceKeys.ts"
import type { BuildProgress } from "../src/internal/SpaceTypes.ts"
import { Templates, ticketContent } from "../src/internal/TakerTickets.ts"
import { makeCells, type Tuple } from "./support/tupleModel/state.ts"
import * as Schema from "effect/Schema"

const cells = makeCells()
const sessionOf = (id: string) => ({ id, existsKey: existsKey(id) })

/** A space in a model store. `commit` applies an operation, and `dryRun` only returns its result. */
class ModelSpace {
  store = new ModelStore()
  readonly templates: Templates

  constructor(predicates: Predicates = {}) {
    this.templates = new Templates(predicates)
    this.commit((tx) => sessionOps.open(tx, "p"))
  }

  dryRun<A>(operation: (tx: TxView) => A): A {
    return runOperation(this.store, (tx) => operation(tx)).value!
  }

  commit(operation: (tx: TxView) => unknown): void {
    const { request } = runOperation(this.store, (tx) => operation(tx))
    this.store = applyRequest(this.store, { request, isStale: false })!.store
  }

  out(...tuple: Tuple): void {
    this.commit((tx) => cells.addTuple(tx, tuple, undefined))
  }

  wait(nonce: string, template: ReadonlyArray<unknown>, predicates: Predicates = {}): void {
    const compiled = compile(template, predicates)
    this.commit((tx) => cells.addTicket(tx, sessionOf("p"), compiled, ticketContent("p", nonce, template)))
  }

  /** Returns the nonce of the first waiting take that matches a tuple. */
  first(tuple: Tuple): string | undefined {
    return this.dryRun((tx) => cells.firstWaiter(tx, tuple, this.templates, new Set())?.content.nonce)
  }
}

describe("known flaws of tuple space designs", () => {
  it("`out` conflicts neither with another `out` nor with a take that begins to wait", () => {
    const model = new ModelSpace()
    const { request } = runOperation(model.store, (tx) => cells.addTuple(tx, ["job", 1], undefined))
    const changes = [
      runOperation(model.store, (tx) => cells.addTuple(tx, ["job", 2], undefined)),
      runOperation(model.store, (tx) =>
        cells.addTicket(tx, sessionOf("p"), compile([any, any], {}), ticketContent("p", "a", [any, any]))
      )
    ].map((other) => applyRequest(model.store, { request: other.request, isStale: false })!.changes)
    for (const each of changes) {
      assert.isAbove(each.length, 0)
      assert.isFalse(markStale({ request, isStale: false }, each).isStale)
    }
  })

  it("a paused or dead taker holds back one tuple, until its session ends", () =>
    Effect.gen(function* () {
      const space = StoreTupleSpace.make("s", { tuple: Schema.Tuple([Schema.String, Schema.Number]) })
      // The first ticket in the store belongs to no living process.
      const cleanupOfGhost = yield* Operation.make(Store, "ghost", (tx) => {
        sessionOps.open(tx, "ghost")
        const template = [any, any]
        const { index } = cells.addTicket(
          tx,
          sessionOf("ghost"),
          compile(template, {}),
          ticketContent("ghost", "g", template)
        )!
        return index
      })
      assert.strictEqual(cleanupOfGhost, 0)
      const taking = yield* Effect.forkChild(space.take([any, any]))
      while ((yield* space.interests).length < 2) yield* Effect.sleep(1)
      yield* space.out(["job", 1])
      yield* space.out(["job", 2])
      yield* space.out(["job", 3])
      assert.deepStrictEqual(yield* Fiber.join(taking), ["job", 2])
      assert.deepStrictEqual(yield* space.takeAll([any, any]), [["job", 3]])
      const next = yield* Effect.forkChild(space.take([any, any]))
      while ((yield* space.interests).length < 2) yield* Effect.sleep(1)
      yield* Sessions.remove(Store, "ghost", 0)
      assert.deepStrictEqual(yield* Fiber.join(next), ["job", 1])
    }).pipe(Effect.provide(Store.layerMemory), Effect.runPromise))

  it("a take whose session has ended gets no tuple, although it was offered one", () => {
    const model = new ModelSpace()
    model.wait("a", [any, any])
    model.out("job", 1)
    const keyBelow = (prefix: string) => model.store.cells.find(({ key }) => key.startsWith(prefix))!.key
    const keys = { ticketKey: keyBelow(cells.keys.tickets), cleanupKey: keyBelow(takesPrefix("p")) }
    const redeem = (tx: TxView) => cells.redeem(tx, keys, compile([any, any], {}), keyBelow(cells.keys.tuples))
    assert.deepStrictEqual(model.dryRun(redeem)?.tuple, ["job", 1])
    model.commit((tx) => cells.settle(tx, keys.cleanupKey, { error: "died" }))
    assert.isUndefined(model.dryRun(redeem))
  })

  it("a predicate that throws matches nothing, blocks no later taker, and fails its own take", () => {
    const predicates = {
      boom: (): boolean => {
        throw new Error("boom")
      }
    }
    const model = new ModelSpace(predicates)
    model.wait("thrower", [any, where("boom")], predicates)
    model.wait("next", [any, any])
    model.templates.add("thrower", compile([any, where("boom")], predicates))
    assert.strictEqual(model.first(["job", 1]), "next")
    assert.deepStrictEqual(
      model.templates.takeFailures().map(([nonce]) => nonce),
      ["thrower"]
    )
  })

  it("other processes skip a ticket whose template only its own process can match", () => {
    const model = new ModelSpace()
    const own = [any, is(Schema.Number.check(Schema.isLessThan(10)))]
    model.wait("private", own)
    model.wait("next", [any, any])
    assert.strictEqual(model.first(["job", 1]), "next")
    model.templates.add("private", compile(own, {}))
    assert.strictEqual(model.first(["job", 1]), "private")
  })

  it("an indexed search does not read the tuples that differ in one of the template's literals", () => {
    const model = new ModelSpace()
    const template = compile(["job", 7], {})
    model.commit((tx) => cells.register(tx, template))
    model.commit((tx) => cells.build(tx, template))
    for (let i = 100; i < 400; i++) {
      model.out("job", i)
      model.out(`other ${i}`, 7)
    }
    model.out("job", 7)
    const { request, value } = runOperation(model.store, (tx) => {
      const found = cells.oldestUnawaited(tx, template, model.templates, "removeExpired")!
      return cells.take(tx, found).tuple
    })
    assert.deepStrictEqual(value, ["job", 7])
    const looked = request.reads.length + request.ranges.reduce((sum, { entries }) => sum + entries!.length, 0)
    assert.isAtMost(looked, 10)
  })

  it("a tuple that is requeued during an index build is indexed, even behind the build's position", () => {
    const model = new ModelSpace()
    model.out("job", 1)
    model.out("job", 2)
    const all = compile([any, any], {})
    const found = model.dryRun((tx) => cells.oldestUnawaited(tx, all, model.templates, "skipExpired"))!
    const taken = model.dryRun((tx) => cells.take(tx, found))
    model.commit((tx) => cells.take(tx, found))
    const jobs = compile(["job", any], {})
    model.commit((tx) => cells.register(tx, jobs))
    let built: BuildProgress | undefined
    const build = (): void => {
      const at = built
      built = model.dryRun((tx) => cells.build(tx, jobs, at, 1))
      model.commit((tx) => cells.build(tx, jobs, at, 1))
    }
    build()
    model.commit((tx) => cells.requeue(tx, taken))
    for (build(); built !== undefined;) build()
    assert.isTrue(model.dryRun((tx) => cells.isReady(tx, jobs)))
    const ids = model.dryRun((tx) => [...cells.matches(tx, jobs)].map(({ tuple }) => tuple[1]))
    assert.deepStrictEqual(ids, [1, 2])
  })

  it("a tuple that is owed to a waiting taker can still be read, but not taken by others", () => {
    const model = new ModelSpace()
    model.wait("a", [any, any])
    model.out("job", 1)
    const template = compile([any, any], {})
    assert.strictEqual(
      model.dryRun((tx) => [...cells.matches(tx, template)].length),
      1
    )
    assert.isUndefined(model.dryRun((tx) => cells.oldestUnawaited(tx, template, model.templates, "skipExpired")))
    assert.deepStrictEqual(
      model.dryRun((tx) => cells.allUnawaited(tx, template, model.templates, "skipExpired")),
      []
    )
  })
})
