/**
 * Keeps the order in which the waits of an execution have ended, and tells a replay which event comes next
 * (`nextMove.ts`). Pure. A wait is named by its *path*: the labels of the races and steps around it, and then its own.
 * A *label* is the kind and the name of a journal entry.
 *
 * Each wait ends by one *event*: the run gives it its outcome, or drops it because its coroutine was interrupted. A
 * replay takes the same events in the same order. So the same coroutines win and lose, and the same compensations are
 * registered. An outcome is *late* if an interrupted coroutine gets it only for its compensation.
 *
 * Most waits begin as the result of an event. One that begins after a promise or a timer gets an event for that, too. Otherwise
 * a replay could interrupt its coroutine before that has come as far as the first time.
 */
import { labelIn, labelOf, type Path, type HistoryEvent } from "../stored/entries.ts"

export interface StoredEvent {
  readonly id: string
  readonly path: Path
  readonly how: "asked" | "given" | "late" | "dropped"
  readonly position: number
  /** `passed`: later events don't wait for this one. `taken`: this run has taken it. */
  state: "pending" | "passed" | "taken"
}

export const idOf = (path: Path): string => JSON.stringify(path)

/** A replay does not enter a step that has an outcome. */
const isInsideStep = (path: Path): boolean => path.slice(0, -1).some((part) => part.startsWith(labelOf("step", "")))

const gives = (how: HistoryEvent[0]): boolean => how === "given" || how === "late"

/**
 * Removes the events of the work that a resume has *forgotten*, so that it runs again. A forgotten failure no longer
 * interrupts other coroutines, so the drops after it are removed, too.
 */
const without = (events: ReadonlyArray<HistoryEvent>, labels: ReadonlyArray<string>): Array<HistoryEvent> => {
  const isForgotten = ([how, path]: HistoryEvent) => how !== "asked" && labels.includes(labelIn(path.at(-1)!))
  const first = events.findIndex(isForgotten)
  if (first < 0) return [...events]
  const kept = events.slice(first).filter((event) => event[0] !== "dropped" && !isForgotten(event))
  return [...events.slice(0, first), ...kept.map(([how, path]): HistoryEvent => [how === "late" ? "given" : how, path])]
}

export class History {
  private readonly events: Array<StoredEvent> = []
  private readonly byId = new Map<string, StoredEvent>()
  private readonly asked = new Map<string, StoredEvent>()
  /** By the id of a race or a step. */
  private readonly inside = new Map<string, Array<StoredEvent>>()
  private readonly given = new Set<string>()
  private readonly counts = new Map<string, number>()
  private nextPosition = 0
  /** The position of the last event that this run has taken. `Infinity` once it has added one. */
  private lastPosition = -1

  constructor(stored: Iterable<HistoryEvent>) {
    let events: Array<HistoryEvent> = []
    for (const event of stored) {
      if (event[0] === "forgotten") events = without(events, event[1])
      else events.push(event)
    }
    for (const [how, path] of events) if (how !== "forgotten") this.add(how, path)
  }

  private add(how: StoredEvent["how"], path: Path): void {
    const state = isInsideStep(path) ? "passed" : "pending"
    const event: StoredEvent = { id: idOf(path), path, how, position: this.events.length, state }
    // A wait may have two stored events, if new code has needed a wait that old code had dropped. The later event
    // counts.
    const byId = how === "asked" ? this.asked : this.byId
    const replaced = byId.get(event.id)
    if (replaced !== undefined) replaced.state = "taken"
    this.events.push(event)
    byId.set(event.id, event)
    if (gives(how)) this.given.add(labelIn(path.at(-1)!))
    for (let depth = 1; depth < path.length; depth++) {
      const outer = idOf(path.slice(0, depth))
      if (this.inside.get(outer)?.push(event) === undefined) this.inside.set(outer, [event])
    }
  }

  /** Names the next wait with this label. Several coroutines or attempts may wait for one signal. */
  newPath(around: Path, label: string): Path {
    const key = idOf([...around, label])
    const count = (this.counts.get(key) ?? 0) + 1
    this.counts.set(key, count)
    return [...around, `${label}#${count}`]
  }

  /** Returns the stored event of a wait, unless this run has taken it. */
  eventOf(id: string): StoredEvent | undefined {
    const event = this.byId.get(id)
    return event?.state === "taken" ? undefined : event
  }

  /** Notes that a wait has begun, and returns whether the history has it at this place. */
  noteAsked(id: string): boolean {
    const event = this.asked.get(id)
    if (event !== undefined) event.state = "taken"
    return event === undefined ? this.byId.has(id) : event.position > this.lastPosition
  }

  /**
   * Takes the event of a path, and returns whether the journal must get it. After a resume or a deploy, a stored event may come
   * later than before. It is stored again then, so that the next replay has the order of this run.
   */
  take(path: Path, needsEvent: boolean): boolean {
    const stored = this.eventOf(idOf(path))
    if (stored !== undefined) stored.state = "taken"
    if (stored === undefined && !needsEvent) return false
    if (isInsideStep(path)) return stored === undefined
    const isInOrder = stored !== undefined && stored.position > this.lastPosition
    this.lastPosition = isInOrder ? stored.position : Infinity
    return !isInOrder
  }

  /** Lets a wait end in another way than its stored event says. */
  discard(id: string): void {
    this.eventOf(id)!.state = "taken"
  }

  /** The first pending event. The replay is over if there is none. */
  get next(): StoredEvent | undefined {
    while (this.nextPosition < this.events.length && this.events[this.nextPosition]!.state !== "pending")
      this.nextPosition++
    return this.events[this.nextPosition]
  }

  hasEventsInside(id: string): boolean {
    return this.inside.has(id)
  }

  /** Returns the labels of what earlier runs have given inside a race or a step, ever or after the last event taken. */
  givenInside(id: string, when: "ever" | "later" = "ever"): Array<string> {
    const events = (this.inside.get(id) ?? []).filter(({ position }) => when === "ever" || position > this.lastPosition)
    return events.flatMap(({ how, path }) => (gives(how) ? labelIn(path.at(-1)!) : []))
  }

  passInside(id: string): void {
    for (const event of this.inside.get(id) ?? []) if (event.state === "pending") event.state = "passed"
  }

  /** Gives up on the events before a position, because today's code does not ask for them. */
  passUntil(position: number): void {
    for (let event = this.next; event !== undefined && event.position < position; event = this.next)
      event.state = "passed"
  }

  noteGiven(label: string): void {
    this.given.add(label)
  }

  /** Whether this run or an earlier one has given this outcome to any wait. */
  wasGiven(label: string): boolean {
    return this.given.has(label)
  }
}
