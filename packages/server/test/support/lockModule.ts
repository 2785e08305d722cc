/** A module with locks, for `weft serve --module` and `StoreServer.layerWith`. */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as RpcClient from "effect/rpc/RpcClient"
import * as Coordination from "@weft/domain/Coordination"
import * as DCounter from "@weft/domain/DCounter"
import * as Lock from "@weft/domain/Lock"
import * as Collections from "../../src/Collections.ts"
import { noticeIn } from "../../src/protocol/connection/versionNotices.ts"
import * as RemoteStore from "../../src/RemoteStore.ts"

export const locks = {
  desk: Lock.make("desk"),
  attic: Lock.make("attic"),
  narrow: Lock.make("narrow", { maxWaiters: 2 }),
  tools: Coordination.make(),
  slots: Coordination.semaphore("slots", { permits: 2 }),
  writes: DCounter.make("writes")
}

// `weft serve` takes the named exports.
export const { attic, desk, narrow, slots, tools, writes } = locks

export const remote = Collections.remote(locks)

/** What a client has sent and received, in order: `>tag` and `<tag`. */
export class Traffic {
  readonly log: Array<string> = []
  /** The tags of the calls in flight. */
  readonly open = new Map<unknown, string>()

  /** Returns the messages since the last call, without renewals, which depend on the time. */
  drain(): ReadonlyArray<string> {
    return this.log.splice(0).filter((tag) => !tag.endsWith(".renew"))
  }

  record(protocol: RpcClient.Protocol["Service"]): RpcClient.Protocol["Service"] {
    return {
      ...protocol,
      send: (clientId, request, transferables) => {
        if (request._tag === "Request") {
          this.log.push(`>${request.tag}`)
          this.open.set(request.id, request.tag)
        } else if (request._tag === "Interrupt") this.open.delete(request.requestId)
        return protocol.send(clientId, request, transferables)
      },
      run: (clientId, receive) =>
        protocol.run(clientId, (response) => {
          if (response._tag === "Exit" && noticeIn(response) === undefined) {
            this.log.push(`<${this.open.get(response.requestId)}`)
            this.open.delete(response.requestId)
          } else if (response._tag === "ClientProtocolError") this.open.clear()
          return receive(response)
        })
    }
  }
}

/** A client of some servers on this machine. */
export const clientOf = (
  ports: ReadonlyArray<number>,
  {
    api = locks,
    traffic = new Traffic(),
    token,
    ...options
  }: Pick<RemoteStore.Options, "token"> &
    Collections.RemoteOptions & { readonly api?: {}; readonly traffic?: Traffic } = {}
) =>
  Collections.layerRemote(api, options).pipe(
    Layer.provide(
      Layer.effect(
        RpcClient.Protocol,
        Effect.map(RpcClient.Protocol, (protocol) => traffic.record(protocol))
      )
    ),
    Layer.provide(RemoteStore.layerConnection({ token, url: ports.map((port) => `weft://127.0.0.1:${port}`) }))
  )
