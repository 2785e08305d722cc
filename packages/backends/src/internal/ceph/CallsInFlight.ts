/**
 * Limits the calls of one store to Ceph, and notices when they get no response.
 *
 * The limit is for each object. In a partial outage, the calls to an unavailable object would use up a common limit,
 * and the calls to healthy objects would wait behind them.
 */
import { codes, outcomeOf } from "./radosError.ts"

/**
 * The maximum number of calls to one object in flight. Only a commit and a flush write much, and each makes one write
 * at a time.
 */
const maxCallsPerObject = 64

/**
 * A call without a response for this long shows an outage, even if `responseTimeout` is longer. A shutdown promises to
 * wait no longer (docs/operations/deployment.md). In milliseconds.
 */
const maxSilenceMillis = 5000

interface ObjectCalls {
  inFlight: number
  /** The calls that wait for their turn. Each gets the result code of the call that it replaces. */
  readonly queue: Array<(code: number) => void>
}

export class CallsInFlight {
  private readonly timeoutMillis: number
  private readonly byObject = new Map<string, ObjectCalls>()
  /** The calls that have not ended, with the oldest first. */
  private readonly calls = new Set<{ readonly beganAt: number }>()
  private lastFailureAt = -Infinity
  /** Keeps the process alive while calls are in flight. */
  private readonly keepAlive = setInterval(() => {}, 2 ** 30).unref()

  constructor(timeoutMillis: number) {
    this.timeoutMillis = timeoutMillis
  }

  /** Whether a call has waited for too long, or has failed so recently that its retry may still be waiting. */
  get isSilent(): boolean {
    const now = performance.now()
    const [oldest] = this.calls
    return (
      now - this.lastFailureAt < this.timeoutMillis ||
      (oldest !== undefined && now - oldest.beganAt >= maxSilenceMillis)
    )
  }

  /** Runs a call when it is its turn. Resolves to its result code. */
  async run(object: string, send: () => Promise<number>): Promise<number> {
    const call = { beganAt: performance.now() }
    if (this.calls.add(call).size === 1) this.keepAlive.ref()
    let own = this.byObject.get(object)
    if (own === undefined) this.byObject.set(object, (own = { inFlight: 0, queue: [] }))
    let isTooLate = false
    if (own.inFlight < maxCallsPerObject) own.inFlight++
    else {
      // If each call in the queue waited for a timeout of its own, the time to fail would grow with their number.
      const before = await turnIn(own)
      isTooLate = before === codes.timedOut && performance.now() - call.beganAt >= this.timeoutMillis
    }
    const code = isTooLate ? codes.timedOut : await send()
    if (outcomeOf(code) === "unknown") this.lastFailureAt = performance.now()
    this.calls.delete(call)
    if (this.calls.size === 0) this.keepAlive.unref()
    const next = own.queue.shift()
    if (next !== undefined) next(code)
    else if (--own.inFlight === 0) this.byObject.delete(object)
    return code
  }

  close(): void {
    clearInterval(this.keepAlive)
  }
}

const turnIn = ({ queue }: ObjectCalls): Promise<number> => new Promise((resolve) => queue.push(resolve))
