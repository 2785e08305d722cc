/**
 * The laws of deploys. The model sees what the workflow's code and its operator can see, and never the journal.
 *
 * Work is *past* once Weft must know of it: the code has got the result of a step, a transaction has committed, a child
 * has run, or the operator has seen the execution wait for it. Work is *new* if no earlier code has come to it.
 */
import {
  type Code,
  handlerOf,
  is,
  isBefore,
  isNamed,
  isRace,
  type Node,
  nodesIn,
  parentsOf,
  type Site,
  sitesIn
} from "./Code.ts"
import type { Observer } from "./interpret.ts"

export interface Fault {
  readonly law: string
  readonly detail: string
}

const stepsAround = (site: Site) => parentsOf(site, "step").map(({ id }) => id)

/** Whether each execution that ends has passed this site. */
const isCertain = ({ node, path }: Site, { fails }: Code): boolean =>
  !node.optional &&
  node.start === undefined &&
  path.every(({ block, parent }) => {
    if (parent === undefined) return true
    if (parent.optional || isRace(parent)) return false
    return block === 0 || (is(parent, "undo") ? fails : !is(parent, "onError") || parent.failures === 1)
  })

export class Model implements Observer {
  readonly faults: Array<Fault> = []
  readonly log: Array<string> = []
  /** What has happened since the latest deploy. */
  since = { runs: 0, begins: 0, throws: 0 }
  /** Whether the function has come to its last line. */
  hasEnded = false
  /** Whether a release runs the code, and not the working tree. */
  isOfRelease = false
  private readonly now: () => number
  private sites: ReadonlyArray<Site> = []
  readonly entered = new Set<number>()
  private readonly returned = new Set<number>()
  /** The result of each finished step or child, and the latest start of each. */
  private readonly results = new Map<number, unknown>()
  private readonly starts = new Map<number, { readonly name: string; readonly attempt: number }>()
  /** Where work was, when it became past. */
  private readonly past = new Map<number, Site>()
  private earlier = { entered: new Set<number>(), past: new Map<number, Site>() }
  /** The work that an operator has called gone, or whose branch has lost inside a step. */
  private readonly excused = new Set<number>()
  /** The work that code need not come back to. */
  private readonly left = new Set<number>()
  private count = 0

  constructor(now: () => number) {
    this.now = now
  }

  note(text: string): void {
    this.log.push(`${this.now().toFixed(1).padStart(8)} ${text}`)
  }

  expect(holds: boolean, law: string, detail = ""): void {
    if (holds) return
    this.note(`BROKEN: ${law}`)
    this.faults.push({ law, detail })
  }

  private siteOf(id: number): Site | undefined {
    return this.sites.find(({ node }) => node.id === id)
  }

  notePast(test: (site: Site) => boolean): void {
    for (const site of this.sites.filter(test)) {
      // Code need not repeat the cleanup after a bug or an interruption. No release records what a cleanup follows.
      const mayBeLeft = this.since.throws > 0 || this.isOfRelease || parentsOf(site, "race", "raceFirst", "abort")[0]
      if (mayBeLeft && handlerOf(site, "ensuring", "onError")) this.left.add(site.node.id)
      this.past.getOrInsert(site.node.id, site)
    }
  }

  deploy({ body }: Code): void {
    this.sites = sitesIn(body)
    this.earlier = { entered: new Set(this.entered), past: new Map(this.past) }
    this.since = { runs: 0, begins: 0, throws: 0 }
  }

  /** The operator has called this work gone, and so all that is inside it. */
  excuse(nodes: ReadonlyArray<Node>): void {
    for (const { id } of nodesIn(nodes)) this.excused.add(id)
  }

  /** A resume may repeat a step whose attempts have all failed. The defect may stem from that failure, as by `orDie`. */
  resumes(): void {
    for (const { node } of this.sites)
      if (node.failures === 3) for (const known of [this.results, this.starts, this.past]) known.delete(node.id)
  }

  runs(): void {
    this.since.runs++
    this.note("a run begins")
  }

  enters(node: Node): void {
    this.entered.add(node.id)
    if (isNamed(node)) this.note(`enters ${node.name}`)
  }

  begins(node: Node, attempt: number): number {
    const [{ id, name }, site, last] = [node, this.siteOf(node.id), this.starts.get(node.id)]
    this.note(`begins ${name}/${attempt}`)
    const isChild = is(node, "child")
    if (!isChild) this.since.begins++
    const isRepeat =
      this.results.has(id) || attempt < (last?.attempt ?? 0) || (isChild && name !== (last?.name ?? name))
    const mayRepeat = last?.name !== name && this.mayBeRepeated(id)
    this.expect(!isRepeat || mayRepeat, "finished work is not repeated", name)
    if (mayRepeat) this.results.delete(id)
    this.starts.set(id, { name: name!, attempt })
    if (isChild) this.notePast((it) => it === site && it.node.name === name)
    if (site !== undefined) this.checkNew(site)
    this.expect(this.hasEnded || !site || !handlerOf(site, "undo"), "only the planned failure compensates", name)
    return ++this.count
  }

  /** Weft can't notice a rename directly inside a step with the annotation. */
  mayBeRepeated(id: number): boolean {
    const site = this.siteOf(id) ?? this.past.get(id)
    return this.excused.has(id) || (site !== undefined && parentsOf(site, "step").at(-1)?.varies === true)
  }

  returns(node: Node, value: unknown): void {
    if (!isNamed(node)) return
    const [{ id, name }, site] = [node, this.siteOf(node.id)!]
    this.note(`returns ${name}`)
    if (is(node, "sleep", "signal") && !this.returned.has(id)) this.checkNew(site)
    this.returned.add(id)
    if (!is(node, "step", "transaction", "child") || node.start !== undefined) return
    const isSame = (this.results.get(id) ?? value) === value
    this.expect(isSame || this.mayBeRepeated(id), "finished work keeps its result", name)
    this.results.set(id, value)
    this.notePast((it) => it === site)
  }

  wins(race: Node, branch: number): void {
    // A child that has lost is stopped, and the journal says so.
    for (const node of nodesIn(race.blocks[1 - branch]!))
      if (is(node, "child") && !this.results.has(node.id)) this.left.add(node.id)
    if (stepsAround(this.siteOf(race.id)!).length > 0) this.excuse(race.blocks[1 - branch]!)
  }

  throws(): void {
    this.since.throws++
    this.note("throws")
  }

  ends(): void {
    this.hasEnded = true
  }

  private isMarked(kind: "added" | "removed", { name }: Node): boolean {
    return this.sites.some(({ node }) => node.kind === kind && node.names!.includes(name!))
  }

  private checkNew(site: Site): void {
    const { node } = site
    if (this.earlier.entered.has(node.id) || this.isMarked("added", node)) return
    // Inside a step, a short sleep is only a timer.
    if (is(node, "sleep") && !node.isStored && stepsAround(site).length > 0) return
    for (const [id, old] of this.earlier.past) {
      const shared = parentsOf(site, "step").findLast((step) => stepsAround(old).includes(step.id))
      if (this.excused.has(id) || this.left.has(id) || this.isMarked("removed", old.node) || shared?.varies) continue
      const [now, detail] = [this.siteOf(id), `${node.name} and ${old.node.name}`]
      const isAround = (it: Node) => site.path.some(({ parent }) => parent?.id === it.id)
      // Each replay of the new work's step comes to these.
      const isInSight = parentsOf(old, "step", "transaction", "race").every(isAround)
      const isSamePhase = handlerOf(old, "undo")?.id === handlerOf(site, "undo")?.id
      if (!isInSight || !isSamePhase) continue
      if (now === undefined) this.expect(false, "nothing new begins after removed work", detail)
      else this.expect(!isBefore(site, now), "no new work runs before past work", detail)
    }
  }

  /** Checks the end of an execution, except for the `changed` nodes. `commits` has an id for each transaction. */
  checkEnd(code: Code, changed: ReadonlyArray<Node>, commits: ReadonlyArray<number>): void {
    for (const site of sitesIn(code.body).filter(({ node }) => isNamed(node))) {
      const { id, name } = site.node
      const isDue = isCertain(site, code) && !changed.some((it) => it.id === id)
      this.expect(!isDue || this.returned.has(id), "all work is done in the end", name)
      const isOnce = commits.indexOf(id) === commits.lastIndexOf(id)
      this.expect(isOnce || this.mayBeRepeated(id), "a transaction commits once", name)
    }
  }
}
