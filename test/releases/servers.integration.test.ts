/** Servers are upgraded first: they serve older clients, and a client that needs more than its server has is refused. */
import { expect, it } from "vitest"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import type { Access } from "./app/access.ts"
import type { AppProcess } from "./AppProcess.ts"
import { misunderstandings } from "./messages.ts"
import { current, latest, oldest, withoutHistory } from "./Release.ts"
import { direct, siteOf } from "./scenarios.ts"

const compare = async (client: AppProcess, server: AppProcess) =>
  misunderstandings(...(await Promise.all([client.call("messageShapes"), server.call("messageShapes")])))

describeUnless(withoutHistory(), "clients and servers of two releases", () => {
  it("a new server and a client of the latest release understand each message", async (test) => {
    const { start } = siteOf(test)
    expect(await compare(start(latest), start(current))).toEqual([])
  })

  it(`a new server serves a subscriber of ${oldest.name}`, async (test) => {
    const { prefix, start } = siteOf(test)
    const client = start(oldest)
    const typed: Access = {
      by: "typed client",
      url: await start(current).call("grantAndServe", direct(`${prefix}main`))
    }
    await client.call("write", typed, "subscriber", "first")
    await client.call("finish", typed, "subscriber", ["first"])
  })

  for (const release of [oldest, latest]) {
    it(`a server of ${release.name} refuses a new client when it connects, or serves it fully`, async (test) => {
      const { prefix, start } = siteOf(test)
      const [server, client, store] = [start(release), start(current), direct(`${prefix}main`)]
      const url = await server.call("grantAndServe", store)
      for (const by of ["RemoteStore", "typed client"] as const) {
        const access = { by, url }
        await server.call("write", store, "crowd", by)
        const refusal = await client.call("connect", access)
        if (refusal === undefined) {
          if (by === "typed client") expect(await compare(client, server)).toEqual([])
          // Each call has a connection of its own, so they compete as processes do.
          await Promise.all(Array.from({ length: 4 }, () => client.call("finish", access, "crowd", [by])))
        } else {
          expect(refusal).toMatch(/Denied.*Upgrade Weft on the server/)
          await expect(client.call("finish", access, "crowd", [by])).rejects.toThrow("Upgrade Weft on the server")
          await server.call("inspect", store, "crowd", by)
          await server.call("finish", store, "crowd", [by])
        }
      }
    })
  }
})
