/**
 * Decides when a call may be sent. It waits here while there is no connection, while the send window is full, and while
 * an earlier call of its line (`protocol/callOrder.ts`) is not on its way. So a client knows which calls it has never
 * sent, and calls that are retried arrive in their first order.
 */
import * as Effect from "effect/Effect"
import { RpcClientDefect, RpcClientError } from "effect/rpc/RpcClientError"
import { orderToText } from "../protocol/callOrder.ts"
import { randomName } from "./CallIds.ts"
import { SendWindow } from "./SendWindow.ts"

interface Line {
  readonly name: string
  last: Place | undefined
  /** Whether a call has ended without an outcome. No later success rules its copies out: it may be a stored result. */
  followsUnknown: boolean
}

/** A call in the outbox. */
export interface Place {
  readonly number: number
  /** What the call takes of the window. With 0, the window does not hold it back. */
  readonly bytes: number
  line: Line | undefined
  /** An earlier call of its line. See `previousOf`. */
  previous: Place | undefined
  /** The position in the send window after its last copy. */
  sentUpTo: number
  /** `idle`: before its first copy, or in a backoff. `starting`: its payload is being encoded. */
  state: "idle" | "queued" | "starting" | "sent"
  resume: ((turn: Effect.Effect<void, RpcClientError>) => void) | undefined
}

/** Returns the last call before this one that is still in the line. */
const previousOf = (place: Place): Place | undefined => {
  while (place.previous !== undefined && place.previous.line === undefined) place.previous = place.previous.previous
  return place.previous
}

/**
 * A server answers a call only when the earlier ones that it had at its arrival have ended, or wait. So one that is still
 * open after that success waits, and has left the line. This says nothing of a copy that was sent later.
 */
const hasPassed = (place: Place, earlier: Place | undefined): boolean =>
  earlier?.state === "sent" && earlier.sentUpTo < place.sentUpTo

export interface Options {
  readonly isConnected: () => boolean
  /** Runs a task in a later turn. */
  readonly later: (task: () => void) => void
  /** Sends a probe for this window. */
  readonly probe: (window: SendWindow) => void
}

export class Outbox {
  readonly #options: Options
  readonly #lines = new Map<string, Line>()
  /** The calls that are not `sent`. */
  readonly #unsent = new Set<Place>()
  /** The calls of lines that are `starting`, by their header. */
  readonly #starting = new Map<string, Place>()
  readonly #window = new SendWindow()
  #count = 0
  #isDue = false
  /** Why the last attempt to connect has failed. */
  #failure: RpcClientError | undefined

  constructor(options: Options) {
    this.#options = options
  }

  /** Adds a call. The caller must `remove` it. */
  add(bytes = 0, lineKey?: string): Place {
    let line = lineKey === undefined ? undefined : this.#lines.get(lineKey)
    if (lineKey !== undefined && line === undefined)
      this.#lines.set(lineKey, (line = { name: randomName(), last: undefined, followsUnknown: false }))
    const number = ++this.#count
    const place: Place = { number, bytes, line, previous: line?.last, sentUpTo: 0, state: "idle", resume: undefined }
    if (line !== undefined) line.last = place
    return place
  }

  /** Returns whether a call may be sent at once. If not, wait for its `turn`. */
  mayStart(place: Place): boolean {
    if (this.#failure !== undefined || !this.#options.isConnected()) return false
    const isFirst = this.#unsent.size === 0 || (this.#unsent.size === 1 && this.#unsent.has(place))
    return (place.bytes === 0 && place.line === undefined) || (isFirst && this.#window.hasRoom())
  }

  /**
   * Call this as soon as it is known that a call needs a `turn`. Later calls of its line then wait for it. Returns whether
   * its last copy was sent.
   */
  hold(place: Place): boolean {
    const wasSent = place.state === "sent"
    place.state = "idle"
    this.#unsent.add(place)
    return wasSent
  }

  /** Waits until a call may be sent. Fails if an attempt to connect has failed. */
  turn(place: Place): Effect.Effect<void, RpcClientError> {
    return Effect.callback((resume) => {
      if (this.#failure !== undefined) return resume(Effect.fail(this.#failure))
      if (this.mayStart(place)) return resume(Effect.void)
      this.#unsent.add(place)
      place.state = "queued"
      place.resume = resume
      this.wake()
    })
  }

  /** Counts a copy that is about to be sent. Returns the text of its `orderHeader`, if it is in a line. */
  start(place: Place): string | undefined {
    const { bytes, line, number } = place
    if (bytes > 0) place.sentUpTo = this.#window.add(bytes)
    if (line === undefined) return void this.#markSent(place)
    const previous = previousOf(place)?.number ?? 0
    const header = orderToText({ line: line.name, number, previous, followsUnknown: line.followsUnknown })
    place.state = "starting"
    this.#unsent.add(place)
    this.#starting.set(header, place)
    return header
  }

  /** Called when a call with this header goes to the transport. Its fiber may have paused since `start`. */
  written(header: string): void {
    const place = this.#starting.get(header)
    this.#starting.delete(header)
    if (place?.state === "starting") this.#markSent(place)
  }

  #markSent(place: Place): void {
    place.state = "sent"
    this.#unsent.delete(place)
    if (this.#unsent.size > 0 || this.#window.needsProbe) this.wake()
  }

  remove(place: Place, outcome: "succeeded" | "failed" | "unknown"): void {
    const { line } = place
    if (place.state === "sent" && outcome !== "unknown") this.#window.arrived(place.sentUpTo)
    if (this.#unsent.size > 0 && this.#unsent.delete(place)) this.wake()
    if (place.state === "starting")
      for (const [header, starting] of this.#starting) if (starting === place) this.#starting.delete(header)
    place.state = "idle"
    place.line = undefined
    if (line === undefined) return
    if (outcome === "unknown" && place.sentUpTo > 0) line.followsUnknown = true
    // For other outcomes, `previousOf` still lets go of the calls that have ended.
    while (hasPassed(place, previousOf(place)) && outcome === "succeeded") place.previous!.line = undefined
  }

  readonly connected = (): void => {
    this.#failure = undefined
    this.#window.reset()
    this.wake()
  }

  notConnected(failure: RpcClientError): void {
    if (!this.#options.isConnected()) this.#fail(failure)
  }

  close(): void {
    const reason = new RpcClientDefect({ message: "the client was closed", cause: undefined })
    this.#fail(new RpcClientError({ reason }))
  }

  #fail(failure: RpcClientError): void {
    this.#failure = failure
    for (const place of this.#unsent) if (place.state === "queued") place.resume!(Effect.fail(failure))
  }

  /** Looks soon for calls that may go. */
  wake(): void {
    if (this.#isDue) return
    this.#isDue = true
    this.#options.later(() => {
      this.#isDue = false
      if (this.#options.isConnected()) this.#release()
    })
  }

  #release(): void {
    const heldLines = new Set<Line | undefined>()
    for (const place of [...this.#unsent].sort((a, b) => a.number - b.number)) {
      const { bytes, line } = place
      if (place.state === "queued" && !heldLines.has(line) && (bytes === 0 || this.#window.hasRoom()))
        place.resume!(Effect.void)
      if (line !== undefined && this.#unsent.has(place)) heldLines.add(line)
    }
    if (this.#window.needsProbe) this.#options.probe(this.#window)
  }
}
