/**
 * Finds the versions of a frame for a subscriber whose queries may run in partitions. Versions of different stores can't
 * be compared, so the queries of each store agree on a version of their own (`agreement.ts`). Only that of the server's
 * store goes to the client.
 */
import type * as Effect from "effect/Effect"
import type { StoreShape } from "@weft/domain/extension"
import type { StoreError } from "@weft/domain/StoreError"
import { agree, type Agreement } from "./agreement.ts"
import type { SharedQuery } from "./SharedQuery.ts"

interface Stores {
  readonly runJointly: Parameters<typeof agree>[2]
  /** Returns the function that reads the present version of a partition. */
  readonly presentIn: (
    partition: StoreShape
  ) => (minVersion: number, isAfterOthers: boolean) => Effect.Effect<number, StoreError>
}

export class PartitionVersions {
  /** The versions of the last agreement. */
  private last: Agreement["partitions"]
  private needsPresent = false
  private isAfterOthers = false

  /** Makes the next agreement include all commits so far. The client's writes don't say in which partition they were. */
  needPresent(isAfterOthers: boolean): void {
    this.needsPresent = true
    this.isAfterOthers ||= isAfterOthers
  }

  /** As `agree`. `minVersion` is a version of the server's store. */
  *agree(
    queries: ReadonlySet<SharedQuery>,
    minVersion: number,
    stores: Stores
  ): Effect.fn.Return<Agreement, StoreError> {
    const { isAfterOthers, last, needsPresent } = this
    this.needsPresent = this.isAfterOthers = false
    this.last = undefined
    if (!isAnyInPartition(queries)) return yield* agree(queries, minVersion, stores.runJointly)
    const partitions = new Map<StoreShape, number>()
    const all: Array<Agreement> = []
    let version = minVersion
    for (const [partition, group] of Map.groupBy(queries, ({ setting }) => setting.partition)) {
      const known = partition === undefined ? minVersion : last?.get(partition)
      // A client can't name the last version that it has seen of a partition. So its first one here must be the newest of
      // all servers.
      const present =
        partition !== undefined && (needsPresent || known === undefined)
          ? yield* stores.presentIn(partition)(-1, isAfterOthers || known === undefined)
          : -1
      const agreement = yield* agree(new Set(group), Math.max(known ?? -1, present), stores.runJointly)
      if (partition === undefined) version = agreement.version
      else partitions.set(partition, agreement.version)
      all.push(agreement)
    }
    return {
      version,
      partitions: (this.last = partitions),
      results: new Map(all.flatMap(({ results }) => [...results])),
      behind: all.flatMap(({ behind }) => behind),
      isOutdated: all.some(({ isOutdated }) => isOutdated)
    }
  }
}

const isAnyInPartition = (queries: ReadonlySet<SharedQuery>): boolean => {
  for (const { setting } of queries) if (setting.partition !== undefined) return true
  return false
}
