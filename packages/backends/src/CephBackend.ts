/** Opens a store on a Ceph cluster. `public/CephBackend.ts` documents these functions, and loads them on demand. */
import { isMainThread } from "node:worker_threads"
import * as Effect from "effect/Effect"
import { constVoid } from "effect/Function"
import * as Layer from "effect/Layer"
import type * as Stream from "effect/Stream"
import { Backend, type ChangesRequest, type Limits } from "@weft/domain/Backend"
import { checkEffect, epochAfter } from "@weft/domain/unstable"
import { rules } from "@weft/domain/core/commits/Apply"
import type { Change, CommitRequest, ReadReply, ReadRequest, Reply } from "@weft/domain/core/commits/Commit"
import * as MachineLimits from "@weft/domain/core/commits/Limits"
import { feed } from "@weft/domain/core/machine/MachineReads"
import { invalidInput, unavailable } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import { CephStore, responseTimeoutSecondsOf, type Settings } from "./internal/ceph/CephStore.ts"
import { lastStepMillis } from "./internal/ceph/Client.ts"
import { defaultLimits } from "./internal/ceph/defaultLimits.ts"
import { within } from "./internal/ceph/within.ts"
import { changesAfter, outcome } from "./internal/shared/storeMethods.ts"
import { MayCreate } from "./internal/shared/creation.ts"
import { identityOf, originKey, originOf } from "@weft/domain/core/StoreIdentity"
import { otherStore, requireKnownOptions } from "@weft/domain/internal/client"
import { convertOptions } from "@weft/domain/internal/durations"
import { DefaultLimits, givenLimits, type LimitOptions } from "@weft/domain/internal/DefaultLimits"

/** The Ceph cluster and pool of a store, and its settings. */
export interface Options extends Settings {
  /** Overrides the store's size and retention limits. docs/guide/limits.md lists them. */
  readonly limits?: LimitOptions | undefined
}

const optionNames = {
  monitors: true,
  pool: true,
  name: true,
  client: true,
  key: true,
  responseTimeout: true,
  retries: true,
  cacheBytes: true,
  maxWriteBytes: true,
  flushRows: true,
  shardCells: true,
  limits: true
}

export const layer = (options: Options): Layer.Layer<Backend, StoreError> => Layer.effect(Backend, make(options))

export const make = Effect.fnUntraced(function* (options: Options) {
  yield* requireKnownOptions("CephBackend", options, optionNames)
  // librados takes a C string in UTF-8, so several such names would open one store.
  if (/[\0\p{Cs}]/u.test(options.name ?? ""))
    return yield* invalidInput(
      "The name of a Ceph store must be valid Unicode, without a NUL character. Nothing was opened."
    )
  yield* checkEffect
  yield* convertOptions(() => responseTimeoutSecondsOf(options))
  const ownLimits = yield* convertOptions(() => givenLimits(options.limits))
  const limits = { ...(yield* DefaultLimits), ...ownLimits }
  const store = yield* open({ ...options, limits }, yield* MayCreate)
  const commit = (requests: ReadonlyArray<CommitRequest>) => commitBatch(store, requests)
  const pool = store.cluster.pool.state
  return Backend.of({
    capabilities: {
      name: "ceph",
      // A commit survives the loss of any one osd if the pool keeps three copies, and writes at least two.
      durability: pool !== undefined && pool.copies >= 3 && pool.minCopies >= 2 ? "quorum" : "disk",
      warning: pool?.copies === 1 ? singleCopyWarning(options.pool) : undefined,
      reach: "network",
      rules,
      limits: store.localState.limits
    },
    read: (request) => Effect.tryPromise({ try: () => read(store, request), catch: asStoreError }),
    commit,
    changes: (request) => changes(store, request),
    outcome: (id) => outcome(commit, id),
    raiseEpoch: (above) =>
      Effect.flatMap(epochAfter(above), () =>
        Effect.tryPromise({ try: () => store.raiseEpoch(above), catch: asStoreError })
      ),
    location: () => {
      const { head, index, loss } = store.localState
      return { name: head.location, epochBounds: index.epochBounds, loss }
    },
    hasWriterLease: () => store.hasLease,
    readCache: {
      recentKeys: (from, to) => store.localState.recent.recentKeys(from, to),
      version: () => store.cached,
      cell: (key) => (store.localState.has(key) ? store.localState.cell(key) : "unknown"),
      range: (range) => store.localState.range(range)
    }
  })
})

const singleCopyWarning = (pool: string): string =>
  `The Ceph pool "${pool}" keeps only one copy, so a lost disk is lost data. Set its size to 3 and its min_size to 2.`

type Resolved = Settings & { readonly limits: Partial<Limits> }

const connect = (options: Resolved, mayCreate: boolean, signal: AbortSignal): Promise<CephStore> =>
  CephStore.open({ ...options, limits: MachineLimits.make({ ...defaultLimits, ...options.limits }) }, mayCreate, signal)

const identityIn = async (store: CephStore): Promise<string> => {
  const { cells } = await read(store, { keys: [originKey], ranges: [] })
  return identityOf({ origin: originOf(cells[0]), location: { name: store.localState.head.location } })
}

/**
 * Makes the store refuse another store that later appears under its name. The cells of that other store must not get
 * into this process's `LocalState`. So a second, temporary `CephStore` reads its identity.
 */
const rejectOtherStores = async (store: CephStore, options: Resolved, signal: AbortSignal): Promise<void> => {
  const identity = await identityIn(store)
  store.logReader.requireOwnStore = async () => {
    const found = await connect(options, false, signal)
    if ((await identityIn(found).finally(() => found.close())) !== identity)
      throw otherStore(`the name "${options.name ?? "default"}" in the Ceph pool "${options.pool}"`)
  }
}

/**
 * Opens the store until the scope closes. An interrupted caller waits only a moment for an unresponsive cluster, except
 * in a worker thread, which must not end before its connection.
 */
const open = Effect.fnUntraced(function* (options: Resolved, mayCreate: boolean) {
  const scopeEnd = new AbortController()
  const { signal } = scopeEnd
  let store: CephStore | undefined
  const { opening } = yield* Effect.acquireRelease(
    Effect.sync(() => ({ opening: connect(options, mayCreate, signal).then((opened) => (store = opened)) })),
    (started) =>
      Effect.promise(async () => {
        await store?.close()
        scopeEnd.abort()
        const closed = started.opening.then((opened) => opened.cluster.close(), constVoid)
        await (isMainThread ? within(lastStepMillis, closed) : closed)
      })
  )
  const opened = yield* Effect.tryPromise({ try: () => opening, catch: asStoreError })
  yield* Effect.tryPromise({ try: () => rejectOtherStores(opened, options, signal), catch: asStoreError })
  return opened
})

const asStoreError = (error: unknown): StoreError =>
  StoreError.is(error) ? error : unavailable("The Ceph store failed. Nothing was written.", { cause: error })

/**
 * Serves a read from memory, after reading the new commits and loading the missing cells. Starts again if a cell was
 * evicted meanwhile, or if a crash of Ceph has undone a commit that the result depends on.
 */
const read = (store: CephStore, request: ReadRequest): Promise<ReadReply> =>
  store.localState.whileReading(async () => {
    const { logReader, localState, shards } = store
    for (;;) {
      store.assertOpen()
      await logReader.catchUpSafely()
      await shards.load(request.keys, request.ranges)
      const { loadCount, seq } = localState
      const reply = localState.tryRead(request)
      if (reply !== undefined && (await logReader.isSafe(seq, loadCount))) return reply
    }
  })

const commitBatch = (store: CephStore, requests: ReadonlyArray<CommitRequest>) =>
  Effect.callback<ReadonlyArray<Reply>, StoreError>((resume) => {
    // A submitted commit cannot be withdrawn. If the caller is interrupted, the commit may still take effect.
    store.committer.submit(requests, (replies) =>
      resume(StoreError.is(replies) ? Effect.fail(replies) : Effect.succeed(replies))
    )
  })

/** Streams the commits after a version. They are all in memory. */
const changes = (store: CephStore, request: ChangesRequest): Stream.Stream<Change, StoreError> =>
  changesAfter(request.from, (from) =>
    Effect.tryPromise({
      try: async (signal) => {
        const { logReader, localState } = store
        // `from` advances with each element, so it equals `request.from` until the stream has delivered something.
        const hasStarted = from !== request.from
        store.assertOpen()
        if (!hasStarted) await logReader.catchUpSafely()
        for (;;) {
          store.assertOpen()
          const { loadCount, seq } = localState
          const { elements } = feed(localState, request, from, hasStarted)
          if (elements.length === 0) await logReader.waitForChange(from, signal)
          else if (await logReader.isSafe(seq, loadCount)) return elements
        }
      },
      catch: asStoreError
    })
  )
