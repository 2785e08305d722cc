/**
 * Backward compatibility: this version must read the data that each release has written, and serve that release's
 * client. `record.ts` makes the recordings.
 */
import { describe, it } from "vitest"
import { withPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { withRedis } from "../../packages/backends/test/services/onRedis.ts"
import { checkRecording, releases } from "./recordings.ts"

describe.each(releases)("recordings of %s", (release) => {
  it.each(["file", "raft", "backup", "export", "client"])("%s", (name) => checkRecording(release, name))
  withRedis("on Redis", () => it("redis", () => checkRecording(release, "redis")))
  withPostgres("on PostgreSQL", () => it("postgres", () => checkRecording(release, "postgres")))
})
