/**
 * `JobKeys` reuses the key under which it has found a job, but only while that key is still right. A locator is a
 * second cell, by which an id finds its job.
 */
import { expect, it } from "vitest"
import { idSuffix } from "../../../src/work/jobs/stored/generatedIds.ts"
import { JobKeys } from "../../../src/work/jobs/stored/JobKeys.ts"
import type { JobMetadata } from "../../../src/work/jobs/stored/JobValue.ts"

const keys = new JobKeys("mails")
const metadata: JobMetadata = { state: "active", priority: 0, added: 5, ready: 5, session: "s", started: 7 }

it.each([
  ["generated", `a${idSuffix(metadata)}`, false],
  ["given", "a", true]
])("`keyOf` reuses the found key of a job with a %s id, until its metadata changes", (_, id, needsLocator) => {
  const key = keys.listKey(id, metadata)
  const job = { id, metadata, value: undefined, found: { key, metadata } }
  expect([keys.keyOf(job), keys.needsLocator(job)]).toEqual([key, needsLocator])
  const moved = { ...job, metadata: { ...metadata, state: "waiting" as const, ready: 9 } }
  expect([keys.keyOf(moved), keys.needsLocator(moved)]).toEqual([keys.listKey(id, moved.metadata), true])
})
