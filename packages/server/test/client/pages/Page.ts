/**
 * A simulated browser tab with the real atoms and the real client. It records each screen and each outcome.
 *
 * An optimistic update only appends the name of its call to a result. Weft can't look into an update, so the real rows and
 * these names decide what any other update would show.
 */
import { WebSocket } from "@effect/platform-node/NodeWS"
import * as Cause from "effect/Cause"
import * as Context from "effect/Context"
import * as Layer from "effect/Layer"
import type { AsyncResult } from "effect/reactivity/AsyncResult"
import * as Atom from "effect/reactivity/Atom"
import * as AtomRegistry from "effect/reactivity/AtomRegistry"
import * as Scheduler from "effect/Scheduler"
import { StoreError } from "@weft/domain/StoreError"
import * as Atoms from "../../../src/Atoms.ts"
import { OpenWebSocket } from "../../../src/client/transport/webSocketTransport.ts"
import type { Host } from "../simulation/Host.ts"
import type { Network } from "../simulation/Network.ts"
import type { World } from "../simulation/World.ts"
import { apis, Refused } from "./board.ts"
import { type Call, type Ledger, type Mutation, type Shown, textOf, type Visit } from "./Ledger.ts"
import { type FunctionName, type Payload, type QueryName, type Release, type Row, updatedBy } from "./model.ts"

type View = Shown["view"]
type Rows = ReadonlyArray<Row>

const updateKey = "update"

const nameOf = (cause: Cause.Cause<unknown>): string => {
  if (Cause.hasInterruptsOnly(cause)) return "interrupted"
  const error = Cause.squash(cause)
  if (error instanceof Refused) return `${error.why} ${error.op}`.trim()
  return StoreError.is(error) ? error.reason._tag : ((error as { _tag?: string })._tag ?? String(error))
}

const shownOf = (view: View, result: AsyncResult<Rows | Atoms.Pages<Rows>, unknown>): Shown => {
  if (result._tag === "Initial") return { view, isCurrent: false, updates: [] }
  const isCurrent = !result.waiting
  if (result._tag === "Failure") return { view, isCurrent, updates: [], error: nameOf(result.cause) }
  const { entries, hasMore } = "hasMore" in result.value ? result.value : { entries: result.value, hasMore: false }
  const updates = entries.filter(({ key }) => key === updateKey).map(({ text }) => text)
  return { view, isCurrent, rows: entries.filter(({ key }) => key !== updateKey), updates, hasMore }
}

/** Opens a WebSocket over the simulated network. */
export const openWebSocket = (network: Network, host: Host, server: string, user: string) =>
  new WebSocket(`ws://${server}`, {
    createConnection: () => network.connect(host, server),
    headers: { cookie: `user=${user}` },
    perMessageDeflate: false
  })

export interface PageSetup {
  readonly user: string
  readonly release: Release
  /** Whether it has the address of a load balancer, instead of those of both servers. */
  readonly isBalanced: boolean
  /** How far its clock is ahead. */
  readonly aheadMillis: number
  /** The latency in each direction. */
  readonly latencyMillis: number
}

export interface Surroundings {
  readonly world: World
  readonly network: Network
  readonly ledger: Ledger
}

export class Page {
  readonly host: Host
  /** The user whose cookie the browser has. */
  cookie: string
  isOffline = false
  /** Whether a server has told the page who its present user is. */
  hasConnected = false
  visit!: Visit
  private readonly around: Surroundings
  private readonly atoms: Atoms.Atoms<typeof apis.new>
  private readonly registry: AtomRegistry.AtomRegistry
  private readonly views = Atom.make<ReadonlyArray<View>>([])
  private readonly mutations = new Map<string, Atoms.Mutation<Payload, number, unknown>>()

  /** `context` has the clock and the random numbers of the host. */
  constructor(around: Surroundings, host: Host, context: Context.Context<never>, setup: PageSetup) {
    this.around = around
    this.host = host
    this.cookie = setup.user
    this.beginVisit()
    // An old page never calls the function that it lacks.
    const api = apis[setup.release] as typeof apis.new
    this.atoms = Atoms.make(api, setup.isBalanced ? "ws://balancer" : ["ws://s1", "ws://s2"])
    const scheduleTask = (task: () => void) => around.world.sim.after(0, () => host.whenRunning(task))
    // A registry flushes the tasks of its scheduler, and must not run those of other hosts.
    const own = new Scheduler.MixedScheduler("async", scheduleTask)
    const browser = context.pipe(
      Context.add(OpenWebSocket, (url) => this.open(new URL(url).hostname)),
      Context.add(Scheduler.Scheduler, own)
    )
    const { layer } = this.atoms.runtime
    const simulated = Layer.provideMerge(AtomRegistry.make().get(layer), Layer.succeedContext(browser))
    this.registry = AtomRegistry.make({ scheduleTask, initialValues: [[layer, simulated]] })
    this.watch()
  }

  get connection(): string {
    return this.registry.get(this.atoms.connection)
  }

  /** How many mutations wait, as the page tells its user. */
  get pending(): number {
    return this.registry.get(this.atoms.pendingMutations)
  }

  show(query: QueryName, team: string): void {
    this.registry.update(this.views, (views) =>
      views.some((view) => view.query === query && view.team === team) ? views : [...views, { query, team }]
    )
  }

  hide(query: QueryName, team: string): void {
    this.registry.update(this.views, (views) => views.filter((view) => view.query !== query || view.team !== team))
  }

  loadMore(team: string): void {
    this.show("tasks", team)
    this.registry.set(this.atoms.pages("tasks", { team }), undefined)
  }

  mutate(mutation: Mutation): void {
    const { ledger, world } = this.around
    const call: Call = { ...mutation, began: ledger.now() }
    this.visit.calls.push(call)
    const send = this.registry.get(this.mutationOf(mutation).promiseExit)
    void send(mutation.payload).then((exit) => {
      call.ended = ledger.now()
      call.outcome = exit._tag === "Success" ? exit.value : nameOf(exit.cause)
      const kind = typeof call.outcome === "number" ? "ok" : call.outcome.split(" ")[0]
      world.note(
        `call: ${kind}`,
        `${call.payload.op} ${exit._tag === "Success" ? exit.value : Cause.squash(exit.cause)}`
      )
    })
  }

  /** Does what the guide says for a login. */
  logIn(user: string): void {
    this.cookie = user
    this.hasConnected = false
    this.visit.ended = this.around.ledger.now()
    const last = this.visit.screens.at(-1)!
    this.beginVisit()
    const { screens } = this.visit
    screens.push(last)
    this.registry.refresh(this.atoms.runtime)
    // The old client closes synchronously in that call, so a browser paints nothing meanwhile. The next user sees
    // whatever is left afterwards.
    screens.splice(0, screens.length - 1)
  }

  private beginVisit(): void {
    this.visit = { page: this.host.name, user: this.cookie, aheadMillis: this.host.aheadMillis, calls: [], screens: [] }
    this.around.ledger.visits.push(this.visit)
  }

  private open(address: string) {
    const { network, world } = this.around
    const servers = address === "balancer" ? network.listening : [address]
    const server = this.isOffline || servers.length === 0 ? "nowhere" : world.prng.pick(servers)
    if (server !== "nowhere") world.trace(`${this.host.name} dials ${server}`)
    return openWebSocket(network, this.host, server, this.cookie)
  }

  private mutationOf({ hasKey, isOptimistic, name }: Mutation) {
    const key = [name, hasKey, isOptimistic].join()
    if (!this.mutations.has(key)) {
      const atom = this.atoms.mutation(name, {
        optimistic: isOptimistic ? ({ op }) => updatesOf(name, op) : undefined,
        idempotencyKey: hasKey ? ({ op }) => op : undefined
      })
      this.mutations.set(key, atom)
    }
    return this.mutations.get(key)!
  }

  private watch(): void {
    const { ledger, world } = this.around
    const { connection, pages, query } = this.atoms
    const atomOf = ({ query: name, team }: View): Atom.Atom<Parameters<typeof shownOf>[1]> =>
      name === "tasks" ? pages(name, { team }) : query(name, { team })
    const screen = Atom.readable((get) => get(this.views).map((view) => shownOf(view, get(atomOf(view)))))
    const onScreen = (results: ReadonlyArray<Shown>) => {
      const now = ledger.now()
      this.visit.screens.push({ ...now, results })
      world.note("screen", `#${now.tick} of ${this.host.name}: ${results.map(textOf).join(", ")}`)
      for (const { error, isCurrent, rows, updates } of results) {
        if (error !== undefined) world.note(`result: ${error}`)
        if (rows !== undefined) world.note(isCurrent ? "result: current" : "result: not current")
        if (isCurrent && updates.length > 1) world.note("result: with several updates")
      }
    }
    const onConnection = (state: string) => {
      this.hasConnected ||= state === "connected"
      world.note(`connection: ${state}`, this.host.name)
    }
    this.registry.mount(this.atoms.pendingMutations)
    this.registry.subscribe(screen, onScreen, { immediate: true })
    this.registry.subscribe(connection, onConnection, { immediate: true })
  }
}

const updatesOf = (name: FunctionName, op: string) =>
  Object.fromEntries(updatedBy[name].map((query) => [query, (rows: Rows) => [...rows, { key: updateKey, text: op }]]))
