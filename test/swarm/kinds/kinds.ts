/**
 * All kinds of collection in the swarm's model (see `Kind.ts`). A plan has at most one collection of each, under this
 * name.
 */
import { bytes } from "./bytes.ts"
import { consumedJobs, consumedQueue, consumedSpace } from "./consumers.ts"
import { barrier, coordination, latch, localLocks, locks } from "./coordination.ts"
import { counter, counters, expiringCounters } from "./counters.ts"
import { failingQueue, failingSpace } from "./deliveries.ts"
import { document } from "./documents.ts"
import { tasks } from "./fields.ts"
import { indexedMap, summedMap, uniqueMap } from "./indexes.ts"
import { jobs } from "./jobs.ts"
import { list } from "./lists.ts"
import { lockedMap } from "./locks.ts"
import { expiringMap, map } from "./maps.ts"
import { twins } from "./opacity.ts"
import {
  boundedQueue,
  droppingQueue,
  expiringQueue,
  highestFirstQueue,
  priorityQueue,
  queue,
  slidingQueue
} from "./queues.ts"
import { expiringRef, ref } from "./refs.ts"
import { expiringSet, set } from "./sets.ts"
import { expiringTopic, streamedTopic, topic } from "./topics.ts"
import { spaces } from "./tuples.ts"

export const kinds = {
  map,
  expiringMap,
  indexedMap,
  uniqueMap,
  summedMap,
  tasks,
  twins,
  lockedMap,
  locks,
  localLocks,
  coordination,
  latch,
  barrier,
  set,
  expiringSet,
  ref,
  expiringRef,
  counter,
  counters,
  expiringCounters,
  list,
  document,
  bytes,
  queue,
  expiringQueue,
  priorityQueue,
  highestFirstQueue,
  boundedQueue,
  droppingQueue,
  slidingQueue,
  failingQueue,
  topic,
  streamedTopic,
  expiringTopic,
  spaces,
  failingSpace,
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
