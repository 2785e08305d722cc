/** All kinds of collection. A plan has at most one collection of each, under this name. */
import { bytes } from "./bytes.ts"
import { consumedJobs, consumedQueue, consumedSpace } from "./consumers.ts"
import { counter, counters, expiringCounters } from "./counters.ts"
import { document } from "./documents.ts"
import { indexedMap, summedMap, uniqueMap } from "./indexes.ts"
import { jobs } from "./jobs.ts"
import { list } from "./lists.ts"
import { lockedMap } from "./locks.ts"
import { map } from "./maps.ts"
import { twins } from "./opacity.ts"
import { boundedQueue, droppingQueue, priorityQueue, queue, slidingQueue } from "./queues.ts"
import { ref } from "./refs.ts"
import { set } from "./sets.ts"
import { topic } from "./topics.ts"
import { spaces } from "./tuples.ts"

export const kinds = {
  map,
  indexedMap,
  uniqueMap,
  summedMap,
  twins,
  lockedMap,
  set,
  ref,
  counter,
  counters,
  expiringCounters,
  list,
  document,
  bytes,
  queue,
  priorityQueue,
  boundedQueue,
  droppingQueue,
  slidingQueue,
  topic,
  spaces,
  jobs,
  consumedQueue,
  consumedSpace,
  consumedJobs
}

export type KindName = keyof typeof kinds

export const kindNames = Object.keys(kinds) as Array<KindName>

/** Returns the name of a row without its variant, such as `DMap.get`. */
export const operationName = (row: string): string => row.split(" ")[0]!

export const operationNames = [
  ...new Set(Object.values(kinds).flatMap(({ rows }) => Object.keys(rows).map(operationName)))
]
