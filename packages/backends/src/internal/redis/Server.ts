/**
 * Calls the Lua scripts of a store in Redis, and retries a call until the server has answered. Time limits prevent a
 * replaced server from acknowledging commits that will be lost.
 *
 * If a primary is paused and replaced, it may resume and run all waiting calls before it learns of its replacement. So
 * each call names its server, and has a deadline by that server's clock. After a silence as long as a failover, the
 * next call waits for `settleMillis`, because the old primary may still answer for a moment.
 */
import { randomBytes } from "node:crypto"
import { setTimeout as sleep } from "node:timers/promises"
import type { CacheRequest, ReadCache } from "@weft/domain/BackendKit"
import { nextEpoch, type Version } from "@weft/domain/core/commits/Version"
import type { StoreError } from "@weft/domain/StoreError"
import type { Connection, Script } from "./Connection.ts"
import { Reader, Writer } from "../shared/msgpack.ts"
import { toStoreError, failureOf, isFromReplica, isOffline, type Failure } from "./redisError.ts"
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
}

/** Pause after a silence in which the server may have been replaced, in milliseconds. */
const settleMillis = 2000

/** Backoff between retries, in milliseconds. */
const minRetryMillis = 20
const maxRetryMillis = 200

/** Writes the payload of a call. Returns what the response must have for the read cache, if anything. */
export type Payload = (to: Writer) => CacheRequest | void

const noCache: CacheRequest = { since: -1, channels: [] }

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

const sleepFor = (millis: number, signal: AbortSignal | undefined): Promise<void> =>
  sleep(millis, undefined, signal === undefined ? {} : { signal })

export class Server {
  private readonly connection: Connection
  private readonly options: Options
  /** A call that creates the store, or begins a new history. The script that reads cannot do that. */
  private readonly openCall: readonly [Script, Payload]
  /** A call that reads only the server's clock and the state of the store. */
  private readonly statusCall: readonly [Script, Payload]
  /** `master_replid` of the server that answered last, its clock at that time, and ours. */
  private id = ""
  private clockMillis = 0
  private lastAnswerMillis = -Infinity
  /** Whether a call has failed since the last response. */
  private hasFailed = false
  /** The current history (see `ScriptResponse`), and the highest version seen in it. */
  history = ""
  highestVersion: Version = 0
  private callCount = 0
  private readonly clientName = randomBytes(9).toString("base64url")

  constructor(
    connection: Connection,
    options: Options,
    openCall: readonly [Script, Payload],
    statusCall: readonly [Script, Payload]
  ) {
    this.connection = connection
    this.options = options
    this.openCall = openCall
    this.statusCall = statusCall
  }

  /** Runs a script until it is answered. Rejects with `CallFailed`, or with the signal's reason. */
  async call(script: Script, write: Payload, signal?: AbortSignal): Promise<ScriptResponse> {
    const until = performance.now() + this.options.patienceMillis
    let mayHaveRun = false
    let backoff = minRetryMillis
    let last: readonly [Failure, unknown] = ["refused", "it did not answer"]
    while (performance.now() < until) {
      signal?.throwIfAborted()
      try {
        await this.refreshClock(signal)
        const response = await this.send(script, write, signal)
        if (response !== undefined) return { ...response, isResent: mayHaveRun }
        continue
      } catch (error) {
        signal?.throwIfAborted()
        const failure = failureOf(error)
        if (failure === "unknown") mayHaveRun = true
        else if (failure !== "refused")
          throw new CallFailed(mayHaveRun, toStoreError(this.options.storeLabel, failure, error))
        // Without a connection, the error before it says more.
        if (!isOffline(error)) last = [failure, error]
        // A server that became a replica keeps its connections, though its address may lead to the new primary now.
        if (isFromReplica(error)) this.connection.reconnect()
        this.hasFailed = true
      }
      await sleepFor(backoff, signal)
      backoff = Math.min(backoff * 2, maxRetryMillis)
    }
    throw new CallFailed(mayHaveRun, toStoreError(this.options.storeLabel, ...last))
  }

  /**
   * Begins the epoch after that of `above`, unless the store has reached it. The script does that for a client
   * that has seen a higher version than the store has.
   */
  async raiseEpoch(above: Version, signal: AbortSignal): Promise<void> {
    const first = nextEpoch(above)
    do this.highestVersion = Math.max(this.highestVersion, first - 1)
    while ((await this.call(...this.openCall, signal)).version < first)
  }

  /** Reads the server's clock if the last response is too long ago. */
  private async refreshClock(signal: AbortSignal | undefined): Promise<void> {
    const silentMillis = performance.now() - this.lastAnswerMillis
    if (silentMillis < this.options.failoverMillis / 4) return
    const mayBeReplaced = this.hasFailed && silentMillis > this.options.failoverMillis / 2
    const [script, write] = this.statusCall
    await this.ask(script, write, 0)
    if (!mayBeReplaced || this.highestVersion === 0) return
    await sleepFor(settleMillis, signal)
    await this.ask(script, write, 0)
  }

  /** Sends a call once. `undefined`: it did not run, and can be sent again now. */
  private async send(
    script: Script,
    write: Payload,
    signal: AbortSignal | undefined
  ): Promise<ScriptResponse | undefined> {
    const server = this.id
    const deadline = this.clockMillis + Math.floor(this.options.failoverMillis / 2)
    const [code, rest] = await this.ask(script, write, deadline)
    if (code === status.done) return this.readResponse(rest)
    // The same server answers, but after so long a pause that another one may have replaced it.
    if (code === status.late && this.id === server) await sleepFor(settleMillis, signal)
    if (code === status.closed) await this.send(...this.openCall, signal)
    return undefined
  }

  private async ask(script: Script, write: Payload, deadline: number): Promise<readonly [code: number, rest: Reader]> {
    try {
      return await this.askOnce(script, write, deadline, false)
    } catch (error) {
      // `luaFull.ts` says what the script does then.
      if (failureOf(error) === "full") return this.askOnce(script, write, deadline, true)
      throw error
    }
  }

  private async askOnce(
    script: Script,
    write: Payload,
    deadline: number,
    isFull: boolean
  ): Promise<readonly [code: number, rest: Reader]> {
    const to = new Writer().array(9)
    to.number(deadline).text(this.id).text(this.history).number(this.highestVersion)
    to.text(`${this.clientName}${this.callCount++}`)
    const { channels, since } = write(to) ?? noCache
    to.number(since).array(channels.length)
    for (const channel of channels) to.text(channel)
    to.number(isFull ? 1 : 0)
    const reply = new Reader(await this.run(script, to.finish()))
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
    return [code, reply]
  }

  private async run(script: Script, message: Buffer): Promise<Buffer> {
    try {
      return await this.connection.run(script, message)
    } catch (error) {
      if (failureOf(error) === "unloaded") return this.connection.load(script, message)
      throw error
    }
  }

  private readResponse(rest: Reader): ScriptResponse {
    const history = rest.text()
    const version = rest.number()
    const kept = rest.number()
    if (history !== this.history) {
      this.options.cache.clear()
      this.history = history
      this.highestVersion = version
    } else if (version > this.highestVersion) this.highestVersion = version
    return { history, version, kept, isResent: false, rest }
  }
}
