/**
 * `PartitionVersions` and `Subscription`: which version a frame of live query results has in each partition, and which
 * results a client gets during and after an outage. A watch (`PartitionWatch`) tracks whether a partition is down.
 */
import { Context, Effect } from "effect"
import { expect, it } from "vitest"
import { Store } from "@weft/domain"
import type { StoreShape } from "@weft/domain/Store"
import { storeIsSilent, valuePrefix } from "../../src/protocol/live/liveFrames.ts"
import type { Agreement } from "../../src/serve/live/agreement.ts"
import { PartitionVersions } from "../../src/serve/live/PartitionVersions.ts"
import { ResultText } from "../../src/serve/live/ResultText.ts"
import { Result, type SharedQuery } from "../../src/serve/live/SharedQuery.ts"
import { Subscription } from "../../src/serve/live/Subscription.ts"
import type { PartitionWatch } from "../../src/serve/outages/PartitionWatch.ts"

/** A replica at version 5, with a query whose result holds at any version. */
const partition = () => {
  const state = { leader: 5, isDown: false, result: new Result(undefined, -1) }
  const backend = {
    capabilities: { reads: "local" },
    read: () => Effect.succeed({ version: 5 }),
    commit: () => Effect.succeed([{ _tag: "Committed", version: state.leader }])
  }
  // A frame only calls `read` of a watch, and asks whether it is down.
  const watch = Object.assign(state, { read: (reads: unknown) => reads }) as unknown as PartitionWatch
  // A frame uses only the backend of a store.
  const context = Context.make(Store, { engine: { backend } } as unknown as StoreShape)
  const query = Object.assign(state, { setting: { context, store: Store, watch }, refresh() {}, extend() {} })
  // A frame uses only these members of a query, and `result`.
  return { state, watch, query: query as unknown as SharedQuery }
}

const frameOf = (versions: PartitionVersions, ...queries: ReadonlyArray<SharedQuery>) =>
  Effect.runSync(Effect.gen(() => versions.agree(new Set(queries), -1, () => Effect.undefined)))

it("a lagging replica is omitted from the first frame, and from any frame that needs the latest commit", () => {
  const { query, state, watch } = partition()
  const versions = new PartitionVersions(partition().watch, -1)
  const versionAt = (leader: number, ...needs: ReadonlyArray<boolean>) => {
    state.leader = leader
    for (const isAfterOthers of needs) versions.needPresent(isAfterOthers)
    return frameOf(versions, query).partitions!.get(watch)
  }
  expect([versionAt(6), versionAt(5), versionAt(6, false)]).toEqual([undefined, 5, 5])
  expect(versionAt(6, true, false)).toBeUndefined()
})

it("the client's minimum version applies to the server's own store, not to other partitions", () => {
  const [own, other] = [partition(), partition()]
  const { partitions } = frameOf(new PartitionVersions(own.watch, 6), own.query, other.query)
  expect([own, other].map(({ watch }) => partitions!.get(watch))).toEqual([undefined, 5])
})

it("a frame's version never decreases in a partition, and an older result is marked as behind", () => {
  const { query, state, watch } = partition()
  const versions = new PartitionVersions(watch, -1)
  state.result = new Result(undefined, 7)
  expect(frameOf(versions, query)).toMatchObject({ version: 7, behind: [], isOutdated: false })
  state.result = new Result(undefined, 6)
  const { behind, isOutdated, version } = frameOf(versions, query)
  expect([version, behind.length, isOutdated]).toEqual([7, 1, true])
})

it("a client gets no result while its partition is down, and no result from before the outage afterwards", () => {
  const { query, state, watch } = partition()
  const subscription = new Subscription(
    1,
    {} as never,
    () => {},
    { setSent() {} } as never,
    () => {}
  )
  Object.assign(subscription, { query, watch })
  const update = (version: number, until: number, hasResponded = true) => {
    const agreement: Agreement = {
      version,
      partitions: new Map(hasResponded ? [[watch, version]] : []),
      results: new Map([[query, new Result(new ResultText(valuePrefix, until), until)]]),
      behind: until < version ? [query] : [],
      isOutdated: false
    }
    return subscription.updateBy(agreement)
  }
  expect(update(5, 5)![1]).toBe(1)
  state.isDown = true
  expect(update(6, 6)).toEqual([1, storeIsSilent])
  state.isDown = false
  expect(update(9, 7)).toEqual([1, 0])
  // The watch has not noticed this outage yet.
  expect(update(10, 10, false)).toEqual([1, storeIsSilent])
})
