/** Tuple spaces in the memory of a server, over RPC. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { byLength } from "@weft/tuplespace/internal/client"
import { isLocal } from "@weft/tuplespace/LocalTupleSpace"
import type { LocalTupleSpace, TupleSpace } from "@weft/tuplespace/TupleSpace"
import type { Remote } from "../../client/Remote.ts"
import { timeToLive, wire } from "../../protocol/Wire.ts"
import { callIdFields, optionsOf } from "../fields.ts"
import { type Caller, feed, kind, type KindTypes, rpc, type Types } from "../Kind.ts"
import { noticeOf, templateField, type Templates, templatesOf } from "./templates.ts"

const unguarded = { runs: "unguarded" } as const

const tupleTable = <T extends ReadonlyArray<unknown>>(
  space: LocalTupleSpace<T, any>,
  { decode: templateOf }: Templates
) => {
  const tuple = wire<T>(byLength(space.definition.tuple))
  const template = templateField
  return {
    out: rpc(
      "write",
      { tuple, ...timeToLive },
      Schema.Void,
      (p, server) =>
        server.once((done) =>
          server.permit(Effect.uninterruptible(Effect.map(space.out(p.tuple, optionsOf(p)), () => done(undefined))))
        ),
      unguarded
    ),
    take: rpc(
      "await",
      template,
      tuple,
      (p, server) =>
        server.once((done) =>
          server.permit(
            Effect.flatMap(templateOf(p), (fields) =>
              space.takeFor(fields, undefined, ([first], requeue) => done(first!, Effect.sync(requeue)))
            )
          )
        ),
      unguarded
    ),
    takeUpTo: rpc(
      "take",
      { ...template, max: Schema.Number },
      Schema.Array(tuple),
      (p, server) =>
        server.once((done) =>
          server.permit(
            Effect.flatMap(templateOf(p), (fields) =>
              space.takeFor(fields, p.max, (all, requeue) => done(all, Effect.sync(requeue)))
            )
          )
        ),
      unguarded
    ),
    read: rpc("wait", template, tuple, (p) => Effect.flatMap(templateOf(p), space.read)),
    readIfPresent: rpc("read", template, Schema.Option(tuple), (p) =>
      Effect.flatMap(templateOf(p), space.readIfPresent)
    ),
    readAll: rpc("read", template, Schema.Array(tuple), (p) => Effect.flatMap(templateOf(p), space.readAll)),
    count: rpc("read", template, Schema.Int, (p) => Effect.flatMap(templateOf(p), space.count)),
    notify: feed(template, noticeOf(tuple), (p) => Stream.unwrap(Effect.map(templateOf(p), space.notify))),
    requeue: rpc("read", callIdFields, Schema.Void, (p, { permit, recentCalls }) => recentCalls.requeue(p, permit), {
      ...unguarded,
      right: "write",
      isUpkeep: true
    })
  }
}

/** A tuple space of a server. Only processes of the server itself can lease tuples or move them to other spaces. */
export type RemoteTupleSpace<T extends ReadonlyArray<unknown>, Ps> = Omit<
  TupleSpace<T, Ps, Remote>,
  "collect" | "copyCollect" | "interests" | "takeDeadLetters" | "takeLeased"
>

type TupleTable<T extends ReadonlyArray<unknown>> = ReturnType<typeof tupleTable<T>>

const tupleHandle = (
  { listen, name, send }: Caller<TupleTable<any>>,
  { method: ask }: Templates
): RemoteTupleSpace<any, any> => {
  const takeIfPresent = ask((p) => send("takeUpTo", { ...p, max: 1 }))
  return {
    name,
    out: (tuple: any, options?: object) => send("out", { tuple }, options),
    take: ask((p) => send("take", p)),
    read: ask((p) => send("read", p)),
    takeIfPresent: (template) => Effect.map(takeIfPresent(template), ([first]) => Option.fromUndefinedOr(first)),
    readIfPresent: ask((p) => send("readIfPresent", p)),
    takeAll: ask((p) => send("takeUpTo", { ...p, max: Number.MAX_SAFE_INTEGER })),
    readAll: ask((p) => send("readAll", p)),
    count: ask((p) => send("count", p)),
    notify: (template) => Stream.unwrap(ask((p) => Effect.succeed(listen("notify", p)))(template))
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
    client: (caller) => tupleHandle(caller, templates)
  }
})
