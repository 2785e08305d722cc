/** A Raft cluster is upgraded one node at a time, and works at each stage. */
import { join } from "node:path"
import { it } from "vitest"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { freePort } from "../../packages/backends/test/services/kit.ts"
import type { Access } from "./app/access.ts"
import { current, latest, type Release, withoutHistory } from "./Release.ts"
import { direct, siteOf } from "./scenarios.ts"

const ids = ["a", "b", "c"]

describeUnless(withoutHistory(), "a Raft cluster", () => {
  it(`is upgraded from ${latest.name}, one node at a time`, async (test) => {
    const { folder, start } = siteOf(test)
    const members = await Promise.all(ids.map(async (id) => `${id}=127.0.0.1:${await freePort()}`))
    const startNode = async (release: Release, id: string) => {
      const process = start(release)
      const store = direct(
        `raft://:secret@${members.join(",")}?id=${id}&leaderWaitTimeout=300s&path=${join(folder, id)}`
      )
      const user: Access = { by: "RemoteStore", url: await process.call("grantAndServe", store) }
      return { process, user }
    }
    const nodes = await Promise.all(ids.map((id) => startNode(latest, id)))
    for (const [i, id] of ids.entries()) {
      // The next node writes a batch while this one is down. This one catches up, and then finishes that batch.
      await nodes[i]!.process.kill()
      const next = nodes[(i + 1) % ids.length]!
      await next.process.call("write", next.user, "of a user", id)
      const { process, user } = (nodes[i] = await startNode(current, id))
      await process.call("inspect", user, "of a user", id)
      await process.call("finish", user, "of a user", ids.slice(0, i + 1))
    }
  })
})
