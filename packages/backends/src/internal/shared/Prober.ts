/**
 * Keeps a temporary second connection to a server, the *probe*. When a call has had no response for a while, its
 * connection is *suspect*: the server may only be slow, or the connection may be dead. `Watchdog.ts` then asks over the
 * probe whether the server is working on that call. The probe is open only while a connection is suspect.
 */
import { setTimeout as sleep } from "node:timers/promises"
import type { Timeouts } from "@weft/domain/core/sessions/Timeouts"

/** A new connection to the server. A call rejects if the server has not responded to it, at the latest at `close`. */
export interface Probe {
  /** Whether the server is running or blocking a call of the connection with this tag. */
  readonly isWorkingFor: (tag: string | undefined) => Promise<boolean>
  /** Resolves when the server has received these bytes. */
  readonly send: (padding: Buffer) => Promise<unknown>
  readonly close: () => void
}

const maxPaddingBytes = 64 * 1024

/** A link is slow if one chunk of padding takes longer than this, in milliseconds. */
const slowPaddingMillis = 25

export class Prober {
  private readonly open: () => Probe
  private readonly timeouts: Timeouts
  /**
   * The timer closes a probe that has had no response for `failoverTimeout`. Such a probe is no longer needed, or its
   * own connection is dead.
   */
  private current: { readonly probe: Probe; readonly openedMillis: number; readonly timer: NodeJS.Timeout } | undefined
  private isClosed = false

  constructor(open: () => Probe, timeouts: Timeouts) {
    this.open = open
    this.timeouts = timeouts
  }

  isWorkingFor(tag: string | undefined): Promise<boolean> {
    return this.withProbe((probe) => probe.isWorkingFor(tag))
  }

  /**
   * Sends one chunk of at most `maxBytes` random bytes, and returns its size. Padding shows whether a large call could
   * have arrived by now.
   */
  async sendPadding(maxBytes: number): Promise<number> {
    // A tunnel could compress zeros.
    const padding = crypto.getRandomValues(Buffer.alloc(Math.min(maxBytes, maxPaddingBytes)))
    const startMillis = performance.now()
    await this.withProbe((probe) => probe.send(padding))
    const millis = performance.now() - startMillis
    // The suspect call may share a slow link with the probe. The pause leaves most of the link to that call.
    if (padding.length < maxBytes && millis > slowPaddingMillis)
      await sleep(Math.min(2 * millis, this.timeouts.backoffMillis), undefined, { ref: false })
    return padding.length
  }

  /** Closes the probe if it was opened before `millis`, a time of `performance.now()`. */
  closeIfOlder(millis: number): void {
    if (this.current !== undefined && this.current.openedMillis < millis) this.closeProbe()
  }

  close(): void {
    this.isClosed = true
    this.closeProbe()
  }

  private async withProbe<A>(call: (probe: Probe) => Promise<A>): Promise<A> {
    if (this.isClosed) throw new Error("the store is closed")
    const current = (this.current ??= {
      probe: this.open(),
      openedMillis: performance.now(),
      timer: setTimeout(() => this.closeProbe(), this.timeouts.failoverMillis).unref()
    })
    try {
      const response = await call(current.probe)
      if (this.current === current) current.timer.refresh()
      return response
    } catch (error) {
      if (this.current === current) this.closeProbe()
      throw error
    }
  }

  private closeProbe(): void {
    clearTimeout(this.current?.timer)
    this.current?.probe.close()
    this.current = undefined
  }
}
