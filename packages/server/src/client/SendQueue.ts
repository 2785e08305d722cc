/**
 * Decides when a call may be sent. It waits here while there is no connection, while the send window is full, and while
 * an earlier call of its pipeline (`protocol/callOrder.ts`) is not on its way. So a client knows which calls it has never
 * sent, and calls that are retried arrive in their first order.
 */
import * as Effect from "effect/Effect"
import { RpcClientDefect, RpcClientError } from "effect/rpc/RpcClientError"
import { orderToText } from "../protocol/callOrder.ts"
import { randomName } from "./CallIds.ts"
import { SendWindow } from "./SendWindow.ts"

interface Pipeline {
  readonly name: string
  last: QueuedCall | undefined
  /** Whether a call has ended without an outcome. No later success rules its copies out: it may be a stored result. */
  followsUnknown: boolean
}

/** A call in the send queue. */
export interface QueuedCall {
  readonly number: number
  /** What the call takes of the window. With 0, the window does not hold it back. */
  readonly bytes: number
  pipeline: Pipeline | undefined
  /** An earlier call of its pipeline. See `previousOf`. */
  previous: QueuedCall | undefined
  /** The position in the send window after its last copy. */
  sentUpTo: number
  /** `idle`: before its first copy, or in a backoff. `starting`: its payload is being encoded. */
  state: "idle" | "queued" | "starting" | "sent"
  resume: ((turn: Effect.Effect<void, RpcClientError>) => void) | undefined
}

/** Returns the last call before this one that is still in the pipeline. */
const previousOf = (queued: QueuedCall): QueuedCall | undefined => {
  while (queued.previous !== undefined && queued.previous.pipeline === undefined)
    queued.previous = queued.previous.previous
  return queued.previous
}

/**
 * A server answers a call only when the earlier ones that it had at its arrival have ended, or wait. So one that is still
 * open after that success waits, and has left the pipeline. This says nothing of a copy that was sent later.
 */
const hasPassed = (queued: QueuedCall, earlier: QueuedCall | undefined): boolean =>
  earlier?.state === "sent" && earlier.sentUpTo < queued.sentUpTo

export interface Options {
  readonly isConnected: () => boolean
  /** Runs a task in a later turn. */
  readonly later: (task: () => void) => void
  /** Sends a probe for this window. */
  readonly probe: (window: SendWindow) => void
}

export class SendQueue {
  readonly #options: Options
  readonly #pipelines = new Map<string, Pipeline>()
  /** The calls that are not `sent`. */
  readonly #unsent = new Set<QueuedCall>()
  /** The calls of pipelines that are `starting`, by their header. */
  readonly #starting = new Map<string, QueuedCall>()
  readonly #window = new SendWindow()
  #count = 0
  #isDue = false
  /** Why the last attempt to connect has failed. */
  #failure: RpcClientError | undefined

  constructor(options: Options) {
    this.#options = options
  }

  /** Adds a call. The caller must `remove` it. */
  add(bytes = 0, pipelineKey?: string): QueuedCall {
    let pipeline = pipelineKey === undefined ? undefined : this.#pipelines.get(pipelineKey)
    if (pipelineKey !== undefined && pipeline === undefined)
      this.#pipelines.set(pipelineKey, (pipeline = { name: randomName(), last: undefined, followsUnknown: false }))
    const number = ++this.#count
    const queued: QueuedCall = {
      number,
      bytes,
      pipeline,
      previous: pipeline?.last,
      sentUpTo: 0,
      state: "idle",
      resume: undefined
    }
    if (pipeline !== undefined) pipeline.last = queued
    return queued
  }

  /** Returns whether a call may be sent at once. If not, wait for its `turn`. */
  mayStart(queued: QueuedCall): boolean {
    if (this.#failure !== undefined || !this.#options.isConnected()) return false
    const isFirst = this.#unsent.size === 0 || (this.#unsent.size === 1 && this.#unsent.has(queued))
    return (queued.bytes === 0 && queued.pipeline === undefined) || (isFirst && this.#window.hasRoom())
  }

  /**
   * Call this as soon as it is known that a call needs a `turn`. Later calls of its pipeline then wait for it. Returns whether
   * its last copy was sent.
   */
  hold(queued: QueuedCall): boolean {
    const wasSent = queued.state === "sent"
    queued.state = "idle"
    this.#unsent.add(queued)
    return wasSent
  }

  /** Waits until a call may be sent. Fails if an attempt to connect has failed. */
  turn(queued: QueuedCall): Effect.Effect<void, RpcClientError> {
    return Effect.callback((resume) => {
      if (this.#failure !== undefined) return resume(Effect.fail(this.#failure))
      if (this.mayStart(queued)) return resume(Effect.void)
      this.#unsent.add(queued)
      queued.state = "queued"
      queued.resume = resume
      this.wake()
    })
  }

  /** Counts a copy that is about to be sent. Returns the text of its `orderHeader`, if it is in a pipeline. */
  start(queued: QueuedCall): string | undefined {
    const { bytes, pipeline, number } = queued
    if (bytes > 0) queued.sentUpTo = this.#window.add(bytes)
    if (pipeline === undefined) return void this.#markSent(queued)
    const previous = previousOf(queued)?.number ?? 0
    const header = orderToText({ pipeline: pipeline.name, number, previous, followsUnknown: pipeline.followsUnknown })
    queued.state = "starting"
    this.#unsent.add(queued)
    this.#starting.set(header, queued)
    return header
  }

  /** Called when a call with this header goes to the transport. Its fiber may have paused since `start`. */
  written(header: string): void {
    const queued = this.#starting.get(header)
    this.#starting.delete(header)
    if (queued?.state === "starting") this.#markSent(queued)
  }

  #markSent(queued: QueuedCall): void {
    queued.state = "sent"
    this.#unsent.delete(queued)
    if (this.#unsent.size > 0 || this.#window.needsProbe) this.wake()
  }

  remove(queued: QueuedCall, outcome: "succeeded" | "failed" | "unknown"): void {
    const { pipeline } = queued
    if (queued.state === "sent" && outcome !== "unknown") this.#window.arrived(queued.sentUpTo)
    if (this.#unsent.size > 0 && this.#unsent.delete(queued)) this.wake()
    if (queued.state === "starting")
      for (const [header, starting] of this.#starting) if (starting === queued) this.#starting.delete(header)
    queued.state = "idle"
    queued.pipeline = undefined
    if (pipeline === undefined) return
    if (outcome === "unknown" && queued.sentUpTo > 0) pipeline.followsUnknown = true
    // For other outcomes, `previousOf` still lets go of the calls that have ended.
    while (hasPassed(queued, previousOf(queued)) && outcome === "succeeded") queued.previous!.pipeline = undefined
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
    for (const queued of this.#unsent) if (queued.state === "queued") queued.resume!(Effect.fail(failure))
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
    const heldPipelines = new Set<Pipeline | undefined>()
    for (const queued of [...this.#unsent].sort((a, b) => a.number - b.number)) {
      const { bytes, pipeline } = queued
      if (queued.state === "queued" && !heldPipelines.has(pipeline) && (bytes === 0 || this.#window.hasRoom()))
        queued.resume!(Effect.void)
      if (pipeline !== undefined && this.#unsent.has(queued)) heldPipelines.add(pipeline)
    }
    if (this.#window.needsProbe) this.#options.probe(this.#window)
  }
}
