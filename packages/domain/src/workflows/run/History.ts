/**
 * The order in which the waits of an execution have ended. Pure.
 *
 * Each wait ends by one *turn*: the run gives it its outcome, or drops it because its branch was interrupted. A replay takes
 * the same turns in the same order. So the same branches win and lose, and the same compensations are registered. An outcome
 * is *late* if an interrupted branch gets it only for its compensation.
 *
 * Most waits begin as the result of a turn. One that begins after a promise or a timer gets a turn for that, too. Otherwise
 * a replay could interrupt its branch before that has come as far as the first time.
 */
import { labelIn, labelOf, type Path, type Turn } from "../stored/entries.ts"

export interface StoredTurn {
  readonly id: string
  readonly path: Path
  readonly how: "asked" | "given" | "late" | "dropped"
  readonly position: number
  /** `passed`: later turns don't wait for this one. `taken`: this run has taken it. */
  state: "pending" | "passed" | "taken"
}

export const idOf = (path: Path): string => JSON.stringify(path)

/** A replay does not enter a step that has an outcome. */
const isInsideStep = (path: Path): boolean => path.slice(0, -1).some((part) => part.startsWith(labelOf("step", "")))

const gives = (how: Turn[0]): boolean => how === "given" || how === "late"

/** A forgotten failure no longer interrupts other branches. So the drops after it are forgotten, too. */
const without = (turns: ReadonlyArray<Turn>, labels: ReadonlyArray<string>): Array<Turn> => {
  const isForgotten = ([how, path]: Turn) => how !== "asked" && labels.includes(labelIn(path.at(-1)!))
  const first = turns.findIndex(isForgotten)
  if (first < 0) return [...turns]
  const kept = turns.slice(first).filter((turn) => turn[0] !== "dropped" && !isForgotten(turn))
  return [...turns.slice(0, first), ...kept.map(([how, path]): Turn => [how === "late" ? "given" : how, path])]
}

export class History {
  readonly #turns: Array<StoredTurn> = []
  readonly #byId = new Map<string, StoredTurn>()
  readonly #asked = new Map<string, StoredTurn>()
  /** By the id of a race or a step. */
  readonly #inside = new Map<string, Array<StoredTurn>>()
  readonly #given = new Set<string>()
  readonly #counts = new Map<string, number>()
  #next = 0
  /** The position of the last turn that this run has taken. `Infinity` once it has added one. */
  #lastPosition = -1

  constructor(stored: Iterable<Turn>) {
    let turns: Array<Turn> = []
    for (const turn of stored) {
      if (turn[0] === "forgotten") turns = without(turns, turn[1])
      else turns.push(turn)
    }
    for (const [how, path] of turns) if (how !== "forgotten") this.#add(how, path)
  }

  #add(how: StoredTurn["how"], path: Path): void {
    const state = isInsideStep(path) ? "passed" : "pending"
    const turn: StoredTurn = { id: idOf(path), path, how, position: this.#turns.length, state }
    // New code has needed a wait that old code had dropped.
    const byId = how === "asked" ? this.#asked : this.#byId
    const replaced = byId.get(turn.id)
    if (replaced !== undefined) replaced.state = "taken"
    this.#turns.push(turn)
    byId.set(turn.id, turn)
    if (gives(how)) this.#given.add(labelIn(path.at(-1)!))
    for (let depth = 1; depth < path.length; depth++) {
      const outer = idOf(path.slice(0, depth))
      if (this.#inside.get(outer)?.push(turn) === undefined) this.#inside.set(outer, [turn])
    }
  }

  /** Names the next wait with this label. Several branches or attempts may wait for one signal. */
  newPath(around: Path, label: string): Path {
    const key = idOf([...around, label])
    const count = (this.#counts.get(key) ?? 0) + 1
    this.#counts.set(key, count)
    return [...around, `${label}#${count}`]
  }

  /** Returns the stored turn of a wait, unless this run has taken it. */
  turnOf(id: string): StoredTurn | undefined {
    const turn = this.#byId.get(id)
    return turn?.state === "taken" ? undefined : turn
  }

  /** Notes that a wait has begun, and returns whether the history has it at this place. */
  noteAsked(id: string): boolean {
    const turn = this.#asked.get(id)
    if (turn !== undefined) turn.state = "taken"
    return turn === undefined ? this.#byId.has(id) : turn.position > this.#lastPosition
  }

  /**
   * Takes the turn of a path, and returns whether the journal must get it. After a resume or a deploy, a stored turn may come
   * later than before. It is stored again then, so that the next replay has the order of this run.
   */
  take(path: Path, needsTurn: boolean): boolean {
    const stored = this.turnOf(idOf(path))
    if (stored !== undefined) stored.state = "taken"
    if (stored === undefined && !needsTurn) return false
    if (isInsideStep(path)) return stored === undefined
    const isInOrder = stored !== undefined && stored.position > this.#lastPosition
    this.#lastPosition = isInOrder ? stored.position : Infinity
    return !isInOrder
  }

  /** Lets a wait end in another way than its stored turn says. */
  discard(id: string): void {
    this.turnOf(id)!.state = "taken"
  }

  /** The first pending turn. The replay is over if there is none. */
  get next(): StoredTurn | undefined {
    while (this.#next < this.#turns.length && this.#turns[this.#next]!.state !== "pending") this.#next++
    return this.#turns[this.#next]
  }

  hasTurnsInside(id: string): boolean {
    return this.#inside.has(id)
  }

  /** Returns the labels of what earlier runs have given inside a race or a step, ever or after the last turn taken. */
  givenInside(id: string, when: "ever" | "later" = "ever"): Array<string> {
    const turns = (this.#inside.get(id) ?? []).filter(
      ({ position }) => when === "ever" || position > this.#lastPosition
    )
    return turns.flatMap(({ how, path }) => (gives(how) ? labelIn(path.at(-1)!) : []))
  }

  passInside(id: string): void {
    for (const turn of this.#inside.get(id) ?? []) if (turn.state === "pending") turn.state = "passed"
  }

  /** Gives up on the turns before a position, because today's code does not ask for them. */
  passUntil(position: number): void {
    for (let turn = this.next; turn !== undefined && turn.position < position; turn = this.next) turn.state = "passed"
  }

  noteGiven(label: string): void {
    this.#given.add(label)
  }

  /** Whether this run or an earlier one has given this outcome to any wait. */
  wasGiven(label: string): boolean {
    return this.#given.has(label)
  }
}
