/**
 * Lets a seed change private limits of Weft that must not change any result. Ten entries then reach the code for ten
 * thousand. The published code keeps its constants: a module hook turns them into variables as the sources load. So this
 * file imports nothing of Weft, and the simulation needs a process of its own.
 */
import { registerHooks } from "node:module"

/** The constants that can be as low as 2, by the name of their file. */
const counts = {
  afterSession: ["maxActions"],
  areUnchanged: ["maxRequestCells"],
  AsyncReader: ["maxAwaitedCommits"],
  BatchFootprint: ["maxRanges"],
  CacheInterest: ["initialCredit", "maxChannels", "maxIdleCalls"],
  cacheUpdates: ["maxSentValues"],
  changedKeys: ["maxResults"],
  ChangeFeed: ["maxRecentCommits", "maxRecentKeys", "maxFeeds", "maxFeedRanges"],
  CounterCells: ["maxKnownCounters", "maxEvicted"],
  decodeOnce: ["maxKeptValues"],
  DList: ["firstPageItems"],
  expectedReads: ["maxExpectedKeys", "maxExpectedRanges"],
  expiredReads: ["maxStepItems"],
  ExpirySearch: ["pageSize"],
  Fetcher: ["maxGatheredReads"],
  DelayedTuples: ["maxDue"],
  FollowedPermits: ["pageTickets"],
  follow: ["decodeBatchSize", "minQueuedChanges"],
  FollowedChanges: ["maxRanges"],
  GroupCommit: ["minHalfLength"],
  GroupTake: ["maxGroupFibers"],
  guesses: ["maxRememberedKeys"],
  heldLocks: ["maxListedLocks"],
  Holds: ["maxCheckedReads"],
  HotRanges: ["heatFactor"],
  indexBuild: ["maxRunEntries"],
  IndexCells: ["maxRemovedCells", "maxReadStaleFlags"],
  indexEntries: ["maxBuildItems", "firstPendingItems", "maxPendingPerStep"],
  indexPass: ["postingsPerStep"],
  IndexMaintenance: ["maxDroppedCells", "maxRemovedZeroNotes"],
  Items: ["maxEvictedItems"],
  Key: ["maxCachedKeys"],
  KeyQueues: ["maxIdleQueues", "maxResumed"],
  KnownRange: ["entriesPerRead", "maxLosses", "maxMoves"],
  localWaiters: ["maxReadingAhead"],
  lockOps: ["frontTickets"],
  Mismatches: ["maxOpen"],
  modeOps: ["maxFollowers"],
  nextMove: ["manyConflicts"],
  PastReader: ["maxKeptBytes", "maxRefreshedReads"],
  QueueCells: ["maxDueItems", "maxEvictedItems"],
  QueueReader: ["minEntries"],
  QueueTotals: ["minKeptRequests"],
  ReadBatcher: ["maxCallSize"],
  ReadCache: ["maxRanges"],
  readers: ["maxShortReads"],
  reminders: ["remindersPerStep", "itemsPerStep"],
  reservations: ["reservationsInARow"],
  Retention: ["maxPageMessages"],
  scan: ["pageItems"],
  sessionOps: ["actionsPerRead"],
  SpaceCells: ["maxPage", "maxTuplesPerStep"],
  SpeculativeReads: ["maxRememberedWrites", "maxComparedCommits", "maxComparedWrites", "maxUnindexedCommits"],
  TakerQueue: ["maxPage"],
  templateKeys: ["minMismatches", "maxRememberedTemplates"],
  TicketsAhead: ["maxFirstTickets"],
  Turn: ["maxMembers", "maxReads", "maxRowsAhead"],
  UnacknowledgedWrites: ["commitsPerCleanup"],
  valueCells: ["pageCells"],
  Waiters: ["maxEmptyKeys"],
  WorkBudget: ["maxEntries"]
}

/** The values that a seed can choose, by `File.constant`. */
export const smallValues: Readonly<Record<string, ReadonlyArray<number>>> = {
  ...Object.fromEntries(
    Object.entries(counts).flatMap(([file, names]) => names.map((name) => [`${file}.${name}`, [2, 2, 3, 4]]))
  ),
  // A slow cleanup lets calls meet entries that have expired, and are still stored.
  "DueWork.intervalMillis": [400],
  "ReadCache.defaultBytes": [3_000, 10_000, 40_000]
}

/** `withBursts` of `drawPlan.ts` chooses the last one. */
const allNames = [...Object.keys(smallValues), "BatchedOperation.minInFlight"]

const variables = new Map<string, { readonly usual: number; readonly set: (value: number) => void }>()

/** @public The changed sources call this. */
export const registerVariable = (name: string, usual: number, set: (value: number) => void): void => {
  variables.set(name, { usual, set })
}

/** Keeps the position of all code, for stack traces and coverage. */
const withVariable = (source: string, fullName: string): string => {
  const name = fullName.split(".")[1]!
  const changed = source.replace(new RegExp(`(?<=^(export )?)const(?= ${name} = )`, "m"), "let  ")
  if (changed === source) return source
  return `${changed}
    import { registerVariable as register_${name} } from ${JSON.stringify(import.meta.url)}
    register_${name}("${fullName}", ${name}, (value) => { ${name} = value })`
}

/** Call this before Weft is imported. */
export const makeConstantsVariable = (): void => {
  const byFile = Map.groupBy(allNames, (name) => name.split(".")[0])
  registerHooks({
    load: (url, context, next) => {
      const loaded = next(url, context)
      const names = byFile.get(/\/packages\/\w+\/src\/.*?(\w+)\.ts$/.exec(url)?.[1])
      return names === undefined ? loaded : { ...loaded, source: names.reduce(withVariable, String(loaded.source)) }
    }
  })
}

/** Gives all other constants their usual values. */
export const setConstants = (values: ReadonlyMap<string, number>): void => {
  for (const name of allNames) {
    const variable = variables.get(name)
    if (variable === undefined)
      throw new Error(`The sources have no constant ${name}. Rename or remove it in ${import.meta.filename}`)
    variable.set(values.get(name) ?? variable.usual)
  }
}
