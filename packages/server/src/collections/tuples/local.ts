/** Tuple spaces in the memory of a server, over RPC. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Predicate from "effect/Predicate"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import * as Changes from "@weft/domain/Changes"
import type { StoreError } from "@weft/domain/StoreError"
import { byLength } from "@weft/tuplespace/internal/client"
import { isLocal } from "@weft/tuplespace/LocalTupleSpace"
import type { LocalTupleSpace, TupleSpace } from "@weft/tuplespace/TupleSpace"
import type { Remote } from "../../client/Remote.ts"
import { timeToLive, wire } from "../../protocol/Wire.ts"
import { optionsOf, requeueCall } from "../fields.ts"
import { type Stub, type Done, feed, kind, type KindTypes, rpc, type ServerCall, type Types } from "../Kind.ts"
import { noticeOf, templateField, type Templates, templatesOf } from "./templates.ts"
import { beginWait } from "../../client/patiently.ts"

const unguarded = { runs: "unguarded" } as const

/** A retried call gets its result even without the right. */
const once = <A>(server: ServerCall, run: (done: Done<A>) => Effect.Effect<A, StoreError>) =>
  server.once<A, StoreError>((done) => server.permit(run(done)))

const tupleTable = <T extends ReadonlyArray<unknown>>(space: LocalTupleSpace<T, any>, templates: Templates) => {
  const tuple = wire<T>(byLength(space.definition.tuple))
  const tuples = Schema.Array(tuple)
  const out = (p: Parameters<typeof optionsOf>[0] & { readonly tuple: T }, server: ServerCall) =>
    once<void>(server, (done) => Effect.uninterruptible(Effect.map(space.out(p.tuple, optionsOf(p)), () => done())))
  /** Without `max`, it waits for one tuple. */
  const take = (template: any, { max }: { readonly max?: number }, server: ServerCall) =>
    once<ReadonlyArray<T>>(server, (done) => space.takeFor(template, max, (all, back) => done(all, Effect.sync(back))))
  const takeOne = (template: any, _: {}, server: ServerCall) => Effect.map(take(template, {}, server), ([one]) => one!)
  return {
    out: rpc("write", { tuple, ...timeToLive }, Schema.Void, out, unguarded),
    take: templates.rpc("await", {}, tuple, takeOne, unguarded),
    takeUpTo: templates.rpc("take", { max: Schema.Number }, tuples, take, unguarded),
    read: templates.rpc("wait", {}, tuple, (template) => space.read(template)),
    readIfPresent: templates.rpc("read", {}, Schema.Option(tuple), (template) => space.readIfPresent(template)),
    readAll: templates.rpc("read", {}, tuples, (template) => space.readAll(template)),
    count: templates.rpc("read", {}, Schema.Int, (template) => space.count(template)),
    /** The first element is `null`, and says that the server listens. */
    notify: feed(templateField, Schema.NullOr(noticeOf(tuple)), (p, server) =>
      templates.decode(p, server).pipe(
        Effect.flatMap((template) => Changes.listen(space.notify(template))),
        Effect.map(Stream.prepend([null])),
        Stream.unwrap
      )
    ),
    requeue: requeueCall()
  }
}

/** A tuple space of a server. Only processes of the server itself can lease tuples or move them to other spaces. */
export type RemoteTupleSpace<T extends ReadonlyArray<unknown>, Ps> = Omit<
  TupleSpace<T, Ps, Remote>,
  "collect" | "copyCollect" | "interests" | "takeDeadLetters" | "takeLeased"
>

type TupleTable<T extends ReadonlyArray<unknown>> = ReturnType<typeof tupleTable<T>>

const tupleHandle = (
  { listen, name, send }: Stub<TupleTable<any>>,
  { method: ask }: Templates
): RemoteTupleSpace<any, any> => {
  const takeIfPresent = ask((p) => send("takeUpTo", { ...p, max: 1 }))
  return {
    name,
    out: (tuple: any, options?: object) => send("out", { tuple }, options),
    take: ask((p) => beginWait(send("take", p))),
    read: ask((p) => beginWait(send("read", p))),
    takeIfPresent: (template) => Effect.map(takeIfPresent(template), ([first]) => Option.fromUndefinedOr(first)),
    readIfPresent: ask((p) => send("readIfPresent", p)),
    takeAll: ask((p) => send("takeUpTo", { ...p, max: Number.MAX_SAFE_INTEGER })),
    readAll: ask((p) => send("readAll", p)),
    count: ask((p) => send("count", p)),
    notify: (template) =>
      Stream.unwrap(ask((p) => Effect.succeed(Stream.filter(listen("notify", p), Predicate.isNotNull)))(template))
  }
}

export interface LocalTuplesKind extends KindTypes {
  readonly types: this["handle"] extends LocalTupleSpace<infer T, infer Ps>
    ? Types<TupleTable<T>, RemoteTupleSpace<T, Ps>, never>
    : never
}

export const localTuplesKind = kind<LocalTuplesKind>((handle) => {
  if (!isLocal(handle)) return undefined
  const { definition, name } = handle
  const templates = templatesOf(name, definition.tuple)
  return {
    name,
    store: undefined,
    table: tupleTable(handle, templates),
    client: (stub) => tupleHandle(stub, templates)
  }
})
