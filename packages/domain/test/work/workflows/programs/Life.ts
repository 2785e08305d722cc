/**
 * Queries on the events of one life in the ledger (`Ledger.ts`). A life is one incarnation of an execution: a child
 * that starts again with the same key begins a new life.
 */
import type { Start } from "./interpret.ts"
import type { Event, What } from "./Ledger.ts"
import { is, isWork, type Kind, type Node, ownNodes } from "./Program.ts"

/** A node in one attempt of the retry around it. Outside of retries, it has no attempt. */
export interface Visit {
  readonly node: Node
  readonly attempt?: number | undefined
}

export const partOf = ({ attempt, node }: Visit, index: number): Visit => ({ node: node.parts[index]!, attempt })

const visitsOf = (node: Node, attempt?: number): ReadonlyArray<Visit> => {
  const parts = ownNodes(node).length > 1 ? node.parts : []
  const attempts = is(node, "retry") ? [1, 2, 3] : [attempt]
  return [{ node, attempt }, ...attempts.flatMap((each) => parts.flatMap((part) => visitsOf(part, each)))]
}

export class Life {
  readonly start: Start
  readonly events: ReadonlyArray<Event>
  readonly visits: ReadonlyArray<Visit>
  private readonly allLives: ReadonlyArray<Life>

  /** Returns the executions that have run, in the order of their first runs. */
  static allOf(events: ReadonlyArray<Event>): ReadonlyArray<Life> {
    const all: Array<Life> = []
    for (const json of new Set(events.filter(({ what }) => what === "runs").map(({ value }) => value!)))
      all.push(new Life(JSON.parse(json), events, all))
    return all
  }

  private constructor(start: Start, events: ReadonlyArray<Event>, all: ReadonlyArray<Life>) {
    this.start = start
    const own = events.filter(({ life }) => life === start.life)
    // A child that restarts with `keepPayload` continues its life, so an earlier end does not count.
    const kept = own.findLast(({ what }) => what === "kept")?.at ?? 0
    this.events = own.filter(({ at, what }) => what !== "ended" || at > kept)
    this.visits = visitsOf(start.program)
    this.allLives = all
  }

  /** The events of a kind: all, or those of a node. */
  all(what: What, visit?: Visit): ReadonlyArray<Event> {
    const isOfVisit = ({ attempt, node }: Event) =>
      visit === undefined || (node === visit.node.id && attempt === (visit.attempt ?? attempt))
    return this.events.filter((event) => event.what === what && isOfVisit(event))
  }

  /** The time of the first such event, or `Infinity`. */
  first(what: What, visit?: Visit): number {
    return this.all(what, visit)[0]?.at ?? Infinity
  }

  has(what: What, visit?: Visit): boolean {
    return this.first(what, visit) < Infinity
  }

  /** The work in a node, without that of children and compensations. */
  workIn(visit: Visit): ReadonlyArray<Visit> {
    const nodes = ownNodes(visit.node)
    const undoing = nodes.flatMap((node) => (is(node, "compensate") ? ownNodes(node.parts[1]!) : []))
    return nodes.filter((node) => isWork(node) && !undoing.includes(node)).map((node) => ({ ...visit, node }))
  }

  /** When the first work in a node has begun, or `Infinity`. */
  beginOf(visit: Visit): number {
    return Math.min(...this.workIn(visit).map((work) => this.first("begins", work)))
  }

  isInHandler(node: Node, ...kinds: ReadonlyArray<Kind>): boolean {
    return this.visits.some((it) => is(it.node, ...kinds) && ownNodes(it.node.parts[1]!).includes(node))
  }

  /** The outermost execution. */
  get root(): Life {
    return this.allLives.find(({ start }) => start.life === this.start.life.split("/")[0])!
  }

  /** This life, and the earlier ones of the same child. Lives before a removal don't count. */
  get sofar(): ReadonlyArray<Life> {
    if (this.start.node === undefined) return [this]
    const lives = this.allLives
      .slice(0, this.allLives.indexOf(this) + 1)
      .filter(({ start }) => start.place === this.start.place)
    return lives.slice(lives.findLastIndex((life) => life !== this && life.has("removed")) + 1)
  }

  /** The events of this life, and of the earlier ones. */
  ever(what: What, visit?: Visit): ReadonlyArray<Event> {
    return this.sofar.flatMap((life) => life.all(what, visit))
  }

  /**
   * The start times, in any life, of the compensations around a node, including those around its execution in the
   * parents.
   */
  undoingsOf({ attempt, node }: Visit): ReadonlyArray<number> {
    const lives = this.allLives.filter(({ start }) => start.place === this.start.place)
    const around = this.visits.filter(
      (it) => is(it.node, "compensate") && ownNodes(it.node.parts[0]!).some(({ id }) => id === node.id)
    )
    const own = around.filter((it) => attempt === undefined || (it.attempt ?? attempt) === attempt)
    const parent = this.allLives.find(({ start }) => `${start.place}/${this.start.node}` === this.start.place)
    const asChild = parent?.visits.find((it) => it.node.id === this.start.node)
    return [
      ...lives.flatMap((life) => own.map((it) => life.beginOf(partOf(it, 1)))).filter(Number.isFinite),
      ...(asChild ? parent!.undoingsOf({ node: asChild.node }) : [])
    ]
  }

  /** Whether this execution or one below it has such an event. */
  hasBelow(what: What): boolean {
    return this.allLives.some((it) => `${it.start.place}/`.startsWith(`${this.start.place}/`) && it.has(what))
  }

  childrenAt(node: Node): ReadonlyArray<Life> {
    return this.allLives.filter(({ start }) => start.node === node.id && start.life.startsWith(`${this.start.life}/`))
  }

  /** The children that are not detached and, recursively, those of each child that has not succeeded. */
  get owned(): ReadonlyArray<Life> {
    return ownNodes(this.start.program)
      .flatMap((node) => (is(node, "child", "discarded") ? this.childrenAt(node) : []))
      .flatMap((child) => [child, ...(child.outcome === "success" ? [] : child.owned)])
  }

  /** A child that the operator has never seen at its end was started again, so it has failed. */
  get outcome(): "success" | "failure" | "open" {
    if (this.has("stalled") || this.has("hangs")) return "open"
    return this.all("ended")[0]?.value === "success" ? "success" : "failure"
  }
}
