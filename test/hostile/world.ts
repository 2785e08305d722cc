/**
 * The API that the server offers in the fuzz tests of this folder. The hostile user and its victims have the same kinds
 * of members (entries of the API, such as collections and functions).
 */
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { DurableDeferred, Workflow } from "effect/workflow"
import * as D from "@weft/domain"
import * as Coordination from "@weft/domain/Coordination"
import * as Lock from "@weft/domain/Lock"
import * as ServerFunction from "@weft/server/ServerFunction"
import * as ServerQuery from "@weft/server/ServerQuery"
import * as ServerWorkflow from "@weft/server/ServerWorkflow"
import * as StoreTupleSpace from "@weft/tuplespace/StoreTupleSpace"

/** A marker in the victims' names, keys and values. The hostile user never sends it, and must never receive it. */
export const canary = "CANARY"

const value = Schema.String
const tuple = Schema.Tuple([Schema.String, Schema.Int])

/** One member of each kind. All names begin with `prefix`. */
const membersOf = (prefix: string) => {
  const indexes = { length: { key: Schema.Int, of: ({ length }: string) => [length] } }
  const map = D.DMap.indexed(`${prefix} map`, { key: Schema.String, value, indexes })
  const payload = { key: Schema.String }
  const success = Schema.Option(value)
  return {
    map,
    set: D.DSet.make(`${prefix} set`, { value }),
    queue: D.DQueue.make(`${prefix} queue`, { value }),
    ref: D.DRef.make(`${prefix} ref`, { value, initial: "" }),
    counter: D.DCounter.make(`${prefix} counter`),
    counters: D.DCounter.byKey(`${prefix} counters`, { key: Schema.String }),
    list: D.DList.make(`${prefix} list`, { value }),
    jobs: D.DJobs.make(`${prefix} jobs`, { value }),
    topic: D.DTopic.make(`${prefix} topic`, { value, timeToLive: "1 day" }),
    bytes: D.DBytes.make(`${prefix} bytes`),
    doc: D.DDoc.make(`${prefix} doc`, { value: Schema.Struct({ field: value }), initial: { field: "" } }),
    space: StoreTupleSpace.make(`${prefix} space`, { tuple }),
    query: ServerQuery.make(`${prefix.replace(canary, "")} query`, {
      payload,
      success,
      run: ({ key }) => map.get(key)
    }),
    function: ServerFunction.make(`${prefix.replace(canary, "")} function`, {
      payload,
      success,
      run: ({ key }) => map.remove(key)
    }),
    workflow: ServerWorkflow.make(
      Workflow.make(`${prefix.replace(canary, "")} workflow`, { payload, success, idempotencyKey: ({ key }) => key }),
      { signals: { go: DurableDeferred.make("go", { success: value }) }, allows: () => Effect.succeed(true) }
    )
  }
}

export type Members = ReturnType<typeof membersOf>

/** The hostile user shares these with its victims, and has permission for a part of each. */
export const shared = { tree: Lock.make("default"), tools: Coordination.make() }

export const makeWorld = () => {
  /**
   * The hostile user knows the names of `known`, and aims at their keys. For `hidden`, it knows only the tags of the
   * RPCs.
   */
  const sets = { mine: membersOf("mine"), known: membersOf("minds"), hidden: membersOf(`minf ${canary}`) }
  const served = Object.fromEntries(
    Object.entries(sets).flatMap(([set, members]) =>
      Object.entries(members).map(([kind, member]) => [`${set} ${kind}`, member])
    )
  )
  // Calls are generated from the members' Schemas, so the API needs no exact type.
  return { ...sets, served: { ...served, ...shared } as unknown as { readonly map: Members["map"] } }
}

export const fill = (members: Members) =>
  Effect.all([
    members.map.setMany([
      ["a", canary],
      [canary, canary]
    ]),
    members.set.add(canary),
    members.queue.offerAll([canary, canary]),
    members.ref.set(canary),
    members.counter.increment,
    members.counters.add(canary, 1),
    members.list.append(canary),
    members.jobs.add(canary),
    members.jobs.add(canary, { id: "a" }),
    members.topic.publish(canary),
    members.bytes.write(0, new TextEncoder().encode(canary)),
    members.doc.set({ field: canary }),
    members.space.out([canary, 2]),
    members.map.by.length.get(canary.length)
  ])
