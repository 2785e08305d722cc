/**
 * Plays a story (`Code.ts`) in simulated time: workers that are killed and replaced, and an operator who checks each
 * deploy, and cures a stall. `Model.ts` judges what the code does, and this file what the operator sees.
 */
import { Clock, Deferred, Effect, Fiber, Layer, Logger, Option } from "effect"
import { DurableDeferred } from "effect/workflow"
import type { WorkflowEngine } from "effect/workflow/WorkflowEngine"
import * as MemoryBackend from "../../../../src/backend/MemoryBackend.ts"
import * as DSet from "../../../../src/data/collections/DSet.ts"
import * as Sessions from "../../../../src/data/sessions/Sessions.ts"
import type { Store } from "../../../../src/stm/store/Store.ts"
import * as Tx from "../../../../src/stm/Tx.ts"
import * as inspect from "../../../../src/work/workflows/inspect.ts"
import { ofStall } from "../../../../src/work/workflows/stored/entries.ts"
import { markerNameOf } from "../../../../src/work/workflows/stored/release.ts"
import * as WeftWorkflow from "../../../../src/work/workflows/WeftWorkflow.ts"
import type { Sim } from "../../../../testing/Sim.ts"
import * as FarStore from "../../../support/FarStore.ts"
import { withoutReports } from "../../../support/withoutReports.ts"
import {
  type Block,
  type Code,
  handlerOf,
  is,
  isRace,
  type Node,
  nodesIn,
  parentsOf,
  type Point,
  sitesIn,
  type Story
} from "./Code.ts"
import { LimitedSim } from "../programs/LimitedSim.ts"
import { edited, hasMarker, newNameOf } from "./edit.ts"
import { layerOf, type Observer, Order, type Weft, weftOf } from "./interpret.ts"
import { Model } from "./Model.ts"

export const current: Weft = weftOf(DSet, FarStore, WeftWorkflow)

const leaseMillis = 3_000
/** A point that the code has not passed after this time lies in a branch that has lost. */
const pointMillis = 12_000
/** An execution that has neither ended nor stopped after this time never will. */
const maxMillis = 90_000
const maxCures = 6

const [found] = inspect.among(["workflow/journal", "workflow/runs/Order"])

type Verdict = keyof WeftWorkflow.CheckReport["counts"]
type Call = <A, E>(self: Effect.Effect<A, E, Store | WorkflowEngine>) => Effect.Effect<A, E>

class World {
  readonly model: Model
  /** What the story has come to, such as a verdict or a cure. */
  readonly tags = new Set<string>()
  private readonly story: Story
  private readonly sim: Sim
  private readonly server = MemoryBackend.make()
  /** The nodes of all versions of the code. */
  private readonly nodes: Block
  /** The names of the work that a release has come to, without recording in which step or cleanup. */
  private readonly unplaced = new Set<string>()
  private weft: Weft
  private code: Code
  private call!: Call
  private id = ""
  private worker!: { isDead: boolean; fiber?: Fiber.Fiber<unknown, unknown> }
  private trigger: { readonly point: Point; readonly done: Deferred.Deferred<void> } | undefined

  constructor(story: Story, sim: Sim, first: Weft) {
    this.story = story
    this.sim = sim
    this.weft = first
    this.code = story.code
    this.model = new Model(() => sim.elapsedMillis)
    this.model.isOfRelease = first !== current
    const all = nodesIn([...story.code.body, ...edited(story.code, story.edit, false).body])
    this.nodes = [...new Map(all.map((node) => [node.name ?? node.id, node])).values()]
  }

  /** The operator has the version of the workers. */
  private connect() {
    return Effect.gen({ self: this }, function* () {
      const { run } = yield* this.weft.FarStore.openProcess(this.server)
      const engine = yield* run(Layer.build(this.weft.engine))
      this.call = (self) => run(Effect.provide(self, engine))
    })
  }

  private observerOf(worker: World["worker"]): Observer {
    const { model } = this
    const reach = (on: Point["on"], { id }: Node) => {
      const { done, point } = this.trigger ?? {}
      if (point !== undefined && (id > point.node || (id === point.node && on === point.on)))
        Deferred.doneUnsafe(done!, Effect.void)
    }
    const ifAlive =
      <A extends Array<any>>(note: (...given: A) => unknown) =>
      (...given: A) =>
        worker.isDead ? 0 : Number(note(...given))
    return {
      runs: ifAlive(() => model.runs()),
      enters: ifAlive((node) => [model.enters(node), reach("enters", node)]),
      begins: ifAlive((node, attempt) => model.begins(node, attempt)),
      returns: ifAlive((node, value) => [model.returns(node, value), reach("returns", node)]),
      wins: ifAlive((race, branch) => model.wins(race, branch)),
      throws: ifAlive(() => model.throws()),
      ends: ifAlive(() => model.ends())
    }
  }

  /** A dead worker runs no finalizer. Its sleeps never end, and it does not reach the store. */
  private startWorker() {
    const [{ code, server, sim, weft }, worker] = [this, { isDead: false } as World["worker"]]
    const ifAlive = Effect.suspend(() => (worker.isDead ? Effect.never : Effect.void))
    const clock: Clock.Clock = { ...sim.clock, sleep: (duration) => Effect.andThen(sim.clock.sleep(duration), ifAlive) }
    const children = this.nodes.filter((node) => is(node, "child"))
    const workflows = layerOf(weft, code, children, this.observerOf(worker))
    const layer = Layer.provide(workflows, weft.engine)
    const work = Effect.flatMap(weft.FarStore.openProcess(weft.FarStore.remote(server)), ({ run }) =>
      run(Layer.launch(layer))
    ).pipe(Effect.scoped, Effect.provideService(Clock.Clock, clock))
    this.worker = worker
    return Effect.map(Effect.forkDetach(work), (fiber) => void (worker.fiber = fiber))
  }

  private endWorker(how: Point["how"]) {
    return Effect.gen({ self: this }, function* () {
      this.model.note(how)
      if (how === "stop") yield* Fiber.interrupt(this.worker.fiber!)
      this.worker.isDead = true
    })
  }

  private untilPoint(point: Point) {
    return Effect.suspend(() => {
      this.trigger = { point, done: Deferred.makeUnsafe() }
      const reached = Effect.andThen(Deferred.await(this.trigger.done), Effect.sleep(point.delay))
      return Effect.as(Effect.timeoutOption(reached, pointMillis), undefined)
    })
  }

  private sendSignal({ millis, name }: Node) {
    const signal = DurableDeferred.make(name!)
    const token = DurableDeferred.tokenFromExecutionId(signal, { workflow: Order, executionId: this.id })
    return Effect.delay(
      Effect.suspend(() => this.call(DurableDeferred.succeed(signal, { token, value: undefined }))),
      millis!
    )
  }

  private look() {
    return Effect.map(
      Effect.suspend(() => this.call(this.weft.WeftWorkflow.get(Order, this.id))),
      Option.getOrThrow
    )
  }

  /** A job also fails after a kill, and keeps its failure until the next run has ended. */
  private hasStopped() {
    return Effect.map(found!.executions.find(["Order", this.id]), ({ job, result }) => {
      const hasStalled = job?.state === "delayed" && /has stalled/.test(`${job.failure}`) && this.model.since.runs > 0
      return result !== undefined || job?.state === "dead" || hasStalled
    })
  }

  /** Returns once the execution has ended, has failed, or has stalled because of its code. */
  private untilStopped() {
    const stopped = this.call(Tx.transact(Effect.flatMap(this.hasStopped(), Tx.check)))
    const orElse = () => Effect.fail("The execution hangs")
    return Effect.andThen(Effect.timeoutOrElse(stopped, { duration: maxMillis, orElse }), this.look())
  }

  private commits() {
    return Effect.map(this.call(this.weft.committed.values()), (all) => all.map(([id]) => id))
  }

  /** Checks the code, and starts a worker with it. The last worker has ended. */
  private deploy(code: Code) {
    return Effect.gen({ self: this }, function* () {
      const { model } = this
      const [commits, { waitsFor = [] }] = [yield* this.commits(), yield* this.look()]
      const isAwaited = ({ name }: Node) => waitsFor.some((it) => it.name === name)
      model.notePast(
        ({ node, path }) =>
          commits.includes(node.id) || (isAwaited(node) && !path.some(({ parent }) => parent && isRace(parent)))
      )
      if (this.weft !== current) yield* this.upgrade()
      const verdict = yield* this.check(code)
      model.deploy((this.code = code))
      yield* this.startWorker()
      return verdict
    })
  }

  private upgrade() {
    for (const site of sitesIn(this.code.body).filter(({ node }) => this.model.entered.has(node.id))) {
      const steps = parentsOf(site, "step")
      // No release records where it has waited for a signal that it has not received.
      const isLeft = is(site.node, "signal") && steps.some(({ varies }) => varies)
      const isNested = steps.length > 0 || handlerOf(site, "ensuring", "onError") !== undefined
      if (isLeft || (isNested && !this.weft.recordsPlaces)) this.unplaced.add(site.node.name!)
    }
    this.weft = current
    this.model.isOfRelease = false
    return this.connect()
  }

  private check(code: Code) {
    return Effect.gen({ self: this }, function* () {
      const { model, server } = this
      const commit = () => Effect.die("The check commits")
      const { run } = yield* FarStore.openProcess(FarStore.uncached({ ...server, commit }, instantly))
      const dry = new Model(() => 0)
      dry.deploy(code)
      const { counts, findings } = yield* run(WeftWorkflow.check(layerOf(current, code, [], dry)))
      model.expect(dry.since.begins === 0, "the check runs no step")
      const finding = findings.find(({ workflow }) => workflow === "Order")
      const verdict: Verdict | undefined = finding?.verdict ?? (counts.continues > 0 ? "continues" : undefined)
      model.note(`deploy. The check says: ${verdict} ${finding?.cause ?? ""}`)
      return verdict
    }).pipe(Effect.scoped)
  }

  /**
   * Deploys code, and waits until the execution stops. Compares that with the check. `fits`: the code is unchanged, or
   * has its markers, so that the execution must end.
   */
  private attempt(code: Code, fits: boolean, later?: Point) {
    return Effect.gen({ self: this }, function* () {
      const { model } = this
      const wasFailed = (yield* this.look()).state === "failed"
      if (wasFailed) yield* this.resume()
      const verdict = yield* this.deploy(code)
      if (!wasFailed) yield* this.resume()
      const restart = (point: Point) =>
        Effect.andThen(this.untilPoint(point), Effect.uninterruptible(this.restart(point.how)))
      const fiber = yield* Effect.forkChild(later ? restart(later) : Effect.void)
      const seen = yield* Effect.tap(this.untilStopped(), Fiber.interrupt(fiber))
      const { begins, runs, throws } = model.since
      const [hasEnded, detail] = [seen.state === "ended", `${verdict}, and then ${seen.state}: ${seen.failure}`]
      model.note(detail)
      this.tags.add(`${verdict}, ${hasEnded ? "ends" : "stops"}`)
      const mustEnd = fits && (hasEnded || !(yield* this.lacksFact()))
      if (mustEnd) model.expect(hasEnded, "code that fits never stops", detail)
      if (mustEnd) model.expect(!/stalls|mayStall|throws/.test(`${verdict}`), "the check passes code that fits", detail)
      // A bug, or a name that a move has put in two places, may lie beyond the part that the check has replayed.
      const isBeyond = throws > 0 || /reaches .* twice|has received .* already/.test(`${seen.failure}`)
      if (verdict === "continues") model.expect(hasEnded || isBeyond, "what the check passes continues", detail)
      if (verdict === "stalls" || verdict === "throws")
        model.expect(!hasEnded && (begins === 0 || verdict === "throws"), "what the check refuses stops", detail)
      return { ...seen, hasDoneNothing: begins === 0 && runs === 1 }
    })
  }

  /** Whether the execution has stalled only at work of which an old journal does not say where it has begun. */
  private lacksFact() {
    return Effect.map(this.call(inspect.show(found!, this.id)), (shown) => {
      const lacks = shown!.stall?.passed.every(({ name }) => this.unplaced.has(name)) === true
      if (lacks) this.tags.add("the journal lacks a fact")
      return lacks
    })
  }

  private restart(how: Point["how"]) {
    return Effect.andThen(
      this.endWorker(how),
      Effect.suspend(() => this.startWorker())
    )
  }

  /** Also makes a suspended execution replay. */
  private resume() {
    return Effect.gen({ self: this }, function* () {
      const { state } = yield* this.look()
      if (state === "failed") this.model.resumes()
      const bug = sitesIn(this.code.body).find(({ node }) => is(node, "bug"))
      const steps = (bug ? parentsOf(bug, "step") : []).map(({ name }) => name!)
      // The resume may ask which step to repeat.
      const named = () => WeftWorkflow.resume(Order, this.id, { steps: steps.slice(0, 1) })
      if (state !== "ended") yield* this.call(Effect.catch(WeftWorkflow.resume(Order, this.id), named))
    })
  }

  /** Returns `false` if the stall is not one that an operator can release. */
  private release() {
    return Effect.gen({ self: this }, function* () {
      const [{ cure, edit }, { model }] = [this.story, this]
      const { stall } = (yield* this.call(inspect.show(found!, this.id)))!
      if (stall === undefined) return false
      const gone = stall.passed.map(({ name }) => name)
      const old = cure === "renamed" && edit.kind === "rename" && this.nodes.find(({ id }) => id === edit.node)
      // Renamed work that loses its race in the replay is not the new work of the stall, and never runs. It is gone.
      const held = (yield* this.call(found!.executions.entry(["Order", this.id], "awaited", ofStall)))!.value!.stall!
      const hasLost = (node: Node) =>
        sitesIn(this.story.code.body).some(
          (it) => it.node === node && it.path.some(({ parent }) => parent && isRace(parent))
        ) && ![held.next ?? [], held.beside ?? []].flat().some((label) => markerNameOf(label) === newNameOf(node))
      const renamed =
        old && gone.includes(old.name!) && !hasLost(old) ? { from: old.name!, to: newNameOf(old) } : undefined
      if (renamed === undefined) model.excuse(this.nodes.filter(({ name }) => gone.includes(name!)))
      model.note(`release ${JSON.stringify(renamed ?? gone)}`)
      this.tags.add(renamed ? "renamed" : "gone")
      yield* this.call(WeftWorkflow.release(Order, this.id, renamed ? { renamed } : { gone }))
      return true
    })
  }

  /** Returns how the execution has stopped in the end. */
  private deployAndCure() {
    return Effect.gen({ self: this }, function* () {
      const { code, cure, edit, later } = this.story
      const [plain, marked] = [edited(code, edit, false), edited(code, edit, true)]
      const isMarked = cure === "marked" && hasMarker(code, edit)
      const redeploy = (next: Code, fits: boolean) => Effect.andThen(this.endWorker("stop"), this.attempt(next, fits))
      // An execution that compensates starts no added work, and so can't come to the compensations behind it.
      const isLate = this.model.hasEnded && code.fails && nodesIn(marked.body).some((node) => is(node, "added"))
      // If a branch of a race ends earlier or later, one of them may no longer come to the work that it has done.
      const isInRace = (of: Code, id: number) =>
        sitesIn(of.body).some(({ node, path }) => node.id === id && path.some(({ parent }) => parent && isRace(parent)))
      const changesRace =
        edit.kind === "insert"
          ? isInRace(plain, edit.added.id)
          : "node" in edit && edit.kind !== "rename" && isInRace(code, edit.node)
      const markerFits = !isLate && !changesRace
      const isUnchanged = edit.kind === "none"
      let seen = yield* this.attempt(isMarked ? marked : plain, (isMarked && markerFits) || isUnchanged, later)
      if (seen.state === "ended" || this.model.faults.length > 0) return seen
      const back = edit.kind === "bug" ? "fix" : cure
      if (back === "fix" || back === "rollback" || back === "marker") {
        const fits = back === "fix" || (seen.hasDoneNothing && (markerFits || back !== "marker"))
        if (fits) this.tags.add(back)
        seen = yield* redeploy(back === "marker" ? marked : code, fits)
      }
      for (let cures = 0; seen.state !== "ended" && this.model.faults.length === 0; cures++) {
        if (cures === maxCures) return yield* Effect.fail("The releases don't end the stall")
        if (yield* this.release()) seen = yield* redeploy(this.code, this.tags.has("renamed"))
        else if (this.code !== code) seen = yield* redeploy(code, false)
        else break
      }
      return seen
    })
  }

  play() {
    return Effect.gen({ self: this }, function* () {
      const [{ model }, { code, deploy, edit, restarts }] = [this, this.story]
      yield* Effect.addFinalizer(() => this.endWorker("kill"))
      model.deploy(code)
      yield* Effect.andThen(this.connect(), this.startWorker())
      this.id = yield* this.call(Order.execute({}, { discard: true }))
      for (const node of this.nodes) if (is(node, "signal")) yield* Effect.forkScoped(this.sendSignal(node))
      for (const point of [...restarts, deploy]) {
        yield* this.untilPoint(point)
        const { failure = "" } = yield* this.look()
        model.expect(this.weft !== current || !/is new|it fails/.test(failure), "code that fits never stops", failure)
        yield* point === deploy ? this.endWorker(point.how) : this.restart(point.how)
      }
      const { failure, outcome } = yield* this.deployAndCure()
      if (model.faults.length > 0) return
      // Two versions may each have done work that only they can undo.
      if (outcome === undefined) return model.expect(/must undo/.test(failure!), "each stall has a cure", failure)
      model.expect(outcome === (code.fails ? "failure" : "success"), "it ends as it would have", outcome)
      const changed = this.nodes.filter(({ id }) => "node" in edit && edit.kind !== "rename" && id === edit.node)
      model.checkEnd(code, nodesIn(changed), yield* this.commits())
    }).pipe(
      Effect.catchCause((cause) => Effect.sync(() => this.model.expect(false, "the story ends", String(cause)))),
      Effect.scoped
    )
  }
}

const instantly = { there: Effect.void, back: Effect.void }

/** `first` is the version of Weft until the deploy. The same story always gives the same result. */
export const play = async (story: Story, first: Weft) => {
  const sim = new LimitedSim({ seed: story.seed, idleIterations: 1 })
  const world = new World(story, sim, first)
  const spins = new Promise<void>((resolve) => (sim.onLimit = resolve))
  const played = world
    .play()
    .pipe(
      withoutReports,
      Effect.provideService(Sessions.Lease, leaseMillis),
      Effect.withTracerEnabled(false),
      Effect.provide(Logger.layer([]))
    )
  await Promise.race([sim.run(played), spins.then(() => world.model.expect(false, "no run spins"))])
  return { faults: world.model.faults, log: world.model.log, tags: world.tags }
}
