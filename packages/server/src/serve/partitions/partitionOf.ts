/** Finds the partition of a call, by the option `partition` of its function or query. */
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type { StoreKey } from "@weft/domain/unstable"
import { indexOf } from "@weft/domain/Partitions"
import type { Store } from "@weft/domain/Store"
import { StoreError } from "@weft/domain/StoreError"
import type { PartitionRef } from "../../collections/Kind.ts"
import type { Partition } from "../../collections/functions/serverFunction.ts"

/** Returns the services of the partitions in which the functions and queries of an API run. */
export const partitionSetsOf = (collections: Readonly<Record<string, any>>): ReadonlyArray<Partition<unknown>["of"]> =>
  Object.values(collections).flatMap(
    (member) => (member["~serverFunction"] ?? member["~serverQuery"])?.partition?.of ?? []
  )

/** Whether a function or a query of an API runs in partitions. */
export const hasPartitions = (collections: Readonly<Record<string, any>>): boolean =>
  partitionSetsOf(collections).length > 0

/** Returns the partition of a call. Does not wait for its store. */
export const locate = <P>({ by, of }: Partition<P>, payload: P): Effect.Effect<PartitionRef, StoreError, any> =>
  Effect.gen(function* () {
    const given = Effect.isEffect(by) ? by : by(payload)
    const key = Effect.isEffect(given) ? yield* given : given
    // `indexOf` throws only `StoreError`.
    const index = yield* Effect.try({ try: () => indexOf(key, of.count), catch: (error) => error as StoreError })
    return { partitions: yield* of, name: of.key, index }
  })

/** Returns the store of a partition, and the services of its Layer. */
export const servicesOf = ({ index, partitions }: PartitionRef): Effect.Effect<Context.Context<Store>, StoreError> =>
  // A client has no Schema for the other errors of a partition's backend or Layer.
  Effect.catch(partitions.servicesAt(index), (error) => (StoreError.is(error) ? error : Effect.die(error)))

export const partitionOf = <P>(partition: Partition<P>, payload: P) =>
  Effect.flatMap(locate(partition, payload), servicesOf)

/** Makes a function or a query run in its partition, if it has one. Throws `RangeError` if it also has a named store. */
export const inPartition = <P, A, E>(
  name: string,
  { partition, store }: { readonly partition?: Partition<P> | undefined; readonly store?: StoreKey<any> | undefined },
  call: (payload: P) => Effect.Effect<A, E, any>
): ((payload: P) => Effect.Effect<A, E | StoreError, any>) => {
  if (partition === undefined) return call
  if (typeof partition !== "object")
    throw new RangeError(`${JSON.stringify(name)} expects \`partition\` to be an object with \`of\` and \`by\``)
  if (store !== undefined)
    throw new RangeError(`${JSON.stringify(name)} has the options \`partition\` and \`store\`. Leave out \`store\``)
  return (payload) =>
    Effect.flatMap(partitionOf(partition, payload), (services) => Effect.provideContext(call(payload), services))
}
