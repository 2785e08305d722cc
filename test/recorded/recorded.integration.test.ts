/**
 * Backward compatibility: this version must read the data that each release has written, and serve the latest release's
 * client. `record.ts` makes the recordings.
 */
import { Effect } from "effect"
import { describe, expect, it } from "vitest"
import { withPostgres } from "../../packages/backends/test/services/onPostgres.ts"
import { withRedis } from "../../packages/backends/test/services/onRedis.ts"
import { latest } from "../releases/Release.ts"
import { greet } from "./client.ts"
import { bytesOf, checkRecording, releases } from "./recordings.ts"

describe.each(releases)("recordings of %s", (release) => {
  it.each(["file", "raft", "backup", "export"])("%s", (name) => checkRecording(release, name))
  if (release === latest.name) it("its client is served", () => checkRecording(release, "client"))
  else
    it("its client is told to upgrade", async () => {
      expect(await Effect.runPromise(greet(bytesOf(release, "client")))).toContain("Upgrade Weft on the client")
    })
  withRedis("on Redis", () => it("redis", () => checkRecording(release, "redis")))
  withPostgres("on PostgreSQL", () => it("postgres", () => checkRecording(release, "postgres")))
})
