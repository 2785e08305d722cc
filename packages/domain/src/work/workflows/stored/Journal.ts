/**
 * Holds the journal of an execution in memory for its run: the stored entries, and the changes that are not stored yet.
 * `RunStorage.ts` commits these changes. An entry has a *kind* and a name (`entries.ts`), which together are its
 * *label*. The *inbox* of an execution has the signals and interrupts that are not in the journal yet. Pure.
 */
import { isAscii } from "../../../core/values/ValueCodec.ts"
import {
  type Entry,
  isFailure,
  type Kind,
  labelIn,
  labelOf,
  splitLabel,
  type Stored,
  type HistoryEvent
} from "./entries.ts"

/** When a change must be stored: before the function gets another outcome, before more work starts, or with any commit. */
export type Urgency = "now" | "beforeWork" | "later"

export interface Change {
  readonly kind: Kind
  readonly name: string
  /** `undefined` deletes the entry. */
  readonly entry: Entry | undefined
  readonly urgency: Urgency
  /** Whether the same commit deletes the entry from the inbox. */
  readonly isFromInbox: boolean
}

/** The maximum number of history events (`History.ts`) in one entry. */
const maxEvents = 50

/** The kinds of entries that `maxJournalEntries` counts. Entries of the other kinds only add details to these. */
const countedKinds: ReadonlyArray<Kind> = ["start", "step", "clock", "signal", "owned", "detached"]

const noEntries: ReadonlyMap<string, Entry> = new Map()

const encoder = new TextEncoder()

const bytesOf = (entry: Entry | undefined): number => {
  const text = entry === undefined ? "" : JSON.stringify(entry)
  return isAscii(text) ? text.length : encoder.encode(text).length
}

export class Journal {
  /** The entries that earlier runs have stored. */
  readonly loaded: Stored
  private readonly kinds = new Map<Kind, Map<string, Entry>>()
  private readonly unsavedChanges = new Map<string, Change>()
  private readonly urgencies: Record<Urgency, number> = { now: 0, beforeWork: 0, later: 0 }
  private newEvents: Array<HistoryEvent> = []
  private eventsUrgency: Urgency = "later"
  private totalBytes = 0

  constructor(stored: Stored) {
    this.loaded = stored
    for (const [[, , kind, name], entry] of stored) this.learn(kind, name, entry)
  }

  /** Returns the entries of a kind by their names. */
  all<K extends Kind>(kind: K): ReadonlyMap<string, Entry<K>> {
    // The cast is right, because the kind of an entry says what it has.
    return (this.kinds.get(kind) ?? noEntries) as ReadonlyMap<string, Entry<K>>
  }

  get<K extends Kind>(kind: K, name = ""): Entry<K> | undefined {
    return this.all(kind).get(name)
  }

  has(kind: Kind, name = ""): boolean {
    return this.all(kind).has(name)
  }

  get size(): number {
    return countedKinds.reduce((sum, kind) => sum + this.all(kind).size, 0)
  }

  /** The size of all entries as JSON. */
  get bytes(): number {
    return this.totalBytes
  }

  get events(): ReadonlyArray<HistoryEvent> {
    const chunks = this.all("events")
    return [...Array.from({ length: chunks.size }, (_, i) => chunks.get(`${i}`)!.value).flat(), ...this.newEvents]
  }

  /** For each label, when `forget` last deleted its outcome. The time is `Infinity` if this run has just done so. */
  get resetTimes(): ReadonlyMap<string, number> {
    const times = new Map<string, number>()
    for (const { at, value } of [...this.all("events").values(), { at: Infinity, value: this.newEvents }])
      for (const [how, labels] of value)
        if (how === "reset") for (const label of labels) times.set(label, Math.max(at, times.get(label) ?? at))
    return times
  }

  /** For each event, the labels of its wait and of the races and steps around that. */
  get paths(): ReadonlyArray<ReadonlyArray<string>> {
    return this.events.flatMap(([how, path]) => (how === "reset" ? [] : [path.map(labelIn)]))
  }

  /** Updates the copy in memory, without marking anything as unsaved. For entries that the store has already. */
  learn(kind: Kind, name: string, entry: Entry | undefined): void {
    this.totalBytes += bytesOf(entry) - bytesOf(this.get(kind, name))
    if (entry === undefined) this.kinds.get(kind)?.delete(name)
    else this.kinds.set(kind, (this.kinds.get(kind) ?? new Map()).set(name, entry))
  }

  put<K extends Kind>(kind: K, name: string, entry: Entry<K>, urgency: Urgency): void {
    this.change({ kind, name, entry, urgency, isFromInbox: false })
  }

  remove(kind: Kind, name: string, urgency: Urgency): void {
    if (this.has(kind, name)) this.change({ kind, name, entry: undefined, urgency, isFromInbox: false })
  }

  /**
   * Moves an entry from the inbox to the journal. If the journal has an entry with that label already, it keeps that
   * one. If `entry` is `undefined`, the entry is only deleted from the inbox.
   */
  takeFromInbox(kind: Kind, name: string, entry: Entry | undefined): void {
    this.change({ kind, name, entry: this.get(kind, name) ?? entry, urgency: "later", isFromInbox: true })
  }

  isTakenFromInbox(kind: Kind, name: string): boolean {
    return this.unsavedChanges.get(labelOf(kind, name))?.isFromInbox === true
  }

  private change(change: Change): void {
    const { entry, kind, name } = change
    const before = this.unsavedChanges.get(labelOf(kind, name))
    // The new change replaces an unsaved one of the same entry. `saved` only takes the old one off the list.
    if (before !== undefined) this.saved([before])
    const urgency = change.urgency === "later" ? (before?.urgency ?? "later") : change.urgency
    const isFromInbox = change.isFromInbox || before?.isFromInbox === true
    this.unsavedChanges.set(labelOf(kind, name), { kind, name, entry, urgency, isFromInbox })
    this.urgencies[urgency]++
    this.learn(kind, name, entry)
  }

  addEvent(event: HistoryEvent, urgency: "beforeWork" | "later"): void {
    this.newEvents.push(event)
    if (urgency !== "later") this.eventsUrgency = urgency
  }

  /**
   * Deletes the outcomes with these labels, so that their work runs again. The entry of a child or an item is kept,
   * with the state `stopped`. A step that has failed still counts as started.
   */
  forget(labels: ReadonlyArray<string>): void {
    this.keepTimesOf(labels)
    for (const [kind, name] of labels.map(splitLabel)) {
      const outcome = this.get(kind, name)
      if (kind === "step" && outcome && isFailure(outcome))
        this.put("started", name, { at: outcome.at, value: "failed" }, "now")
      const owned = kind === "signal" ? this.get("owned", name) : undefined
      if (owned !== undefined) this.put("owned", name, { ...owned, value: { ...owned.value, state: "stopped" } }, "now")
      // The outcome goes last. After a crash between two commits, the next run finds a failed sibling only by that.
      if (kind !== "owned") this.remove(kind, name, "now")
      if (kind !== "step") this.remove("clock", name, "now")
    }
    if (labels.length > 0) this.addEvent(["reset", labels], "beforeWork")
  }

  /** Keeps the time of each outcome at its first resume. Only later work can have depended on it (`UnclaimedWork.ts`). */
  private keepTimesOf(labels: ReadonlyArray<string>): void {
    const earlier = new Map([...this.resetTimes, ...this.keptFailureTimes])
    for (const label of labels) {
      const [at, value = null] = [this.get(...splitLabel(label))?.at, this.get("awaited", label)?.value]
      if (at !== undefined && !earlier.has(label)) this.put("awaited", label, { at, value }, "now")
    }
  }

  /** Records that an operator has resumed the execution with these failures, because fixed code handles them anew. */
  keepFailures(labels: ReadonlyArray<string>, at: number): void {
    this.keepTimesOf(labels)
    for (const label of labels) this.put("awaited", labelOf("halt", label), { at, value: null }, "now")
  }

  /** For each label, when it was last passed to `keepFailures`. */
  get keptFailureTimes(): ReadonlyArray<readonly [label: string, millis: number]> {
    return [...this.all("awaited")].flatMap(([name, { at }]) => {
      const [kind, label] = splitLabel(name)
      return kind === "halt" ? [[label, at] as const] : []
    })
  }

  /** Whether there are changes that are at least this urgent. */
  hasUnsaved(urgency: Urgency): boolean {
    if (urgency === "later") return this.unsavedChanges.size + this.newEvents.length > 0
    const { beforeWork, now } = this.urgencies
    return now > 0 || (urgency === "beforeWork" && (beforeWork > 0 || this.eventsUrgency !== "later"))
  }

  /**
   * Returns the unsaved changes, the oldest first. Before that, it packs the new events into entries. So each event
   * comes after the outcome that it refers to, and the caller may store only the first part of the list.
   */
  unsaved(nowMillis: number): ReadonlyArray<Change> {
    while (this.newEvents.length > 0) {
      const entry = { at: nowMillis, value: this.newEvents.splice(0, maxEvents) }
      this.put("events", `${this.all("events").size}`, entry, this.eventsUrgency)
    }
    this.eventsUrgency = "later"
    return [...this.unsavedChanges.values()]
  }

  /** Lets an unsaved change wait until work starts. Returns the change that replaces it. */
  postpone(change: Change): Change {
    const postponed: Change = { ...change, urgency: "beforeWork" }
    this.unsavedChanges.set(labelOf(change.kind, change.name), postponed)
    this.urgencies[change.urgency]--
    this.urgencies.beforeWork++
    return postponed
  }

  /** The only unsaved change, if there is exactly one, and no new event. */
  get onlyChange(): Change | undefined {
    const isOne = this.unsavedChanges.size === 1 && this.newEvents.length === 0
    return isOne ? this.unsavedChanges.values().next().value : undefined
  }

  /** Notes that these changes are committed. An entry that has changed again meanwhile stays unsaved. */
  saved(changes: ReadonlyArray<Change>): void {
    for (const change of changes) {
      const label = labelOf(change.kind, change.name)
      if (this.unsavedChanges.get(label) !== change) continue
      this.unsavedChanges.delete(label)
      this.urgencies[change.urgency]--
    }
  }
}
