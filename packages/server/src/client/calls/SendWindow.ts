/**
 * Flow control for a client: limits the bytes in flight to the server. A connection is one queue, so a heartbeat waits
 * behind all that was sent before it. On a slow link, a burst of calls would cost the client its session.
 *
 * A response shows that its call has arrived. But calls may wait on the server. So when half of the window is in use, the
 * client sends a probe, to which the server responds immediately. The window grows while probes return in time. The
 * smallest window is probed only when it is full, because most clients never need more.
 */

/** The window of a new or quiet connection, in bytes. A link of 256 kbit/s carries it in 2 seconds. */
const minBytes = 64 * 1024
const maxBytes = 8 * 1024 * 1024

/**
 * The target queueing delay: a probe's round-trip time minus the fastest one seen. Below it, the window doubles. Above
 * twice as much, it halves.
 */
const targetMillis = 100

/** A window that has not been full for this long shrinks to `minBytes`, because the link may have changed. */
const quietMillis = 1000

export class SendWindow {
  private maxBytes = minBytes
  /**
   * Offsets in the stream of sent bytes: its end, the offset of the last probe, and how far the server has received it.
   */
  private sent = 0
  private probed = 0
  private arrivedPosition = 0
  private fastestMillis = Number.POSITIVE_INFINITY
  /** Whether `hasRoom` has found the window full since the last probe has ended. */
  private wasFull = false
  private fullAtMillis = 0

  /** One call always fits, however large it is. */
  hasRoom(): boolean {
    const hasRoom = this.sent - this.arrivedPosition < this.maxBytes
    this.wasFull ||= !hasRoom
    return hasRoom
  }

  /** Returns the position after these bytes. */
  add(bytes: number): number {
    return (this.sent += bytes)
  }

  /** Called when a call gets its response: all bytes up to its position have arrived. */
  arrived(position: number): void {
    this.arrivedPosition = Math.max(this.arrivedPosition, position)
  }

  /** Called for a new connection. */
  reset(): void {
    this.arrived(this.sent)
    this.maxBytes = minBytes
  }

  get needsProbe(): boolean {
    const isInUse = this.wasFull || this.maxBytes > minBytes
    return isInUse && this.sent - Math.max(this.probed, this.arrivedPosition) >= this.maxBytes / 2
  }

  /** Call this when a probe is sent. Call the result when the probe has ended. */
  probe(sentMillis: number): (nowMillis: number) => void {
    const sent = (this.probed = this.sent)
    return (nowMillis) => {
      this.arrived(sent)
      this.fastestMillis = Math.min(this.fastestMillis, nowMillis - sentMillis)
      const delayMillis = nowMillis - sentMillis - Math.min(this.fastestMillis, 2 * targetMillis)
      if (this.wasFull) this.fullAtMillis = nowMillis
      if (nowMillis - this.fullAtMillis > quietMillis) this.maxBytes = minBytes
      else if (delayMillis > 2 * targetMillis) this.maxBytes = Math.max(minBytes, this.maxBytes / 2)
      else if (delayMillis < targetMillis && this.wasFull) this.maxBytes = Math.min(maxBytes, this.maxBytes * 2)
      this.wasFull = false
    }
  }
}
