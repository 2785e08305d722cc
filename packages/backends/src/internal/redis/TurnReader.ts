/**
 * Sends the reads that first wait for a turn, a short lease on hot keys (`lua/luaTurns.ts`). The server pushes their
 * responses by Pub/Sub, on a channel that only this client uses.
 *
 * Only a script can notice that a holder's lease has ended, and a push may be lost. So a read that waits runs the
 * script now and then, to poll its *ticket*, which is its entry in the turn queue.
 */
import { randomBytes } from "node:crypto"
import * as Clock from "effect/Clock"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import type { CacheRequest, CacheUpdate } from "@weft/domain/unstable"
import type { ReadReply, ReadRequest, TurnRequest } from "@weft/domain/core/commits/Commit"
import { turnLeaseMillis } from "@weft/domain/core/commits/Turns"
import type { StoreError } from "@weft/domain/StoreError"
import { Reader, type Writer } from "../shared/msgpack.ts"
import { type Connection, scriptOf } from "./connections/Connection.ts"
import { turnScriptText } from "./lua/luaTurns.ts"
import { readReply, writeRead } from "./lua/readCodec.ts"
import { beginList } from "./lua/scriptLayout.ts"
import type { Server } from "./Server.ts"

const script = /* @__PURE__ */ scriptOf(turnScriptText)

/** Time between two polls of a ticket, in milliseconds. */
const pollMillis = turnLeaseMillis / 4

/** Under a `TestClock`, the pause between two polls would never end. */
const withRealClock = Effect.provideService(Clock.Clock, Clock.Clock.defaultValue())

type Response = Effect.Effect<ReadReply & CacheUpdate, StoreError>

export interface Options {
  readonly connection: Connection
  readonly server: Server
  /** Reads without a turn. */
  readonly read: (request: ReadRequest, asked: CacheRequest) => Response
  readonly toError: (error: unknown) => StoreError
}

export class TurnReader {
  private readonly options: Options
  /** The suffix of the channel's name. */
  private readonly channelSuffix = `:t${randomBytes(9).toString("hex")}`
  private subscription: Promise<unknown> | undefined = undefined
  private lastTicketNumber = 0
  /** By the number of their ticket: the reads that wait for a push. */
  private readonly waiting = new Map<number, Deferred.Deferred<Reader>>()

  constructor(options: Options) {
    this.options = options
  }

  read(request: ReadRequest, turn: TurnRequest, asked: CacheRequest): Response {
    return Effect.suspend(() => {
      const number = ++this.lastTicketNumber
      const pushed = Deferred.makeUnsafe<Reader>()
      this.waiting.set(number, pushed)
      const received = Effect.flatMap(Deferred.await(pushed), (message) => {
        const response = this.options.server.readPushed(message)
        if (response === undefined) return this.readAfterWait(request, asked, true)
        return Effect.succeed({ ...readReply(response, request), hasTurn: true })
      })
      return Effect.raceFirst(received, this.joinAndPoll(request, turn, asked, number)).pipe(
        Effect.ensuring(Effect.sync(() => this.waiting.delete(number)))
      )
    })
  }

  /**
   * Joins the turn queue, and checks the ticket now and then. Normally the pushed response arrives first, and
   * interrupts this. It reads by itself only if the ticket is gone, or if it has the turn but no push has come.
   */
  private joinAndPoll(
    request: ReadRequest,
    { client, keys, turnNumber = 0 }: TurnRequest,
    asked: CacheRequest,
    number: number
  ): Response {
    const { connection, server, toError } = this.options
    const call = (write: (to: Writer) => void) =>
      server.call({ script, write, asked }, ({ rest }) => rest.text(), toError)
    const join = call((to) => {
      writeRead(to, request)
      to.text(client).number(number).boolean(true)
      to.text(connection.isCluster ? "SPUBLISH" : "PUBLISH")
        .text(connection.channelOf(this.channelSuffix))
        .number(turnNumber)
      beginList(to, keys.length)
      for (const key of keys) to.text(key)
    })
    const poll = call((to) => {
      writeRead(to, { keys: [], ranges: [] })
      to.text(client).number(number).boolean(false)
    })
    return Effect.gen({ self: this }, function* () {
      if (keys.length > 0) yield* this.listen
      let state = yield* join
      // If the ticket has the turn, its push gets one more pause to arrive. After that, this reads by itself.
      while (state !== "gone") {
        yield* withRealClock(Effect.sleep(pollMillis))
        if (state === "holds") break
        state = yield* poll
      }
      return yield* this.readAfterWait(request, asked, state === "holds")
    })
  }

  private readAfterWait(request: ReadRequest, asked: CacheRequest, hasTurn: boolean): Response {
    return Effect.map(this.options.read(request, asked), (response) => ({ ...response, hasTurn }))
  }

  /**
   * Subscribes to the channel for the responses. If that fails, the script finds no subscriber and drops the ticket,
   * and the read continues without a turn.
   */
  private readonly listen: Effect.Effect<unknown> = Effect.promise(() => {
    const lose = () => void (this.subscription = undefined)
    return (this.subscription ??= this.options.connection
      .subscribe(this.channelSuffix, this.onMessage, lose)
      .catch(lose))
  })

  private readonly onMessage = (bytes: Buffer): void => {
    if (bytes.length === 0) return
    const message = new Reader(bytes)
    const pushed = this.waiting.get(message.number())
    if (pushed !== undefined) Deferred.doneUnsafe(pushed, Effect.succeed(message))
  }
}
