/**
 * Implements `AdminRpcs`, the RPCs of the dashboard. `Dashboard.ts` makes these handlers once for each user.
 *
 * Collections are read and changed in the store of the context, which has only that user's permissions. Cells that no
 * user may read, such as locks and reports, come from the server's own store (`asServer`), and are filtered here.
 */
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import type * as Rpc from "effect/rpc/Rpc"
import type * as RpcGroup from "effect/rpc/RpcGroup"
import * as Stream from "effect/Stream"
import { Backend } from "@weft/domain/Backend"
import * as Catalog from "@weft/domain/Catalog"
import { InspectJobs, skipMessage, storeNow } from "@weft/domain/internal"
import * as Workflows from "@weft/domain/internal/Workflows"
import { Store } from "@weft/domain/Store"
import type { Identity } from "../auth/Authenticator.ts"
import { noPermissions } from "../auth/needs.ts"
import { permissions } from "../auth/Permissions.ts"
import { healthOf } from "../monitoring/health.ts"
import { AdminRpcs, maxRows, pageRows } from "../protocol/operators/AdminRpcs.ts"
import { type BulkRuns, makeBulkRuns } from "./bulkRuns.ts"
import type { Cut } from "./columns.ts"
import { sectionsOf, spaceSections } from "./contents.ts"
import { changeJob, countJobs, jobDetail, jobsIn, schedulesOf } from "./jobs.ts"
import { filterOf } from "./jobSearch.ts"
import { loadOf } from "./load.ts"
import { watchWorkers } from "./lostWorkers.ts"
import { survey } from "./manyCollections.ts"
import { editEntry, entryOf } from "./maps.ts"
import { searchStepOf } from "./mapSearch.ts"
import { overviewOf, sampleEachSecond } from "./overview.ts"
import { clients, endSession, lockRequests, processNames } from "./processes.ts"
import { statsOf, statsOfQueue, readHotKeys, statsOfTransaction } from "./reports.ts"
import { revealIf } from "./secrets.ts"
import { collectionOf, makeAdminReads, statusOf } from "./status.ts"
import { subscriptionsOf } from "./topics.ts"
import {
  type EntryOf,
  mayRead,
  mayWrite,
  ofKind,
  open,
  type Read,
  requireAccess,
  type Viewer,
  withoutPatterns
} from "./Viewer.ts"
import { holdersOf, workOfSpace } from "./work.ts"
import { changeExecution, countOfKey, executionDetail, hasStartedAt, pageOf, shortened } from "./workflows.ts"
import { watchWrites } from "./writeProblems.ts"
import { denied, invalidInput } from "@weft/domain/internal/errors"

/** Makes the state that the handlers of all users share. The context has the server's own store. */
export const makeShared = Effect.gen(function* () {
  const [store, backend] = [yield* Store, yield* Backend]
  // `Object.assign` keeps the type's name `AdminReads`. After a spread, the build would have to write the types of its
  // fields into the declaration file, which it can't.
  return Object.assign(yield* makeAdminReads, {
    storeName: backend.capabilities.name,
    now: Effect.all({
      millis: storeNow(backend),
      version: Effect.map(
        Effect.suspend(() => backend.read({ keys: [], ranges: [] })),
        ({ version }) => version
      )
    }),
    storeProblems: Effect.map(yield* healthOf(yield* watchWrites), ({ problems }) => problems),
    lostWorkers: Effect.provideService(yield* watchWorkers, Store, store),
    samples: yield* sampleEachSecond(yield* overviewOf(yield* loadOf))
  })
})

type Shared = Effect.Success<typeof makeShared>

/** Adds `seenAt` to a response. It comes first, so the response counts all that a bulk action with it can change. */
const dated = <A extends object>({ now }: Shared, read: Read<A>) =>
  Effect.zipWith(now, read, (seenAt, found) => ({ ...found, seenAt }))

const counted = (shared: Shared, read: Read<number>) =>
  dated(
    shared,
    Effect.map(read, (count) => ({ count }))
  )

const status = Effect.fnUntraced(function* (shared: Shared, viewer: Viewer) {
  const { asServer, lostWorkers, storeName, storeProblems } = shared
  const problems = yield* storeProblems
  const names = (yield* asServer(Catalog.names)).filter((name) => mayRead(viewer, name))
  const workflowMaps = Workflows.mapsOf(Workflows.among(names))
  // The messages of store problems name nodes and files. So only administrators see them, and other users get one
  // general message.
  const shown = viewer.user === undefined ? problems : problems.slice(0, 1).map(() => hiddenProblem)
  const collections = names.map((name) => ({ name }))
  const found = yield* statusOf(viewer, collections, shown, lostWorkers, shared)
  return { ...found, collections: found.collections.filter(({ name }) => !workflowMaps.has(name)), store: storeName }
})

const collectionsOf = Effect.fnUntraced(function* (viewer: Viewer, names: ReadonlyArray<string>) {
  const entries = yield* survey(names.slice(0, pageRows).filter((name) => mayRead(viewer, name)))
  const found = yield* Effect.forEach(entries, (entry) => collectionOf(viewer, entry), { concurrency: 16 })
  return found.flatMap((collection) => collection ?? [])
})

const hiddenProblem = "The store has a problem. An administrator can see what it is"

/** Opens a section of a collection or a tuple space. Whoever may read it sees the holders of its leases. */
const sectionOf = Effect.fnUntraced(function* (
  { asServer }: Shared,
  viewer: Viewer,
  { collection, section }: { readonly collection: string; readonly section: string },
  access: "read" | "write",
  cut: Cut = {}
) {
  yield* requireAccess(viewer, collection, access)
  const holders: typeof holdersOf = (keys) => asServer(holdersOf(keys))
  const space = yield* withoutPatterns(workOfSpace(collection))
  const sections = space
    ? spaceSections(collection, { ...space, ...cut }, holders)
    : sectionsOf({ ...(yield* open(viewer, collection, access)), ...cut }, holders)
  return (
    sections.find(({ name }) => name === section) ??
    (yield* invalidInput(`${JSON.stringify(collection)} has no section called ${JSON.stringify(section)}`))
  )
})

const locks = (viewer: Viewer) =>
  Effect.map(lockRequests(viewer), (requests) => {
    const holdersFirst = requests.toSorted((a, b) => Number(a.state === "waits") - Number(b.state === "waits"))
    const shown = new Set(holdersFirst.slice(0, maxRows))
    return { requests: requests.filter((each) => shown.has(each)), total: requests.length }
  })

/**
 * Returns the workflow of a job queue. The caller has checked the permission for that queue. The store checks the
 * permissions to the workflow's maps when they are read.
 */
const workflowOf = Effect.fnUntraced(function* ({ asServer }: Shared, { name }: { readonly name: string }) {
  const found = Workflows.among(yield* asServer(Catalog.names)).find(({ queue }) => queue === name)
  return found ?? (yield* invalidInput(`${JSON.stringify(name)} is not the queue of a workflow`))
})

type Payload<Tag extends string> = Rpc.Payload<Rpc.ExtractTag<RpcGroup.Rpcs<typeof AdminRpcs>, Tag>>

const jobHandlers = (
  shared: Shared,
  bulk: BulkRuns,
  open: (queue: string, access?: "write") => Read<EntryOf<"DJobs">>
) => {
  const withNames = (queue: string) => Effect.all([open(queue), shared.asServer(processNames)])
  const deaths: typeof InspectJobs.deaths = (refs) => shared.asServer(InspectJobs.deaths(refs))
  return {
    "Admin.jobs": ({ queue, reveal, ...page }: Payload<"Admin.jobs">) =>
      Effect.flatMap(withNames(queue), ([found, nameOf]) => dated(shared, jobsIn(found, page, nameOf))).pipe(
        revealIf(reveal)
      ),
    "Admin.countJobs": ({ queue, reveal, ...selection }: Payload<"Admin.countJobs">) =>
      Effect.flatMap(open(queue), (found) => counted(shared, countJobs(found, selection))).pipe(revealIf(reveal)),
    "Admin.job": ({ id, queue, reveal }: Payload<"Admin.job">) =>
      Effect.flatMap(withNames(queue), ([found, nameOf]) => jobDetail(found, id, nameOf, deaths)).pipe(
        revealIf(reveal)
      ),
    "Admin.schedules": ({ cursor, queue, reveal }: Payload<"Admin.schedules">) =>
      Effect.flatMap(open(queue), (found) => schedulesOf(found, cursor)).pipe(revealIf(reveal)),
    "Admin.changeJob": ({ action, id, queue, seen }: Payload<"Admin.changeJob">) =>
      Effect.flatMap(open(queue, "write"), (found) => changeJob(found, id, action, seen)),
    "Admin.changeQueue": ({ action, queue }: Payload<"Admin.changeQueue">) =>
      Effect.flatMap(open(queue, "write"), ({ handle }) => Effect.asVoid(handle[action])),
    "Admin.changeJobs": ({ action, list, queue, reveal, search, timeZone, ...request }: Payload<"Admin.changeJobs">) =>
      bulk.run(
        request,
        Effect.fnUntraced(function* (report) {
          const found = yield* open(queue, "write")
          const filter = yield* filterOf(found, { list, search, timeZone })
          return yield* found.handle[`${action}All`](filter, {
            onProgress: ({ changed }) => Effect.sync(() => report(changed))
          })
        }, revealIf(reveal))
      )
  }
}

const workflowHandlers = (
  shared: Shared,
  bulk: BulkRuns,
  open: (queue: string, access?: "write") => Read<Workflows.Found>
) => ({
  "Admin.executions": ({ cursor, key, queue, reveal, state }: Payload<"Admin.executions">) =>
    Effect.flatMap(open(queue), (found) =>
      dated(shared, pageOf(found, key === undefined ? { state } : { key }, cursor))
    ).pipe(revealIf(reveal)),
  "Admin.execution": ({ id, queue, reveal }: Payload<"Admin.execution">) =>
    Effect.flatMap(Effect.all([open(queue), shared.asServer(processNames)]), ([found, nameOf]) =>
      Effect.map(executionDetail(found, id, nameOf), shortened)
    ).pipe(revealIf(reveal)),
  "Admin.changeExecution": Effect.fnUntraced(function* ({
    action,
    id,
    queue,
    startedMillis,
    ...request
  }: Payload<"Admin.changeExecution">) {
    const found = yield* open(queue, "write")
    return (yield* hasStartedAt(found, id, startedMillis)) && (yield* changeExecution(found, id, action, request))
  }),
  "Admin.resumeFailed": ({ queue, ...request }: Payload<"Admin.resumeFailed">) =>
    bulk.run(request, () =>
      Effect.flatMap(open(queue, "write"), (found) =>
        Effect.map(Workflows.resumeFailed(found), ({ resumed }) => resumed)
      )
    ),
  "Admin.releaseExecution": Effect.fnUntraced(function* ({ id, queue, ...seen }: Payload<"Admin.releaseExecution">) {
    const found = yield* open(queue, "write")
    return (yield* hasStartedAt(found, id, seen.startedMillis)) && (yield* changeExecution(found, id, seen.release))
  }),
  "Admin.releaseStalled": ({ queue, release, ...request }: Payload<"Admin.releaseStalled">) =>
    bulk.run(request, () => Effect.flatMap(open(queue, "write"), (found) => Workflows.releaseAll(found, release))),
  "Admin.countOfKey": ({ key, queue }: Payload<"Admin.countOfKey">) =>
    Effect.flatMap(open(queue), (found) => counted(shared, countOfKey(found, key))),
  "Admin.interruptKey": ({ key, queue, ...request }: Payload<"Admin.interruptKey">) =>
    bulk.run(request, () =>
      Effect.flatMap(open(queue, "write"), (found) =>
        Effect.map(Workflows.interruptKey(found, key), (ids) => ids.length)
      )
    )
})

/**
 * The handlers for the reports that processes write about their load. Permissions apply only to collections, and a
 * report about a transaction belongs to no collection. So users get only the reports of queues that they may read. All
 * other reports are for administrators.
 */
const reportHandlers = ({ asServer, history }: Shared, viewer: Read<Viewer>, onlyAdministrators: Read<void>) => ({
  "Admin.stats": Effect.fnUntraced(function* ({ job, kind, name, span }: Payload<"Admin.stats">) {
    if (kind !== "queue") yield* onlyAdministrators
    const who = yield* viewer
    const isWanted = (each: string) => each === (name ?? each) && mayRead(who, each)
    const found = yield* asServer(history(span))
    if (kind === "transaction" && name !== undefined) return statsOfTransaction(found, name)
    const isOneQueue = kind === "queue" && name !== undefined && isWanted(name)
    return isOneQueue ? statsOfQueue(found, name, job) : statsOf(found, kind, isWanted)
  }),
  "Admin.hotKeys": ({ span }: Payload<"Admin.hotKeys">) =>
    Effect.andThen(onlyAdministrators, asServer(Effect.flatMap(history(span), readHotKeys)))
})

const sectionHandlers = (shared: Shared, bulk: BulkRuns, viewer: Read<Viewer>) => {
  const open = (collection: string, section: string, access: "read" | "write" = "read", cut?: Cut) =>
    Effect.flatMap(viewer, (v) => sectionOf(shared, v, { collection, section }, access, cut))
  // Each section of these names has this part.
  const backoffs = (name: string, access?: "write") => Effect.map(open(name, "delayed", access), (it) => it.backoffs!)
  const letters = (name: string, access?: "write") => Effect.map(open(name, "dead", access), (it) => it.letters!)
  return {
    "Admin.rows": ({ collection, section, reveal, ...query }: Payload<"Admin.rows">) =>
      Effect.flatMap(open(collection, section), ({ rows }) => dated(shared, rows(query))).pipe(revealIf(reveal)),
    "Admin.row": ({ collection, id, reveal, section, ...query }: Payload<"Admin.row">) =>
      open(collection, section, "read", { isWhole: true }).pipe(
        Effect.flatMap(
          ({ row, rows }) => row?.(id) ?? Effect.map(rows(query), (page) => page.rows.find((each) => each.id === id))
        ),
        Effect.map((found) => found ?? null),
        revealIf(reveal)
      ),
    "Admin.change": Effect.fnUntraced(function* ({
      action,
      collection,
      id,
      section,
      version
    }: Payload<"Admin.change">) {
      const change = (yield* open(collection, section, "write"))[action]
      return yield* (
        change?.(id, version) ??
        invalidInput(`Rows of ${JSON.stringify(section)} have no ${action}. Nothing was changed`)
      )
    }),
    "Admin.countLetters": ({ collection, reveal, search, timeZone }: Payload<"Admin.countLetters">) =>
      Effect.flatMap(letters(collection), ({ count }) => counted(shared, count({ ...search, timeZone }))).pipe(
        revealIf(reveal)
      ),
    "Admin.changeLetters": ({
      action,
      collection,
      reveal,
      search,
      timeZone,
      ...request
    }: Payload<"Admin.changeLetters">) =>
      bulk.run(request, (report) =>
        Effect.flatMap(letters(collection, "write"), ({ change }) =>
          change(action, { ...search, timeZone }, report)
        ).pipe(revealIf(reveal))
      ),
    "Admin.countBackoffs": ({ collection }: Payload<"Admin.countBackoffs">) =>
      Effect.flatMap(backoffs(collection), ({ count }) => counted(shared, count)),
    "Admin.retryDelayed": ({ collection, ...request }: Payload<"Admin.retryDelayed">) =>
      bulk.run(request, () => Effect.flatMap(backoffs(collection, "write"), ({ end }) => end))
  }
}

interface Settings {
  readonly isReadOnly: boolean
  readonly hasLogin: boolean
}

/**
 * Makes the handlers for one user, or for an administrator if `identity` is `undefined`. The permissions are read for
 * each call, so revoking one takes effect immediately.
 */
export const handlersFor = (shared: Shared, identity: Identity, settings: Settings) =>
  Layer.unwrap(Effect.map(makeBulkRuns, (bulk) => handlersWith(shared, bulk, identity, settings)))

const handlersWith = (shared: Shared, bulk: BulkRuns, identity: Identity, { hasLogin, isReadOnly }: Settings) => {
  const { asServer, samples } = shared
  const viewer: Read<Viewer> =
    identity === undefined
      ? Effect.succeed({ user: undefined, isReadOnly })
      : Effect.map(asServer(permissions.get(identity)), (found) => ({
          user: { name: identity, permissions: Option.getOrElse(found, () => noPermissions) },
          isReadOnly
        }))
  const openAny = (name: string, access: "read" | "write" = "read") =>
    Effect.flatMap(viewer, (v) => open(v, name, access))
  const jobs = (name: string, access?: "write") => Effect.flatMap(openAny(name, access), ofKind("DJobs"))
  const map = (name: string, access?: "write") => Effect.flatMap(openAny(name, access), ofKind("DMap"))
  const topic = (name: string, access?: "write") => Effect.flatMap(openAny(name, access), ofKind("DTopic"))
  const workflow = (name: string, access?: "write") =>
    Effect.flatMap(jobs(name, access), (it) => workflowOf(shared, it))
  const onlyAdministrators =
    identity === undefined ? Effect.void : Effect.fail(denied("Only administrators may see the load of the store"))
  return AdminRpcs.toLayer({
    "Admin.status": () =>
      Effect.flatMap(viewer, (v) => dated(shared, status(shared, v))).pipe(
        Effect.map((found) => ({ ...found, hasLogin }))
      ),
    ...reportHandlers(shared, viewer, onlyAdministrators),
    ...jobHandlers(shared, bulk, jobs),
    "Admin.progress": ({ bulkId }) => Effect.sync(() => bulk.progressOf(bulkId)),
    ...workflowHandlers(shared, bulk, workflow),
    "Admin.collections": ({ names }) => Effect.flatMap(viewer, (v) => collectionsOf(v, names)),
    "Admin.searchEntries": ({ collection, cursor, reveal, ...search }) =>
      Effect.flatMap(map(collection), (found) => searchStepOf(found, search, cursor)).pipe(revealIf(reveal)),
    ...sectionHandlers(shared, bulk, viewer),
    "Admin.entry": Effect.fnUntraced(function* ({ collection, id, reveal }) {
      const entry = yield* Effect.flatMap(map(collection), (found) => entryOf(found, id)).pipe(revealIf(reveal))
      return entry === null || mayWrite(yield* viewer, collection)
        ? entry
        : { ...entry, readOnly: "You have read-only permission" }
    }),
    "Admin.edit": ({ collection, withOutcome = false, ...edit }) =>
      Effect.flatMap(map(collection, "write"), (found) => editEntry(found, edit)).pipe(
        // The fields that were not typed keep their secrets. The response has them only with `reveal`.
        revealIf(true),
        Effect.map((saved) => (withOutcome ? { saved } : undefined)),
        Effect.catchTag("Refused", ({ error, path }) =>
          withOutcome ? Effect.succeed({ refusal: error.reason.message, path }) : Effect.fail(error)
        )
      ),
    "Admin.subscriptions": ({ collection }) => Effect.flatMap(topic(collection), (found) => subscriptionsOf(found)),
    "Admin.skipMessage": ({ collection, id, subscription }) =>
      Effect.flatMap(topic(collection, "write"), ({ handle }) => skipMessage(handle, subscription, id)),
    "Admin.locks": () => Effect.flatMap(viewer, (v) => asServer(locks(v))),
    "Admin.clients": () => Effect.flatMap(viewer, (v) => asServer(clients(v, maxRows))),
    "Admin.endSession": (p) => Effect.flatMap(viewer, (v) => endSession(v, p.session, p)),
    "Admin.history": ({ afterMillis }) => Effect.map(onlyAdministrators, () => samples.after(afterMillis)),
    "Admin.overview": ({ past }) => Stream.unwrap(Effect.map(onlyAdministrators, () => samples.follow(past)))
  })
}
