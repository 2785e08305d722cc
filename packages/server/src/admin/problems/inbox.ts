/**
 * Finds the problems of jobs that SQL has added: jobs that their queue has refused, and jobs that no worker relays. The
 * SQL statement has succeeded in both cases, so this is the only place where they show. `questions.ts` has the rules.
 */
import * as Effect from "effect/Effect"
import { InspectInbox, type InspectSurvey } from "@weft/domain/internal"
import { manyConcurrently } from "../manyCollections.ts"
import { mayRead, type Read, type Viewer } from "../Viewer.ts"
import { minutes, plural } from "../words.ts"
import type { CheckContext } from "./CheckContext.ts"
import { usualWaitIn } from "./jobs.ts"
import { problemsAbout, isLate, overdue } from "./questions.ts"

/** The maximum number of refused jobs that are counted for each queue. Counting one costs a read. */
const maxRefused = 20

const seeInboxList = "See `weft inbox list`"

const checkInbox = Effect.fnUntraced(function* (context: CheckContext, collection: string, isKnown: boolean) {
  const [refused, [oldest]] = yield* Effect.all(
    [InspectInbox.list(collection, maxRefused, "refused"), InspectInbox.list(collection, 1, "waiting")],
    { concurrency: 2 }
  )
  const waitedMillis = oldest === undefined ? 0 : context.nowMillis - oldest.addedMillis
  const overdueError = (message: string, advice: string) =>
    overdue(message, { level: "error", detail: `${advice}. ${seeInboxList}` })
  return problemsAbout(
    { subject: "inbox", collection },
    refused[0] && {
      kind: "failing",
      level: "error",
      cause: refused[0].error ?? "The row is corrupt",
      message: `has refused ${refused.length === maxRefused ? "at least " : ""}${plural(refused.length, "job")} from SQL`,
      detail: seeInboxList
    },
    oldest &&
      !isKnown &&
      overdueError(
        "SQL has added jobs for an unknown queue",
        "Check the name in the call of add_job, or start a worker"
      ),
    isLate(waitedMillis, usualWaitIn(context, collection)) &&
      overdueError(
        `jobs from SQL are ${minutes(waitedMillis)} late`,
        "No worker is relaying them. Check that one is running"
      )
  )
})

const tooManyQueues = overdue(`SQL has added jobs for at least ${InspectInbox.maxQueues} queues`, {
  detail: `Jobs for other unknown queues may be missing from this list. ${seeInboxList}`
})

/**
 * Returns the problems of all inboxes. `queues` has the job queues of the store. `inboxes` lists the queue names for
 * which SQL has added jobs, up to `InspectInbox.maxQueues`.
 */
export const inboxProblems = Effect.fnUntraced(function* (
  context: CheckContext,
  viewer: Viewer,
  queues: ReadonlyArray<InspectSurvey.Surveyed>,
  inboxes: Read<ReadonlyArray<string>>
) {
  const known = new Set(queues.map(({ name }) => name))
  const listed = yield* Effect.catchReason(inboxes, "StoreError", "Denied", () => Effect.undefined)
  const isTruncated = listed !== undefined && listed.length >= InspectInbox.maxQueues
  // A client with a user's token may ask only for the queues that it can name. A queue that `InspectSurvey` has found
  // idle (its `calm` is set) has no rows in the inbox.
  const unlisted = listed === undefined || isTruncated ? queues.filter(({ calm }) => calm === undefined) : []
  const names = new Set([...(listed ?? []), ...unlisted.map(({ name }) => name)])
  const readable = [...names].filter((name) => mayRead(viewer, name))
  const found = yield* Effect.forEach(readable, (name) => checkInbox(context, name, known.has(name)), manyConcurrently)
  return [
    ...found.flat(),
    ...problemsAbout({ subject: "inbox" }, isTruncated && viewer.user === undefined && tooManyQueues)
  ]
})
