/**
 * Tuple spaces in the memory of a server, over RPC: the operations of the server, and the handle of a client. A
 * template, which says which tuples match, is sent as JSON.
 */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import { InvalidInput, make as storeError, type StoreError } from "@weft/domain/StoreError"
import { fromData, toData } from "@weft/tuplespace/TemplateData"
import type { LocalTupleSpace, TupleSpace } from "@weft/tuplespace/TupleSpace"
import type { Remote } from "../client/Remote.ts"
import { timeToLive, wire } from "../protocol/Wire.ts"
import { rpc, callIdFields, optionsOf, type OperationTable } from "./call.ts"
import { RecentCalls } from "../serve/RecentCalls.ts"
import type { Listen, Send } from "./Send.ts"

const invalid = (name: string, detail: string): StoreError =>
  storeError(new InvalidInput({ message: `Invalid template for "${name}": ${detail}. No tuple was taken` }))

interface WithTemplate {
  readonly template: string
}

/** The server's side. */
export const tupleTable = (space: LocalTupleSpace<any, any>): OperationTable => {
  const tuple = wire<any>(space.definition.tuple)
  const template = { template: Schema.String }
  const notice = Schema.Union([
    Schema.TaggedStruct("Out", { tuple }),
    Schema.TaggedStruct("Missed", { count: Schema.Int })
  ])
  const calls = new RecentCalls()
  const templateOf = (payload: WithTemplate): Effect.Effect<any, StoreError> =>
    Effect.try({
      try: () => fromData(JSON.parse(payload.template)),
      catch: (error) => invalid(space.name, String(error))
    })
  return {
    out: rpc("write", { tuple, ...timeToLive }, Schema.Void, (_, p, id, permit) =>
      calls.once(id, (done) =>
        permit(Effect.uninterruptible(Effect.map(space.out(p.tuple, optionsOf(p)), () => done(undefined))))
      )
    ),
    take: rpc("await", template, tuple, (_, p, id, permit) =>
      calls.once(id, (done) =>
        permit(
          Effect.flatMap(templateOf(p), (fields) =>
            space.takeFor(fields, undefined, ([first], requeue) => done(first, Effect.sync(requeue)))
          )
        )
      )
    ),
    takeUpTo: rpc("take", { ...template, max: Schema.Number }, Schema.Array(tuple), (_, p, id, permit) =>
      calls.once(id, (done) =>
        permit(
          Effect.flatMap(templateOf(p), (fields) =>
            space.takeFor(fields, p.max, (all, requeue) => done(all, Effect.sync(requeue)))
          )
        )
      )
    ),
    read: rpc("wait", template, tuple, (_, p) => Effect.flatMap(templateOf(p), space.read)),
    readIfPresent: rpc("read", template, Schema.Option(tuple), (_, p) =>
      Effect.flatMap(templateOf(p), space.readIfPresent)
    ),
    readAll: rpc("read", template, Schema.Array(tuple), (_, p) => Effect.flatMap(templateOf(p), space.readAll)),
    count: rpc("read", template, Schema.Int, (_, p) => Effect.flatMap(templateOf(p), space.count)),
    notify: rpc("feed", template, notice, (_, p) => Stream.unwrap(Effect.map(templateOf(p), space.notify))),
    requeue: rpc("read", callIdFields, Schema.Void, (_, p, _id, permit) => calls.requeue(p, permit))
  }
}

/** A tuple space of a server. Only processes of the server itself can lease tuples or move them to other spaces. */
export type RemoteTupleSpace<T extends ReadonlyArray<unknown>, Ps> = Omit<
  TupleSpace<T, Ps, Remote>,
  "collect" | "copyCollect" | "interests" | "takeDeadLetters" | "takeLeased"
>

export const tupleHandle = (name: string, send: Send, listen: Listen): RemoteTupleSpace<any, any> => {
  const encoded = (template: unknown): WithTemplate | StoreError => {
    const data = Array.isArray(template) ? toData(template) : undefined
    return data === undefined
      ? invalid(name, "it is no array, or has a Schema that the server does not know. Use where(predicate)")
      : { template: JSON.stringify(data) }
  }
  const ask =
    (operation: string, more?: object) =>
    (template: any): Effect.Effect<any, StoreError, Remote> => {
      const payload = encoded(template)
      return "template" in payload ? send(operation, { ...payload, ...more }) : Effect.fail(payload)
    }
  const takeIfPresent = ask("takeUpTo", { max: 1 })
  return {
    name,
    out: (tuple: any, options?: object) => send("out", { tuple }, options),
    take: ask("take"),
    read: ask("read"),
    takeIfPresent: (template) => Effect.map(takeIfPresent(template), ([first]) => Option.fromUndefinedOr(first)),
    readIfPresent: ask("readIfPresent"),
    takeAll: ask("takeUpTo", { max: Number.MAX_SAFE_INTEGER }),
    readAll: ask("readAll"),
    count: ask("count"),
    notify: (template) => {
      const payload = encoded(template)
      return "template" in payload ? listen(payload, "notify") : Stream.fail(payload)
    }
  }
}
