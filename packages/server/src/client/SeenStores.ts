/**
 * Keeps a `SeenStore` for each store that the remote handles of a client use. Each call carries what the client has
 * seen of its store, so a server can refuse the call if it has another store (`protocol/store/storeIdentity.ts`).
 *
 * On each new connection, the client asks the server once to identify each store. It asks again when a version of a
 * later epoch arrives.
 */
import * as Effect from "effect/Effect"
import type * as RpcClient from "effect/rpc/RpcClient"
import { defaultStoreKey } from "../protocol/calls/sessionHeaders.ts"
import { type Notice, noticeIn } from "../protocol/connection/versionNotices.ts"
import { defectOf } from "../protocol/protocolError.ts"
import { type Identified, identityHeader } from "../protocol/store/storeIdentity.ts"
import type { Sent } from "./calls/connection.ts"
import { SeenStore } from "./SeenStore.ts"

interface Options {
  /** Sends the request for the identity of a store, without retries. */
  readonly send: (store: string, sent: Sent) => Effect.Effect<Identified, unknown>
  readonly fork: (effect: Effect.Effect<void>) => unknown
}

export class SeenStores {
  private readonly options: Options
  private readonly stores = new Map<string, SeenStore>()
  /** The stores that the present server has identified, and those for which a request is in flight. */
  private readonly identified = new Set<string>()
  private readonly asked = new Set<string>()
  /** The last version notice from the present server: a message with the current version of its default store. */
  private lastNotice: Notice | undefined

  constructor(options: Options) {
    this.options = options
  }

  /**
   * Returns the header of a call. The identity request is pipelined ahead of the first call on a connection, so it adds
   * no round trip.
   */
  headerFor(store: string): string | undefined {
    if (!this.identified.has(store)) this.ask(store)
    return this.stores.get(store)!.header
  }

  /** Wraps a protocol so that it notifies this object of the server's version notices and of lost connections. */
  watching(protocol: RpcClient.Protocol["Service"]): RpcClient.Protocol["Service"] {
    return {
      ...protocol,
      run: (clientId, receive) =>
        protocol.run(clientId, (message) => {
          const notice = noticeIn(message)
          if (notice !== undefined) this.notice(notice)
          if (message._tag === "ClientProtocolError") this.forgetServer()
          return receive(message)
        })
    }
  }

  readonly forgetServer = (): void => {
    this.identified.clear()
    this.lastNotice = undefined
  }

  private notice(notice: Notice): void {
    this.lastNotice = notice
    if (!this.identified.has(defaultStoreKey)) return
    const seenStore = this.stores.get(defaultStoreKey)!
    if (seenStore.isOutdatedBy(notice[0])) this.ask(defaultStoreKey)
    else seenStore.note(...notice)
  }

  private ask(store: string): void {
    if (this.asked.has(store)) return
    const seenStore = this.stores.get(store) ?? new SeenStore()
    this.stores.set(store, seenStore)
    this.asked.add(store)
    const headers = seenStore.header === undefined ? undefined : { [identityHeader]: seenStore.header }
    const learned = Effect.flatMap(Effect.exit(this.options.send(store, { headers })), (exit) => {
      this.asked.delete(store)
      // A middleware of the application may refuse that call, which arrives as a defect.
      if (exit._tag === "Success" || defectOf(exit.cause) !== undefined) this.identified.add(store)
      if (exit._tag === "Failure") return Effect.void
      const logged = seenStore.accept(exit.value)
      if (store === defaultStoreKey && this.lastNotice !== undefined) seenStore.note(...this.lastNotice)
      return logged
    })
    this.options.fork(learned)
  }
}
