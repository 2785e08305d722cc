/**
 * Keeps the order in which the waits of an execution have ended, and tells a replay which event comes next
 * (`replay.ts`). Pure. A wait is named by its *path*: the labels of the races and steps around it, and then its own.
 * A label is a journal entry's kind and name.
 *
 * Each wait ends by one *event*: its outcome is `delivered`, or it is `cancelled` because its coroutine was
 * interrupted. A replay takes the same events in the same order. So the same coroutines win and lose, and the same
 * compensations are registered. An outcome is `deliveredAfterCancel` if an interrupted coroutine gets it only for its
 * compensation.
 *
 * Most waits begin because another wait has ended, so the history fixes their order, too. A wait that begins after a
 * promise is different, and gets an extra event, `scheduled`, for its beginning. Without it, a replay could
 * interrupt the coroutine before it has got as far as it did in the first run.
 */
import { labelIn, labelOf, type Path, type HistoryEvent } from "../stored/entries.ts"

export interface StoredEvent {
  readonly id: string
  readonly path: Path
  readonly how: "scheduled" | "delivered" | "deliveredAfterCancel" | "cancelled"
  readonly position: number
  /**
   * `pending`: the replay has yet to repeat this event. `passed`: the replay continues without waiting for it. `taken`:
   * this run has repeated or discarded it.
   */
  state: "pending" | "passed" | "taken"
}

export const idOf = (path: Path): string => JSON.stringify(path)

/**
 * Whether a wait is inside a step. A replay does not run a step that has an outcome, so it need not wait for such
 * events.
 */
const isInsideStep = (path: Path): boolean =>
  path.slice(0, -1).some((segment) => segment.startsWith(labelOf("step", "")))

const isDelivery = (how: HistoryEvent[0]): boolean => how === "delivered" || how === "deliveredAfterCancel"

/**
 * Removes the events of the failed work that an operator's resume has *reset* (deleted from the journal), so that this
 * work runs again. A failure that was reset no longer interrupts other coroutines, so the `cancelled` events after it
 * are removed, too.
 */
const withoutReset = (events: ReadonlyArray<HistoryEvent>, labels: ReadonlyArray<string>): Array<HistoryEvent> => {
  const isReset = ([how, path]: HistoryEvent) => how !== "scheduled" && labels.includes(labelIn(path.at(-1)!))
  const first = events.findIndex(isReset)
  if (first < 0) return [...events]
  const kept = events.slice(first).filter((event) => event[0] !== "cancelled" && !isReset(event))
  return [
    ...events.slice(0, first),
    ...kept.map(([how, path]): HistoryEvent => [how === "deliveredAfterCancel" ? "delivered" : how, path])
  ]
}

export class History {
  private readonly events: Array<StoredEvent> = []
  private readonly byId = new Map<string, StoredEvent>()
  private readonly scheduled = new Map<string, StoredEvent>()
  /** The events inside each race or step, by the id of that race or step. */
  private readonly inside = new Map<string, Array<StoredEvent>>()
  private readonly delivered = new Set<string>()
  private readonly firstEnds = new Map<string, number>()
  private readonly counts = new Map<string, number>()
  /** For each label, the step or race inside which an earlier run has used it. */
  private readonly reserved = new Map<string, Path>()
  private nextPosition = 0
  /** The position of the last event that this run has taken. `Infinity` once it has added one. */
  private lastPosition = -1

  constructor(stored: Iterable<HistoryEvent>) {
    let events: Array<HistoryEvent> = []
    for (const event of stored) {
      if (event[0] === "reset") events = withoutReset(events, event[1])
      else events.push(event)
    }
    for (const [how, path] of events) if (how !== "reset") this.add(how, path)
  }

  private add(how: StoredEvent["how"], path: Path): void {
    const state = isInsideStep(path) ? "passed" : "pending"
    const event: StoredEvent = { id: idOf(path), path, how, position: this.events.length, state }
    // A wait may have two stored events, if new code has needed a wait that old code had dropped. The later event
    // counts.
    const byId = how === "scheduled" ? this.scheduled : this.byId
    const replaced = byId.get(event.id)
    if (replaced !== undefined) replaced.state = "taken"
    this.events.push(event)
    byId.set(event.id, event)
    const label = labelIn(path.at(-1)!)
    if (isDelivery(how)) this.delivered.add(label)
    if (how !== "scheduled" && !this.firstEnds.has(label)) this.firstEnds.set(label, event.position)
    for (let depth = 1; depth < path.length; depth++) {
      const outer = idOf(path.slice(0, depth))
      if (this.inside.get(outer)?.push(event) === undefined) this.inside.set(outer, [event])
    }
  }

  /**
   * Returns the path of a new wait with this label. Several coroutines or attempts may wait for the same signal, so the
   * path ends with a running number.
   */
  newPath(around: Path, label: string): Path {
    const key = around.length === 0 ? label : idOf([...around, label])
    const count = (this.counts.get(key) ?? 0) + 1
    this.counts.set(key, count)
    return [...around, `${label}#${count}`]
  }

  /** Returns the stored event of a wait, unless this run has taken it. */
  eventOf(id: string): StoredEvent | undefined {
    const event = this.byId.get(id)
    return event?.state === "taken" ? undefined : event
  }

  /**
   * Notes that a wait has begun. Returns `true` if the history already accounts for that, so that no new `scheduled`
   * event is needed.
   */
  noteScheduled(id: string): boolean {
    const event = this.scheduled.get(id)
    if (event !== undefined) event.state = "taken"
    return event === undefined ? this.byId.has(id) : event.position > this.lastPosition
  }

  /**
   * Marks the stored event of a path as taken. Returns `true` if the caller must add an event to the journal. That is
   * so if none is stored and `needsEvent` is set. It is also so if, after a resume or a deploy, the event comes later
   * than in the stored order. Storing it again gives the next replay the order of this run.
   */
  take(path: Path, needsEvent: boolean): boolean {
    const stored = this.isEmpty ? undefined : this.eventOf(idOf(path))
    if (stored !== undefined) stored.state = "taken"
    if (stored === undefined && !needsEvent) return false
    if (isInsideStep(path)) return stored === undefined
    const isInOrder = stored !== undefined && stored.position > this.lastPosition
    this.lastPosition = isInOrder ? stored.position : Infinity
    return !isInOrder
  }

  /** Discards the stored event of a wait, so that the wait may end differently. */
  discard(id: string): void {
    this.eventOf(id)!.state = "taken"
  }

  /** Whether earlier runs have stored no event. */
  get isEmpty(): boolean {
    return this.events.length === 0
  }

  /** The first pending event. The replay is over if there is none. */
  get next(): StoredEvent | undefined {
    while (this.nextPosition < this.events.length && this.events[this.nextPosition]!.state !== "pending")
      this.nextPosition++
    return this.events[this.nextPosition]
  }

  /** Returns the position at which an earlier run has first ended a wait with this label. */
  positionOf(label: string): number | undefined {
    return this.firstEnds.get(label)
  }

  hasEventsInside(id: string): boolean {
    return this.inside.has(id)
  }

  /**
   * Returns the labels of the outcomes that earlier runs have delivered to waits inside a race or a step. With `later`,
   * only those that come after the last event that this run has taken.
   */
  deliveredInside(id: string, when: "ever" | "later" = "ever"): Array<string> {
    const events = this.inside.get(id)?.filter(({ position }) => when === "ever" || position > this.lastPosition)
    return events?.flatMap(({ how, path }) => (isDelivery(how) ? labelIn(path.at(-1)!) : [])) ?? []
  }

  /**
   * Called when the run comes to a step or a race. Reserves the labels that earlier runs have used inside it. A replay
   * may skip the code inside, and would otherwise not detect that other code reuses these labels.
   */
  reserveNamesInside(path: Path): void {
    if (this.inside.size > 0) for (const label of this.deliveredInside(idOf(path))) this.reserved.set(label, path)
  }

  /** Whether a wait has a name that is reserved for another step or race. */
  isUsedElsewhere(path: Path): boolean {
    const owner = this.reserved.size > 0 ? this.reserved.get(labelIn(path.at(-1)!)) : undefined
    return owner !== undefined && owner.some((segment, i) => segment !== path[i])
  }

  /** Lets the replay continue without the events inside a race, which it will not run again. */
  skipInside(id: string): void {
    for (const event of this.inside.get(id) ?? []) if (event.state === "pending") event.state = "passed"
  }

  /** Skips the events before a position, because the current code does not ask for them. */
  skipUntil(position: number): void {
    for (let event = this.next; event !== undefined && event.position < position; event = this.next)
      event.state = "passed"
  }

  noteDelivered(label: string): void {
    this.delivered.add(label)
  }

  /** Whether this run or an earlier one has delivered this outcome to any wait. */
  wasDelivered(label: string): boolean {
    return this.delivered.has(label)
  }
}
