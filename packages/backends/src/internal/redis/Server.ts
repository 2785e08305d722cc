/**
 * Calls the Lua scripts of a store in Redis, and retries a call until the server has answered. Time limits prevent a
 * replaced server from acknowledging commits that will be lost.
 *
 * If a primary is paused and replaced, it may resume and run all waiting calls before it learns of its replacement. So
 * each call names its server, and has a deadline by that server's clock. After a silence as long as a failover, the
 * next call waits for `settleMillis`, because the old primary may still answer for a moment.
 */
import { setTimeout as sleep } from "node:timers/promises"
import type { CacheRequest, ReadCache, StoreClock } from "@weft/domain/BackendKit"
import { nextEpoch, type Version } from "@weft/domain/core/commits/Version"
import type { StoreError } from "@weft/domain/StoreError"
import type { OutageLog } from "@weft/domain/internal/client"
import type { Connection, Script } from "./Connection.ts"
import { Reader, Writer } from "../shared/msgpack.ts"
import { toStoreError, failureOf, isFromReplica, isOffline, textOf, type Failure } from "./redisError.ts"
import { status } from "./scriptLayout.ts"

export interface Options {
  /** How error messages name the store. */
  readonly storeLabel: string
  /** Shortest time after which a silent server may have been replaced, in milliseconds. */
  readonly failoverMillis: number
  /** How long a call is retried before it fails, in milliseconds. */
  readonly patienceMillis: number
  /** A new history clears it. */
  readonly cache: ReadCache
  /** Gets the time of each response. */
  readonly clock: StoreClock
}

/** Pause after a silence in which the server may have been replaced, in milliseconds. */
const settleMillis = 2000

/** Backoff between retries, in milliseconds. */
const minRetryMillis = 20
const maxRetryMillis = 200

/** A script, and the function that writes its payload. */
export interface Call {
  readonly script: Script
  readonly write: (to: Writer) => void
  /** What the response must have for the read cache. */
  readonly asked?: CacheRequest
}

const noCache: CacheRequest = { since: -1, channels: [] }

/**
 * Ends the retries of a call. Node creates the signal of an `AbortController` at its first use, and that is slow. So a
 * call that is answered at once never looks at the signal.
 */
type Stop = Pick<AbortController, "signal">

/** A call without a response. */
export class CallFailed extends Error {
  /** Whether one of its copies may have run. */
  readonly mayHaveRun: boolean
  readonly error: StoreError

  constructor(mayHaveRun: boolean, error: StoreError) {
    super(error.message, { cause: error })
    this.mayHaveRun = mayHaveRun
    this.error = error
  }
}

/** What the server reported about the store, and the rest of its reply. */
export interface ScriptResponse {
  /** A random name. It changes when acknowledged commits may have been lost. */
  readonly history: string
  readonly version: Version
  /** The server still has the commits after this version. */
  readonly kept: Version
  /** Whether an earlier copy may have run. Then "too old" may also mean that its outcome was forgotten. */
  readonly isResent: boolean
  readonly rest: Reader
}

const sleepFor = (millis: number, { signal }: Stop): Promise<void> => sleep(millis, undefined, { signal })

export class Server {
  private readonly connection: Connection
  private readonly options: Options
  /** A call that creates the store, or begins a new history. The script that reads cannot do that. */
  private readonly openCall: Call
  /** A call that reads only the server's clock and the state of the store. */
  private readonly statusCall: Call
  /** The name of the server that answered last, its clock at that time, and ours. */
  private id = ""
  private clockMillis = 0
  private lastAnswerMillis = -Infinity
  /** Whether a call has failed since the last response. */
  private hasFailed = false
  /** The current history (see `ScriptResponse`), and the highest version seen in it. */
  history = ""
  highestVersion: Version = 0
  /** Learns of each failed attempt, once the store is open. */
  log: OutageLog | undefined

  constructor(connection: Connection, options: Options, openCall: Call, statusCall: Call) {
    this.connection = connection
    this.options = options
    this.openCall = openCall
    this.statusCall = statusCall
  }

  /** Runs a script until it is answered. Rejects with `CallFailed`, or with the signal's reason. */
  async call(call: Call, stop: Stop): Promise<ScriptResponse> {
    const { failoverMillis, patienceMillis, storeLabel } = this.options
    const startMillis = performance.now()
    let mayHaveRun = false
    let backoff = minRetryMillis
    let last: readonly [Failure, unknown] | undefined
    for (let now = startMillis; now < startMillis + patienceMillis; now = performance.now()) {
      try {
        if (now - this.lastAnswerMillis >= failoverMillis / 4) await this.refreshClock(stop)
        const server = this.id
        const mark = this.options.clock.mark()
        const reply = new Reader(await this.send(call, this.deadline()))
        const code = this.readStatus(reply)
        this.options.clock.observe(this.clockMillis, mark)
        if (code === status.done) return this.readResponse(reply, mayHaveRun)
        await this.prepareResend(code, server, stop)
      } catch (error) {
        stop.signal.throwIfAborted()
        const failure = failureOf(error)
        if (failure === "unknown") mayHaveRun = true
        else if (failure !== "refused") throw new CallFailed(mayHaveRun, toStoreError(storeLabel, failure, error))
        // Without a connection, the error before it says more.
        if (!isOffline(error)) last = [failure, error]
        // A server that became a replica keeps its connections, though its address may lead to the new primary now.
        if (isFromReplica(error)) this.connection.reconnect()
        this.hasFailed = true
        this.log?.attemptFailed(`The last attempt on ${storeLabel} has failed: ${textOf(last?.[1] ?? error)}`)
        await sleepFor(backoff, stop)
        backoff = Math.min(backoff * 2, maxRetryMillis)
      }
      stop.signal.throwIfAborted()
    }
    throw new CallFailed(mayHaveRun, toStoreError(storeLabel, ...(last ?? ["refused", "it did not answer"])))
  }

  /**
   * Begins the epoch after that of `above`, unless the store has reached it. The script does that for a client
   * that has seen a higher version than the store has.
   */
  async raiseEpoch(above: Version, stop: Stop): Promise<void> {
    const first = nextEpoch(above)
    do this.highestVersion = Math.max(this.highestVersion, first - 1)
    while ((await this.call(this.openCall, stop)).version < first)
  }

  private deadline(): number {
    return this.clockMillis + Math.floor(this.options.failoverMillis / 2)
  }

  /** Reads the server's clock, because the last response is too long ago. */
  private async refreshClock(stop: Stop): Promise<void> {
    const silentMillis = performance.now() - this.lastAnswerMillis
    const mayBeReplaced = this.hasFailed && silentMillis > this.options.failoverMillis / 2
    this.readStatus(new Reader(await this.send(this.statusCall, 0)))
    if (!mayBeReplaced || this.highestVersion === 0) return
    await sleepFor(settleMillis, stop)
    this.readStatus(new Reader(await this.send(this.statusCall, 0)))
  }

  /** Handles the status of a call that was meant for `server` and did nothing. Afterwards it can be sent again. */
  private async prepareResend(code: number, server: string, stop: Stop): Promise<void> {
    // The same server answers, but after so long a pause that another one may have replaced it.
    if (code === status.late && this.id === server) await sleepFor(settleMillis, stop)
    if (code !== status.closed) return
    const { id } = this
    const reply = new Reader(await this.send(this.openCall, this.deadline()))
    const opened = this.readStatus(reply)
    if (opened === status.done) this.readResponse(reply, false)
    else await this.prepareResend(opened, id, stop)
  }

  /** Sends a call. If the server lacks its script or is full, that copy does nothing, and a second one follows. */
  private send(call: Call, deadline: number, isFull = false, isLoaded = true): Promise<Buffer> {
    const to = new Writer().number(deadline).text(this.id).text(this.history).number(this.highestVersion)
    const { channels, since } = call.asked ?? noCache
    to.boolean(isFull).number(since).array(channels.length)
    for (const channel of channels) to.text(channel)
    call.write(to)
    const { connection } = this
    const sent = isLoaded ? connection.run(call.script, to.finish()) : connection.load(call.script, to.finish())
    return sent.catch((error: unknown) => {
      const failure = failureOf(error)
      if (failure === "unloaded" && isLoaded) return this.send(call, deadline, isFull, false)
      // `luaFull.ts` says what the script does then.
      if (failure === "full" && !isFull) return this.send(call, deadline, true)
      throw error
    })
  }

  /** Reads the beginning of each reply, and returns its status. */
  private readStatus(reply: Reader): number {
    reply.array()
    const code = reply.number()
    this.clockMillis = reply.number()
    this.lastAnswerMillis = performance.now()
    this.hasFailed = false
    const id = reply.text()
    if (id !== this.id) {
      this.id = id
      this.connection.notice(id)
    }
    return code
  }

  private readResponse(rest: Reader, isResent: boolean): ScriptResponse {
    const history = rest.text()
    const version = rest.number()
    const kept = rest.number()
    if (history !== this.history) {
      this.options.cache.clear()
      this.history = history
      this.highestVersion = version
    } else if (version > this.highestVersion) this.highestVersion = version
    return { history, version, kept, isResent, rest }
  }
}
