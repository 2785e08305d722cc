/**
 * Tells a Raft node its leader's wall-clock time. The leader adds its time to each `ReadIndexReply`, so a follower that
 * reads learns the time without an extra message. A follower without reads sends a `ReadIndex` for this purpose when
 * the leader changes, and every few seconds.
 */
import type { Message, NodeId } from "../core/Types.ts"
import type { Driver } from "../driver/Driver.ts"
import type { NetPort } from "../driver/Ports.ts"

/** Learns the time of day of the leader. */
export interface ClockObserver {
  /**
   * Called before the node asks the leader. `observe` gets this time back with the reply.
   */
  readonly monotonicMillis: () => number
  /** The leader had this time, in milliseconds since 1970, at some moment since `sentMillis`. */
  readonly observe: (wallMillis: number, sentMillis: number) => void
}

/** A follower that does not read asks this often, in milliseconds. */
const intervalMillis = 5_000

export class LeaderClock {
  private readonly observer: ClockObserver | undefined
  /** The oldest request without a reply. Its `sentMillis` is also a lower bound for the reply to any later request. */
  private asked: { readonly batch: number; readonly runId: number; readonly sentMillis: number } | undefined
  private lastLeader: NodeId | undefined
  private lastRequestMillis = -Infinity

  constructor(observer: ClockObserver | undefined) {
    this.observer = observer
  }

  /** Returns a network that adds this node's time to its replies, and notes its requests. */
  wrapNet(net: NetPort): NetPort {
    return {
      flush: () => net.flush(),
      send: (message) => {
        if (message._tag === "ReadIndex") this.noteRequest(message)
        const isReply = message._tag === "ReadIndexReply" && message.index > 0
        return net.send(isReply ? { ...message, wallMillis: Date.now() } : message)
      }
    }
  }

  private noteRequest({ batch, runId, to }: Extract<Message, { readonly _tag: "ReadIndex" }>): void {
    if (this.observer === undefined) return
    if (to !== this.lastLeader) this.asked = undefined
    this.asked ??= { batch, runId, sentMillis: this.observer.monotonicMillis() }
    this.lastLeader = to
    this.lastRequestMillis = performance.now()
  }

  receive(message: Message): void {
    const { asked } = this
    if (message._tag !== "ReadIndexReply" || message.runId !== asked?.runId || message.batch < asked.batch) return
    this.asked = undefined
    if (message.wallMillis !== undefined) this.observer!.observe(message.wallMillis, asked.sentMillis)
  }

  tick(driver: Driver): void {
    const { observer } = this
    const { leader, role } = driver.raft
    if (observer === undefined || leader === undefined) return
    if (role === "leader") {
      const sentMillis = observer.monotonicMillis()
      observer.observe(Date.now(), sentMillis)
    } else if (leader !== this.lastLeader || performance.now() - this.lastRequestMillis >= intervalMillis) {
      this.asked = undefined
      this.lastRequestMillis = performance.now()
      driver.read("readIndex", () => {})
    }
    this.lastLeader = leader
  }
}
