/**
 * Detects dead connections to a PostgreSQL or Redis server, for the `Endpoint.ts` of each. A silent connection is
 * replaced, and a slow one is kept, by this rule. The times are the defaults.
 *
 * 1. A connection is *suspect* if it waits for a response or a handshake, and no byte has arrived for 1 second.
 * 2. A probe then asks the server on a newer connection (`Prober.ts`). If the server does not respond there either, or
 *    is working on the call, the connection stays, and the probe is repeated.
 * 3. A large call may still be in transit, which the sender can't see. So the probe first sends as many bytes itself.
 * 4. If the call still has no response half a second after all that, the probe has *overtaken* it, and the connection
 * is replaced.
 * 5. After `responseTimeout` without any progress, it is replaced in any case.
 *
 * So a silent connection delays a heartbeat by about 2 seconds, of the 7.5 that a lease allows. A timer *checks* each
 * waiting connection several times a second. `checksPerSilence` checks make the second of rule 1. The code counts
 * checks instead of measuring time, because the event loop of this process may have been blocked.
 */
import * as Effect from "effect/Effect"
import { checksPerSilence, type Timeouts, timeoutsOf, timeoutsOfLease } from "@weft/domain/core/sessions/Timeouts"
import type { OutageLog } from "@weft/domain/internal/client"
import { type Probe, Prober } from "./Prober.ts"

export const defaultResponseTimeoutMillis = timeoutsOf().leaseMillis

export interface Options {
  /** Longest wait without progress, in milliseconds. */
  readonly responseTimeoutMillis: number
  /** All other times are fractions of this one, or of `responseTimeout` if that is shorter. */
  readonly leaseMillis: number
  readonly warn: (message: string) => void
  /** The logs of the stores that use the server. They learn of each probe that fails. */
  readonly logs?: ReadonlySet<OutageLog> | undefined
}

/** Returns a `warn` that logs with the caller's services. */
export const makeWarn: Effect.Effect<Options["warn"]> = Effect.map(
  Effect.context<never>(),
  (context) => (message: string) => void Effect.runForkWith(context)(Effect.logWarning(message))
)

/** What the rule needs of a connection. */
export interface Watched {
  /** The name by which a probe asks the server whether it works on this connection's call. Only PostgreSQL can tell. */
  readonly tag?: string
  readonly bytesRead: () => number
  /** The size of the calls that wait for a response. */
  readonly pendingBytes: () => number
  /** Sends a call that does nothing. Without it, an idle connection is checked only by its next call. */
  readonly ping?: (() => void) | undefined
  /** Closes the connection immediately, and fails its calls. Their callers send them again. */
  readonly drop: (why: string) => void
}

/** After a probe has overtaken a call, the call gets this many more checks. TCP may have to resend its response. */
const graceChecks = 2

/** After a slow response, a probe comes at most this many checks later than usual. That is a fifth of the lease. */
const maxExtraChecks = 2 * checksPerSilence

/** Watches the connections to one server. They share its probe. */
export class Watchdog {
  readonly options: Options
  readonly timeouts: Timeouts
  readonly prober: Prober
  /** How the log names the server. */
  readonly label: string
  /** How many checks the slowest recent response took. That is remembered for the time of one lease. */
  private slowest = { checks: 0, untilMillis: 0 }

  constructor(label: string, openProbe: () => Probe, options: Options) {
    this.label = label
    this.options = options
    this.timeouts = timeoutsOfLease(Math.min(options.leaseMillis, options.responseTimeoutMillis))
    this.prober = new Prober(openProbe, this.timeouts)
  }

  /**
   * After how many silent checks a probe starts. On a link whose round trip is longer than the usual limit, each call
   * would start one. So the limit grows by the delay of the slowest recent response.
   */
  get checksUntilProbe(): number {
    return checksPerSilence + this.extraChecks
  }

  /**
   * Records that a response came after `afterChecks` checks. It replaces `slowest` if it was slow enough to start a
   * probe, and at least about as slow as `slowest`.
   */
  noteResponse(afterChecks: number): void {
    const checks = Math.min(afterChecks, maxExtraChecks)
    // The same delay spans one check more or less, depending on when the call began.
    if (checks >= checksPerSilence && checks + 1 >= this.extraChecks)
      this.slowest = { checks, untilMillis: performance.now() + this.timeouts.leaseMillis }
  }

  private get extraChecks(): number {
    return performance.now() < this.slowest.untilMillis ? this.slowest.checks : 0
  }

  /** Call it when the connection begins to open. */
  watch(connection: Watched): Watch {
    return new Watch(connection, this)
  }

  close(): void {
    this.prober.close()
  }
}

/** A time in which a connection waits, and receives nothing. All its times are counted in checks since its start. */
interface Silence {
  checks: number
  /** The check from which a response is due. It is 0, unless the call has asked the server to block. */
  readonly dueAt: number
  /** The check of the last progress. */
  progressAt: number
  /** The check of the next probe. `Infinity` while one runs. */
  probeAt: number
  /** The check at which the connection is replaced. `Infinity` unless a probe has overtaken it. */
  replaceAt: number
  /** How many bytes probes must still send, to have sent as many as the pending calls have. */
  bytesToSend: number
}

/**
 * Applies the rule to one connection. One timer serves all its calls, because a timer for each would slow them down.
 */
export class Watch {
  private readonly connection: Watched
  private readonly watchdog: Watchdog
  private readonly openedMillis = performance.now()
  private state: "idle" | "checking" | "closed" = "idle"
  private timer: NodeJS.Timeout | undefined
  /** The calls that wait for a response. */
  calls = 0
  private blockMillis = 0
  private bytesRead = 0
  private silence: Silence | undefined

  constructor(connection: Watched, watchdog: Watchdog) {
    this.connection = connection
    this.watchdog = watchdog
  }

  /** A call or the handshake begins. `blockMillis`: for how long the call tells the server to wait. */
  begin(blockMillis = 0): void {
    this.calls++
    this.blockMillis = blockMillis
    if (this.state !== "idle") return
    this.state = "checking"
    this.schedule(this.check, this.watchdog.timeouts.checkMillis)
  }

  end(): void {
    this.calls--
    if (this.silence !== undefined) this.watchdog.noteResponse(this.silence.checks - this.silence.dueAt)
    this.silence = undefined
  }

  close(): void {
    this.state = "closed"
    this.silence = undefined
    clearTimeout(this.timer)
  }

  private schedule(next: () => void, millis: number): void {
    clearTimeout(this.timer)
    this.timer = setTimeout(next, millis).unref()
  }

  /** Runs every `checkMillis` while a call waits. Counts the silence, and starts a probe or replaces the connection. */
  private readonly check = (): void => {
    const { options, timeouts } = this.watchdog
    const { checkMillis } = timeouts
    if (this.calls === 0) return this.becomeIdle()
    this.schedule(this.check, checkMillis)
    const { silence } = this
    if (silence === undefined || this.connection.bytesRead() !== this.bytesRead) return this.beginSilence()
    silence.checks++
    if (silence.checks >= silence.replaceAt)
      this.replace(`no response within ${Math.round(silence.checks * checkMillis)} ms, though a new connection got one`)
    else if ((silence.checks - silence.progressAt) * checkMillis >= options.responseTimeoutMillis)
      this.replace(`no response within ${options.responseTimeoutMillis} ms (responseTimeout)`)
    else if (silence.checks >= silence.probeAt) void this.probe(silence)
  }

  /** Stops the checks while no call waits, and schedules a ping if the connection has one. */
  private becomeIdle(): void {
    this.state = "idle"
    const { ping } = this.connection
    if (ping !== undefined) this.schedule(ping, this.watchdog.timeouts.failoverMillis)
  }

  private beginSilence(): void {
    const dueAt = Math.ceil(this.blockMillis / this.watchdog.timeouts.checkMillis)
    this.bytesRead = this.connection.bytesRead()
    this.silence = {
      checks: 0,
      dueAt,
      progressAt: dueAt,
      probeAt: dueAt + this.watchdog.checksUntilProbe,
      replaceAt: Infinity,
      bytesToSend: this.connection.pendingBytes()
    }
  }

  private async probe(silence: Silence): Promise<void> {
    const nextAt = silence.checks + checksPerSilence
    silence.probeAt = Infinity
    // A probe that fails proves nothing about the connection. But the whole server may be down.
    const isOvertaken = await this.isCallLost(silence).catch(() => {
      const { label, options } = this.watchdog
      for (const log of options.logs ?? []) log.suspect(`No response from ${label}.`)
      return false
    })
    if (isOvertaken) silence.replaceAt = silence.checks + graceChecks
    else silence.probeAt = nextAt
  }

  /**
   * Whether the server has responded to the probe, has received as many bytes from it as the call has, and still does
   * not work on the call. The call is then probably lost.
   */
  private async isCallLost(silence: Silence): Promise<boolean> {
    const { prober } = this.watchdog
    const { tag } = this.connection
    // The probe needs a connection that is newer than this one. An older one has long finished its handshake, so the
    // comparison would be unfair. It may also lead to another server.
    prober.closeIfOlder(this.openedMillis)
    if (await prober.isWorkingFor(tag)) return false
    while (silence.bytesToSend > 0 && this.silence === silence) {
      silence.bytesToSend -= await prober.sendPadding(silence.bytesToSend)
      silence.progressAt = silence.checks
    }
    // The call may have arrived meanwhile.
    return this.silence === silence && !(await prober.isWorkingFor(tag))
  }

  private replace(why: string): void {
    const { label, options } = this.watchdog
    this.close()
    options.warn(
      `A connection to ${label} is silent: ${why}. It is replaced, and its calls are sent again. If this repeats, check the server and the network.`
    )
    this.connection.drop(why)
  }
}
