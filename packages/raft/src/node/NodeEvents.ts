/** Distributes the events of a Raft node, such as a new leader, to any number of streams. */
import type * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Queue from "effect/Queue"
import * as Stream from "effect/Stream"
import type { RaftEvent } from "../core/Types.ts"

/** An element of `RaftNode.events`, such as a change of role or membership. */
export type NodeEvent =
  | RaftEvent
  /** Since its start, the node has caught up: its state has everything that had been acknowledged before. */
  | { readonly _tag: "Ready" }

/** Events that a slow subscriber may be behind. Beyond that it misses the oldest ones. */
const maxBufferedEvents = 1024

type Subscriber = Queue.Enqueue<NodeEvent, Cause.Done>

export class NodeEvents {
  private readonly subscribers = new Set<Subscriber>()
  private isReady = false
  private hasEnded = false

  /** Publishes `Ready`, now and to later readers. */
  readonly publishReady = Effect.sync(() => {
    this.isReady = true
    this.publish({ _tag: "Ready" })
  })

  publish(event: NodeEvent): void {
    for (const subscriber of this.subscribers) Queue.offerUnsafe(subscriber, event)
  }

  /** The node has stopped. */
  end(): void {
    this.hasEnded = true
    for (const subscriber of this.subscribers) Queue.endUnsafe(subscriber)
  }

  /** All events from now on, after those that `current` returns. Ends when the node stops. */
  stream(current: () => ReadonlyArray<NodeEvent>): Stream.Stream<NodeEvent> {
    return Stream.callback<NodeEvent>(
      (queue) =>
        Effect.acquireRelease(
          Effect.sync(() => {
            for (const event of current()) Queue.offerUnsafe(queue, event)
            if (this.isReady) Queue.offerUnsafe(queue, { _tag: "Ready" })
            this.subscribers.add(queue)
            if (this.hasEnded) Queue.endUnsafe(queue)
          }),
          () => Effect.sync(() => this.subscribers.delete(queue))
        ),
      { bufferSize: maxBufferedEvents, strategy: "sliding" }
    )
  }
}
