/**
 * A client that sends generated requests as bytes, and searches all bytes that it receives for the canary, a marker in
 * the victims' data (`world.ts`).
 */
import * as net from "node:net"
import type { Duplex } from "node:stream"
import { createWebSocketStream, WebSocket } from "@effect/platform-node/NodeWS"
import * as Arbitrary from "effect/Arbitrary"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Latch from "effect/Latch"
import type * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import type * as Redacted from "effect/Redacted"
import * as Rpc from "effect/rpc/Rpc"
import type { FromServerEncoded, ResponseChunkEncoded } from "effect/rpc/RpcMessage"
import * as RpcSchema from "effect/rpc/RpcSchema"
import { RpcSerialization } from "effect/rpc/RpcSerialization"
import * as Schema from "effect/Schema"
import { JsonCodec } from "@weft/domain/internal"
import { Store } from "@weft/domain"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import type { Prng } from "@weft/domain/testing/Prng"
import { toData } from "@weft/tuplespace/internal/client"
import {
  absent,
  batchTag,
  failed,
  sharingOf,
  withBatchRpc
} from "../../packages/server/src/collections/batches/batches.ts"
import { planOf } from "../../packages/server/src/collections/plan.ts"
import { fieldsOf } from "../../packages/server/src/protocol/calls/payloads.ts"
import { orderHeader } from "../../packages/server/src/protocol/calls/callOrder.ts"
import { waits } from "../../packages/server/src/protocol/calls/Mode.ts"
import { fencesHeader, sessionHeader, sessionsTag } from "../../packages/server/src/protocol/calls/sessionHeaders.ts"
import { CatalogRpcs } from "../../packages/server/src/protocol/CatalogRpcs.ts"
import { introduce } from "../../packages/server/src/protocol/connection/handshake.ts"
import { layerJsonLines } from "../../packages/server/src/protocol/connection/webSocketFrames.ts"
import { liveHeader } from "../../packages/server/src/protocol/live/liveFrames.ts"
import { MemberRpcs } from "../../packages/server/src/protocol/operators/MemberRpcs.ts"
import { layerSerialization, StoreRpcs } from "../../packages/server/src/protocol/store/StoreRpcs.ts"
import { wire } from "../../packages/server/src/protocol/Wire.ts"
import { oddNumbers, type RawRequests } from "./rawRequests.ts"
import { canary } from "./world.ts"

/** Victims use this name for their sessions and for their series of calls, too. */
export const sharedName = "shared"

const sharedCall = `${sharedName}:1`

const template = JSON.stringify(toData(["a", 1]))

const words = ["a", sharedName, "mine", "minds", "/mine", "/minds", "/", "", "weft.rights", "\ud800"]

/** How a client reaches the server. */
export interface Transport {
  readonly format: Layer.Layer<RpcSerialization>
  readonly open: () => Duplex
  readonly token?: Redacted.Redacted
}

export const byTcp = (port: number, token: Redacted.Redacted): Transport => ({
  format: layerSerialization,
  open: () => net.connect(port, "127.0.0.1").setNoDelay(),
  token
})

export const byWebSocket = (port: number, cookie: string): Transport => ({
  format: layerJsonLines,
  open: () => createWebSocketStream(new WebSocket(`ws://127.0.0.1:${port}`, { headers: { cookie } }))
})

export interface Request {
  readonly tag: string
  /** For a batch, the tag of its calls. If one of them has a result, they count as successful. */
  readonly tagOfCalls?: string
  /** Bytes or JSON, depending on the serialization format. */
  readonly payload: unknown
  /** Whether the call may block forever. The client then interrupts it. */
  readonly mayWait: boolean
  /** Whether an encoded `Exit` tells that the call has worked. A commit must have taken effect. */
  readonly hasSucceeded: (exit: unknown) => boolean
}

/** Changes a few bytes of a binary payload, or a few values of JSON. */
const damaged = (payload: unknown, prng: Prng): unknown => {
  if (Predicate.isUint8Array(payload))
    return prng.chance(0.3)
      ? payload.slice(0, prng.below(payload.length + 1))
      : payload.map((byte) => (prng.chance(2 / payload.length) ? prng.below(256) : byte))
  const others = [undefined, null, -1, 0.5, true, "", "a", [], {}]
  return (
    JSON.parse(JSON.stringify(payload ?? null), (_, value) => (prng.chance(0.2) ? prng.pick(others) : value)) ?? null
  )
}

const byTag = <A>(make: (tag: string) => A): ((tag: string) => A) => {
  const made = new Map<string, A>()
  return (tag) => made.get(tag) ?? made.set(tag, make(tag)).get(tag)!
}

/** Makes the requests of all RPCs of a server from their Schemas. */
export const makeRequests = Effect.fnUntraced(function* (
  served: object,
  prng: Prng,
  raw: RawRequests,
  { format }: Transport
) {
  const { codecFor } = yield* Effect.provide(RpcSerialization, format)
  const { group, served: members } = planOf(served)
  const rpcs = new Map<string, Rpc.AnyWithProps>(
    [StoreRpcs, MemberRpcs, CatalogRpcs, withBatchRpc(group)].flatMap(({ requests }) => [...requests])
  )
  const waiting = new Set(
    members.flatMap(([tag, { table }]) =>
      Object.entries(table).flatMap(([name, { mode }]) => (waits(mode) ? [`${tag}.${name}`] : []))
    )
  )
  const tags = [...rpcs.keys()]
  const samples = new Map<string, ReadonlyArray<unknown>>()
  // A payload on the wire has no transformations, so a generator can make all of its forms.
  const schemaOf = (tag: string) => Schema.toEncoded(rpcs.get(tag)!.payloadSchema)
  // The payload of a typed call is arbitrary JSON, so its Schema comes from the table of operations.
  const fields = new Map<string, Schema.Struct.Fields>(
    planOf(served).served.flatMap(([tag, { table }]) =>
      Object.entries(table).map(([name, { payload }]) => [`${tag}.${name}`, fieldsOf(payload)] as const)
    )
  )
  const formOf = byTag((tag) =>
    fields.has(tag) ? Schema.toEncoded(JsonCodec.of(Schema.Struct(fields.get(tag)!))) : schemaOf(tag)
  )
  const isValid = byTag((tag) => Schema.is(formOf(tag)))
  const encoder = byTag((tag) => Schema.encodeUnknownOption(codecFor(schemaOf(tag))))
  const encoded = (tag: string, payload: unknown) => encoder(tag)(payload)
  const arbitraryOf = byTag((tag) => Arbitrary.schema(formOf(tag)))
  const decodeExit = byTag((tag) => Schema.decodeUnknownOption(wire(codecFor(Rpc.exitSchema(rpcs.get(tag)!)))))
  /** Replaces most strings and numbers with values that the server knows. */
  const aimed = (value: unknown, field?: string | number): unknown => {
    if (field === "queue") return prng.pick(["mine jobs", "minds jobs"])
    if (field === "read" || field === "write") return prng.chance(0.5) ? [] : [encode([prng.pick(words.slice(0, -1))])]
    if (field === "template" && prng.chance(0.8)) return template
    if (typeof value === "string") return prng.chance(0.8) ? prng.pick(words) : value
    if (typeof value === "number") return prng.chance(0.9) ? prng.below(4) : prng.pick([value, ...oddNumbers])
    if (Array.isArray(value)) return value.map(aimed)
    if (!Predicate.isObject(value) || Predicate.isUint8Array(value)) return value
    return Object.fromEntries(
      Object.entries(value).map(([key, each]) => [key, key === "_tag" ? each : aimed(each, key)])
    )
  }
  const generated = Effect.fnUntraced(function* (tag: string) {
    if (!samples.has(tag) || prng.chance(0.1)) {
      const options = { count: 4, size: 4, seed: prng.uint32() }
      samples.set(tag, yield* Effect.orDie(Arbitrary.sampleEffect(arbitraryOf(tag), options)))
    }
    const sample = prng.pick(samples.get(tag)!)
    const changed = aimed(sample)
    return isValid(tag)(changed) ? changed : sample
  })
  const request = (tag: string, payload: Option.Option<unknown>): Request => ({
    tag,
    payload: Option.getOrElse(payload, () => (format === layerJsonLines ? null : new Uint8Array())),
    mayWait: waiting.has(tag) || RpcSchema.isStreamSchema(rpcs.get(tag)!.successSchema),
    hasSucceeded: (bytes) => {
      const exit = Option.getOrUndefined(decodeExit(tag)(bytes))
      if (!Exit.isExit(exit) || Exit.isFailure(exit)) return false
      // Each call of a batch has its own permission check, and its error is among the batch's results.
      if (tag === batchTag && Array.isArray(exit.value))
        return exit.value.some((text) => text !== absent && !text.startsWith(failed))
      return !Predicate.hasProperty(exit.value, "replies") || JSON.stringify(exit.value.replies).includes("Committed")
    }
  })
  const batchable = new Set(
    members.flatMap(([tag, member]) =>
      Object.entries(member.table).flatMap(([name, operation]) =>
        sharingOf(member, operation) ? `${tag}.${name}` : []
      )
    )
  )
  /** A batch with calls of `tag`, some of which may be damaged, or no JSON. */
  const batchOf = Effect.fnUntraced(function* (tag: string) {
    const payloads = yield* Effect.replicateEffect(generated(tag), prng.below(4))
    const calls = payloads.map((payload) =>
      prng.chance(0.1) ? prng.pick(words) : JSON.stringify(prng.chance(0.1) ? damaged(payload, prng) : payload)
    )
    const tagOfCalls = prng.chance(0.9) ? tag : prng.pick([batchTag, tag.replace(/\w+$/, "__proto__"), prng.pick(tags)])
    const operations = calls.map(() => (prng.chance(0.1) ? prng.pick(words) : tag.slice(tag.indexOf(".") + 1)))
    const payload = { tag: tagOfCalls, calls, ...(prng.chance(0.9) && { operations }) }
    return { ...request(batchTag, encoded(batchTag, payload)), tagOfCalls }
  })
  let position = 0
  const order = prng.shuffle(tags)
  const next = Effect.gen(function* () {
    const [tag, payload] = prng.chance(0.5) ? raw.next() : [order[position++ % order.length]!, undefined]
    const made: Request =
      batchable.has(tag) && prng.chance(0.4)
        ? yield* batchOf(tag)
        : request(tag, encoded(tag, payload ?? (yield* generated(tag))))
    if (prng.chance(0.1)) return { ...made, payload: damaged(made.payload, prng) }
    return prng.chance(0.01) ? { ...made, tag: prng.pick([`${tag}s`, "", "constructor"]) } : made
  })
  const make = (tag: string, payload: unknown) => request(tag, encoded(tag, payload))
  return { make, next, tags, openSession: make(`${sessionsTag(Store.key)}.open`, { session: sharedName }) }
})

const headersOf = (prng: Prng, sequence: number): ReadonlyArray<readonly [string, string]> => {
  const session = { store: Store.key, session: sharedName }
  const fence = { ...session, kind: "lock", stamp: "0".repeat(11) }
  const all = [
    [0.7, "weft-call", prng.chance(0.1) ? sharedCall : `s${prng.below(64)}:${sequence}`],
    [0.8, sessionHeader, JSON.stringify(session)],
    [0.3, liveHeader, `${sharedName} ${sequence}`],
    [0.2, orderHeader, `${sharedName}:${sequence}:0!`],
    [0.03, fencesHeader, JSON.stringify([fence])]
  ] as const
  return all.flatMap(([chance, name, value]) =>
    prng.chance(chance) ? [[name, prng.chance(0.02) ? prng.pick(words.slice(0, -1)) : value] as const] : []
  )
}

/** A part of a stream that needs no acknowledgement. */
type Push = Omit<ResponseChunkEncoded, "_tag"> & { readonly _tag: "Push" }

export class HostileClient {
  /** The received text around each leaked canary. */
  readonly leaks: Array<string> = []
  /** The tags of the calls that have succeeded or sent a part of a stream, and how often. */
  readonly successes = new Map<string, number>()
  readonly sent = new Set<string>()
  private readonly changed = Latch.makeUnsafe()
  private readonly open = new Map<string, Request>()
  private readonly prng: Prng
  private link: { readonly socket: Duplex; readonly send: (message: object) => void } | undefined
  private ids = 0

  private readonly way: Transport
  private readonly forbidden: RegExp

  /** `forbidden` matches what this client must never receive. */
  constructor(way: Transport, prng: Prng, forbidden = new RegExp(canary)) {
    this.way = way
    this.prng = prng
    this.forbidden = forbidden
  }

  readonly close = Effect.sync(() => void this.link?.socket.destroy())

  private readonly connect = Effect.gen({ self: this }, function* () {
    const parser = (yield* Effect.provide(RpcSerialization, this.way.format)).makeUnsafe()
    const socket = this.way.open()
    socket.on("error", () => {}).on("close", () => this.changed.openUnsafe())
    yield* Effect.orDie(introduce(socket, this.way.token))
    const send = (message: object) => void socket.write(parser.encode(message)!)
    let tail = ""
    socket.on("data", (bytes: Buffer) => {
      const text = tail + bytes.toString("latin1")
      const at = text.search(this.forbidden)
      if (at >= 0) this.leaks.push(JSON.stringify(text.slice(Math.max(0, at - 200), at + 100)))
      tail = text.slice(-20)
      // This parser reads the server's messages.
      for (const message of parser.decode(bytes) as ReadonlyArray<FromServerEncoded>) this.receive(message, send)
      this.changed.openUnsafe()
    })
    socket.resume()
    return { socket, send }
  })

  private receive(message: FromServerEncoded | Push, send: (message: object) => void): void {
    // The server has ended all calls of the connection.
    if (message._tag === "Defect") this.open.clear()
    if (message._tag !== "Exit" && message._tag !== "Chunk" && message._tag !== "Push") return
    const { requestId } = message
    const request = this.open.get(String(requestId))
    if (request !== undefined && (message._tag !== "Exit" || request.hasSucceeded(message.exit))) {
      const tag = request.tagOfCalls ?? request.tag
      this.successes.set(tag, (this.successes.get(tag) ?? 0) + 1)
    }
    if (message._tag === "Chunk") send({ _tag: "Ack", requestId })
    if (message._tag === "Exit") this.open.delete(String(requestId))
  }

  /**
   * Sends the requests concurrently, and awaits those that can't block. Interrupts the calls left from the previous
   * round.
   */
  readonly round = Effect.fnUntraced({ self: this }, function* (requests: ReadonlyArray<Request>) {
    if (this.link === undefined || this.link.socket.destroyed) this.link = yield* this.connect
    const { send, socket } = this.link
    const before = [...this.open.keys()]
    for (const request of requests) {
      const id = String(++this.ids)
      const headers = headersOf(this.prng, this.ids)
      // Under an old id, a call gets the result that this user had before, whatever it asks for now.
      const isCopy = headers.some(([, value]) => value === sharedCall)
      this.open.set(id, isCopy ? { ...request, hasSucceeded: () => false } : request)
      this.sent.add(request.tag).add(request.tagOfCalls ?? request.tag)
      send({
        _tag: "Request",
        id,
        tag: request.tag,
        payload: request.payload,
        headers
      })
    }
    for (const requestId of before) {
      this.open.delete(requestId)
      send({ _tag: "Interrupt", requestId })
    }
    while (!socket.destroyed && [...this.open.values()].some(({ mayWait }) => !mayWait)) {
      this.changed.closeUnsafe()
      yield* this.changed.await
    }
  })

  /** The tags of the calls that have no response yet. */
  get pending(): ReadonlyArray<string> {
    return [...this.open.values()].filter(({ mayWait }) => !mayWait).map(({ tag }) => tag)
  }
}
