/** Topics (`DTopic`) over RPC: the operations of the server, and the handle of a client. */
import * as Cause from "effect/Cause"
import * as Clock from "effect/Clock"
import * as Effect from "effect/Effect"
import * as Equal from "effect/Equal"
import * as Exit from "effect/Exit"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import type { Undelivered } from "@weft/domain/DQueue"
import type { Stamp } from "@weft/domain/Key"
import type { DTopic, From as Start, Message, Subscription } from "@weft/domain/DTopic"
import type { StoreError } from "@weft/domain/StoreError"
import { steadyMillis } from "../../client/callTimeouts.ts"
import { pinnedTo } from "../../client/ownConnection.ts"
import type { Remote, RemoteShape } from "../../client/Remote.ts"
import { omittable, StampWire, wire, type Wire } from "../../protocol/Wire.ts"
import { type Stub, collectionKind, feed, type KindTypes, rpc, type Types } from "../Kind.ts"
import { sendItems } from "../writes/largeCalls.ts"
import { atOnceOrInSteps, stepLimit } from "../writes/largeRemovals.ts"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { topicTreePrefix } from "@weft/domain/core/locks/CoordinationCells"
import { Description } from "@weft/domain/internal"
import {
  afterFailedProcess,
  asHandler,
  callSite,
  Definition,
  type Delivered,
  type DeliveryEvent,
  errorOf,
  messageAnnotations,
  requireKnownOptions,
  runItemWorker,
  subscriptionLabelOf,
  SubscriptionWorker,
  type TreeDescription
} from "@weft/domain/internal/client"
import { beginWait } from "../../client/outageRetries.ts"
import { isOutage } from "@weft/domain/internal/errors"
import { deadLetterMethods, deadLetterTable, undeliveredList } from "../leases/deadLetters.ts"
import { connectionStateOf } from "../leases/remoteHandlers.ts"
import { Grant, requestFields, requesting } from "../locks/fields.ts"
import { anyLock, type Queue } from "../locks/RemoteHold.ts"
import { releaseCall } from "../locks/sessionTable.ts"

const Last = Schema.Struct({ last: Schema.Int })
const End = Schema.Union([StampWire, Last])
const Trimmed = Schema.Struct({ found: Schema.Int, to: End })
const From = Schema.Union([Schema.Literal("start"), StampWire, Last])

const deliveries = Schema.Natural.check(Schema.isGreaterThan(0))
const DeliveredWire = Schema.Struct({
  deliveries: Schema.Int,
  failures: Schema.Int,
  failingMillis: Schema.Finite,
  waitMillis: Schema.Finite,
  suspects: omittable(Schema.Int)
})
const EventWire = Schema.Union([
  Schema.Struct({ _tag: Schema.Literals(["Begun", "Cancelled"]), deliveries }),
  Schema.TaggedStruct("Failed", { deliveries, failures: deliveries, backoffMillis: Schema.Finite }),
  Schema.TaggedStruct("Dead", { deliveries, error: Schema.String })
])

/** In protocol 5, a handler's error travels beside its event. */
const recorded = (name: string, position: Stamp, event: DeliveryEvent) => {
  if (event._tag === "Dead") return { name, position, event }
  const { error, ...rest } = event
  return { name, position, event: rest, error }
}

type Call<A> = Effect.Effect<A, StoreError, any>

/** The internal methods of a real topic that the server needs. */
interface LocalTopic<A> extends DTopic<A, any> {
  readonly subscription: (name: string) => Omit<Subscription<A, any>, "name" | "worker"> & {
    readonly next: Call<{ readonly message: Message<A>; readonly delivered: Delivered | undefined }>
    readonly takeHandled: (handled: {
      readonly position: Stamp
      readonly hasMissed?: boolean | undefined
    }) => Call<Message<A>>
    readonly record: (position: Stamp, event: DeliveryEvent) => Call<boolean>
    readonly removeStep: (limit: number) => Call<number>
    readonly nextId: (known?: string) => Effect.Effect<string, StoreError, any>
    readonly countHandler: (exit: Exit.Exit<void, string>, millis: number) => Effect.Effect<void, StoreError, any>
  }
  readonly trimFirst: (to: typeof End.Type, limit: number) => Call<typeof Trimmed.Type>
  readonly messagesFrom: (
    from: Start | undefined
  ) => Effect.Effect<
    { readonly start: Start; readonly messages: Stream.Stream<Message<A>, StoreError, any> },
    StoreError,
    any
  >
}

/** The operations on the lock that the active worker of a subscription holds. */
const lockTable = (h: DTopic<any, any>) => {
  let tree: TreeDescription | undefined
  const treeOf = (): TreeDescription =>
    (tree ??= { kind: "tree", name: topicTreePrefix + h.name, store: Description.of(h)!.base.store })
  return {
    lock: rpc(
      "wait",
      { name: Schema.String, ...requestFields },
      Schema.Option(Grant),
      ({ name, ...request }, { locks }) =>
        locks.tree(treeOf()).acquire({ ...request, read: [], write: [encode([name])] }),
      { ...requesting, permission: "write" }
    ),
    release: releaseCall()
  }
}

/** The operations by which a client tells how its handler has ended. `done` and `failed` count for the reports. */
const handlerTable = (h: LocalTopic<any>) => {
  const name = Schema.String
  return {
    // Moves the subscription past a message, if that is still its next one. `hasMissed` is the flag of that message, as
    // the handler has seen it. If it was `false`, and the store has lost commits since, the next message reports that.
    done: rpc(
      "write",
      { name, millis: omittable(Schema.Int), position: StampWire, hasMissed: Schema.optional(Schema.Boolean) },
      Schema.Void,
      (p, server) => {
        const { countHandler, takeHandled } = h.subscription(p.name)
        // Takes the next message. If there is none, or it is another one, the transaction would wait. `orNone` then
        // undoes the take instead.
        const taken = Effect.flatMap(takeHandled(p), ({ position }) =>
          server.check(Equal.equals({ ...position }, { ...p.position }))
        )
        // The handler, or another reader, may have removed the subscription.
        return Effect.asVoid(
          Effect.catchIf(
            server.orNone(Effect.andThen(taken, countHandler(Exit.void, p.millis ?? 0))),
            ({ reason }) => reason._tag === "InvalidInput",
            () => Effect.void
          )
        )
      }
    ),
    record: rpc(
      "write",
      { name, position: StampWire, event: EventWire, error: Schema.optional(Schema.String) },
      Schema.Void,
      ({ error, event, ...p }) =>
        Effect.asVoid(h.subscription(p.name).record(p.position, error === undefined ? event : { error, ...event }))
    ),
    failed: rpc(
      "read",
      { name, millis: Schema.Int, error: Schema.String },
      Schema.Void,
      (p) => h.subscription(p.name).countHandler(Exit.fail(p.error), p.millis),
      { permission: "write" }
    )
  }
}

const topicTable = <A>(h: LocalTopic<A>, value: Wire<A>) => {
  const message = Schema.Struct({ value, position: StampWire, hasMissed: Schema.Boolean })
  const name = { name: Schema.String }
  const from = { from: Schema.optional(From) }
  return {
    publishAll: rpc("write", { values: Schema.Array(value) }, Schema.Void, (p) => h.publishAll(p.values)),
    /**
     * The first element has only the position at which the stream begins. So after a reconnect it can continue from
     * there, even if no message has come yet.
     */
    messages: feed(
      from,
      Schema.Union([Schema.TaggedStruct("Start", { start: From }), Schema.TaggedStruct("Message", { message })]),
      (p) =>
        Stream.unwrap(
          Effect.map(h.messagesFrom(p.from), ({ messages, start }) =>
            Stream.concat(
              Stream.succeed({ _tag: "Start" as const, start }),
              Stream.map(messages, (message) => ({ _tag: "Message" as const, message }))
            )
          )
        ),
      { resume: (_, last) => ({ from: last._tag === "Start" ? last.start : last.message.position }) }
    ),
    subscribe: rpc("write", { ...name, ...from }, Schema.Void, (p) =>
      Effect.asVoid(h.subscribe(p.name, { from: p.from }))
    ),
    next: rpc("wait", name, Schema.Struct({ ...message.fields, delivered: Schema.optionalKey(DeliveredWire) }), (p) =>
      Effect.map(h.subscription(p.name).next, ({ delivered, message }) => ({
        ...message,
        ...(delivered && { delivered })
      }))
    ),
    nextId: rpc("wait", { ...name, known: Schema.optional(Schema.String) }, Schema.String, (p) =>
      h.subscription(p.name).nextId(p.known)
    ),
    ...lockTable(h),
    ...handlerTable(h),
    ...deadLetterTable((p) => h.subscription(p.name), undeliveredList(value), name),
    seek: rpc("write", { ...name, to: From }, Schema.Void, (p) => h.subscription(p.name).seek(p.to)),
    unsubscribe: rpc("write", name, Schema.Void, (p) => h.subscription(p.name).remove),
    unsubscribeStep: rpc("write", { ...name, limit: stepLimit }, Schema.Int, (p) =>
      h.subscription(p.name).removeStep(p.limit)
    ),
    subscriptions: rpc("read", {}, Schema.Array(Schema.String), () => h.subscriptions),
    values: rpc("read", { limit: Schema.Int }, Schema.Array(value), (p) => h.values(p)),
    trim: rpc("write", { to: End }, Schema.Void, (p) => h.trim(p.to)),
    trimFirst: rpc("write", { to: End, limit: stepLimit }, Trimmed, (p) => h.trimFirst(p.to, p.limit))
  }
}

type TopicTable<A> = ReturnType<typeof topicTable<A>>

/** A subscription on a client. It has no `take`, which is meant for transactions, and a client can't run those. */
export type RemoteSubscription<A> = Omit<Subscription<A, Remote>, "take">

/** A topic on a client. Its subscriptions have no `take`. */
export interface RemoteTopic<in out A> extends Omit<DTopic<A, Remote>, "subscribe"> {
  /**
   * Like `DTopic.subscribe`, but returns a `RemoteSubscription`.
   *
   * - Errors: `InvalidInput` for an invalid `from`. `Denied` without permission.
   */
  readonly subscribe: (
    ...args: Parameters<DTopic<A, Remote>["subscribe"]>
  ) => Effect.Effect<RemoteSubscription<A>, StoreError, Remote>
}

const hasFailed = <E>(cause: Cause.Cause<E>): boolean => !Cause.hasInterruptsOnly(cause)

/** Returns how a client reads the next message of a subscription, and how it runs a handler with one. */
const readerOf = <A>({ connection, name: topic, send }: Stub<TopicTable<A>>, remote: RemoteShape, name: string) => {
  const received = Effect.zip(pinnedTo(remote, beginWait(connection, send("next", { name }))), Clock.Clock)
  const next = Effect.map(received, ([{ delivered, ...message }, clock]) => {
    const [{ hasMissed, position }, beganMillis] = [message, steadyMillis(clock)]
    const done = Effect.suspend(() =>
      send("done", { name, position, hasMissed, millis: Math.round(steadyMillis(clock) - beganMillis) })
    )
    // Idempotent, so it is also repeated after `CommitUnknown`.
    return { message, delivered, acknowledge: remote.outages.retry(pinnedTo(remote, done), isOutage) }
  })
  /** A failure is reported in the background, so that the handler's caller does not wait in an outage. */
  const inBackground = (call: Effect.Effect<void, StoreError, Remote>) =>
    Effect.forkDetach(Effect.ignore(pinnedTo(remote, call)), { startImmediately: true })
  const handle = <B, E, R>(
    handler: (message: Message<A>) => Effect.Effect<B, E, R>,
    message: Message<A>,
    deliveries?: number
  ) =>
    Effect.clockWith((clock) => {
      const beganMillis = steadyMillis(clock)
      const report = (cause: Cause.Cause<E>) => {
        const failed = send("failed", {
          name,
          error: errorOf(cause),
          millis: Math.round(steadyMillis(clock) - beganMillis)
        })
        return inBackground(failed)
      }
      const call = Effect.suspend(() =>
        asHandler(handler(message), messageAnnotations(topic, name, message.position, deliveries))
      )
      return Effect.tapCauseIf(call, hasFailed, report)
    })
  const process: RemoteSubscription<A>["process"] = (handler) =>
    Effect.flatMap(next, ({ acknowledge, delivered, message }) =>
      Effect.tapCauseIf(handle(handler, message), hasFailed, (cause) =>
        inBackground(send("record", recorded(name, message.position, afterFailedProcess(delivered, cause))))
      ).pipe(Effect.tap(acknowledge))
    )
  return { next, handle, process }
}

/** One call is one transaction, which may not fit all letters. */
const removeOf = <A>({ send }: Stub<TopicTable<A>>, name: string) =>
  atOnceOrInSteps(send("unsubscribe", { name }), (limit) => send("unsubscribeStep", { name, limit }))

const subscriptionHandle = <A>(stub: Stub<TopicTable<A>>, remote: RemoteShape, name: string): RemoteSubscription<A> => {
  const { connection, name: topic, send, store } = stub
  const { handle, next, process } = readerOf<A>(stub, remote, name)
  const pinned = Effect.succeed(remote)
  const queue: Queue = {
    connection: pinned,
    store: store!,
    kind: "lock",
    label: `lock tree "${topicTreePrefix}${topic}"`,
    release: (payload) => send("release", payload)
  }
  const source = {
    label: subscriptionLabelOf(topic, name),
    next,
    nextId: (known?: string) => pinnedTo(remote, beginWait(connection, send("nextId", { name, known }))),
    record: (position: Stamp, event: DeliveryEvent) =>
      remote.outages.retry(pinnedTo(remote, send("record", recorded(name, position, event))), isOutage),
    withLock: anyLock(queue, (request) => pinnedTo(remote, send("lock", { name, ...request }))).withLock,
    outages: remote.outages,
    grace: Effect.map(remote.session(store), (session) => session.connection.grace),
    isClosing: remote.outages.owner.isClosed
  }
  return {
    name,
    process,
    worker: (handler, options) => {
      const definition = Definition.ofHandler(topic, handler, callSite(), "topic")
      const state = { name: topic, label: source.label, ...connectionStateOf(pinned) }
      return Effect.suspend(() =>
        new SubscriptionWorker(source, options).run(definition, (leases, worker) =>
          runItemWorker(
            { ...state, ...leases },
            ({ deliveries, message }) => handle(() => handler(message, { deliveries }), message, deliveries),
            worker
          )
        )
      )
    },
    // The cast is right, because each of these operations has the same payload as a queue's, and the name.
    ...deadLetterMethods<Undelivered<A>>((operation, payload) =>
      pinnedTo(remote, send(operation, { ...payload, name } as never))
    ),
    seek: (to) => pinnedTo(remote, send("seek", { name, to })),
    remove: pinnedTo(remote, removeOf<A>(stub, name))
  }
}

const topicHandle = <A>(stub: Stub<TopicTable<A>>): RemoteTopic<A> => {
  const { connection, listen, name, send } = stub
  const publishAll = (given: Iterable<A>) => sendItems(stub, given, {}, (values) => send("publishAll", { values }))
  return {
    name,
    publish: (value) => publishAll([value]),
    publishAll,
    messages: (options = {}) =>
      Stream.map(
        Stream.filter(listen("messages", options), (each) => each._tag === "Message"),
        ({ message }) => message
      ),
    subscribe: (name, options) =>
      Effect.andThen(
        requireKnownOptions("`subscribe`", options, { from: true }),
        Effect.map(Effect.andThen(send("subscribe", { name, ...options }), connection), (remote) =>
          subscriptionHandle<A>(stub, remote, name)
        )
      ),
    subscriptions: send("subscriptions", {}),
    values: (page) => Effect.andThen(requireKnownOptions("`values`", page, { limit: true }), send("values", page)),
    trim: (given) =>
      Effect.suspend(() => {
        let to = given
        return atOnceOrInSteps(send("trim", { to }), (limit) =>
          Effect.map(send("trimFirst", { to, limit }), (step) => {
            to = step.to
            return step.found
          })
        )
      })
  }
}

export interface TopicKind extends KindTypes {
  readonly types: this["handle"] extends DTopic<infer A, infer R> ? Types<TopicTable<A>, RemoteTopic<A>, R> : never
}

export const topicKind = collectionKind<TopicKind>(["DTopic"], (handle, { value }) => ({
  table: topicTable(handle, wire(value!)),
  client: topicHandle
}))
