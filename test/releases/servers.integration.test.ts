/** Servers are upgraded first: they serve the latest release, and a client that needs more than its server has is refused. */
import { expect, it } from "vitest"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import type { AppProcess } from "./AppProcess.ts"
import { misunderstandings } from "./messages.ts"
import { current, latest, oldest, releases, withoutHistory } from "./Release.ts"
import { direct, siteOf } from "./scenarios.ts"

const compare = async (client: AppProcess, server: AppProcess) =>
  misunderstandings(...(await Promise.all([client.call("messageShapes"), server.call("messageShapes")])))

describeUnless(withoutHistory(), "clients and servers of two releases", () => {
  it("a new server and a client of the latest release understand each message", async (test) => {
    const { start } = siteOf(test)
    expect(await compare(start(latest), start(current))).toEqual([])
  })

  it("the comparison of messages finds the field that 8045a955e has begun to require", async (test) => {
    const { start } = siteOf(test)
    const found = await compare(start(oldest), start(releases[1]!))
    expect(found).toContainEqual(expect.stringContaining("notices.done request.millis"))
  })

  it("a new server refuses a client of 8045a955e", async (test) => {
    const { prefix, start } = siteOf(test)
    const client = start(releases[1]!)
    const url = await start(current).call("grantAndServe", direct(`${prefix}main`))
    for (const by of ["RemoteStore", "typed client"] as const)
      expect(await client.call("connect", { by, url })).toMatch(/Denied.*Upgrade Weft on the client/)
  })

  it("a worker of the latest release runs the workflow that a new client starts, signals and awaits", async (test) => {
    const { prefix, start } = siteOf(test)
    const [client, store] = [start(current), direct(`${prefix}main`)]
    await client.call("write", store, "remote workflows", "first")
    const awaited = client.call("inspect", store, "remote workflows", "first")
    await Promise.all([awaited, start(latest).call("finish", store, "remote workflows", ["first"])])
  })

  it(`a server of ${latest.name} refuses a new client when it connects, or serves it fully`, async (test) => {
    const { prefix, start } = siteOf(test)
    const [server, client, store] = [start(latest), start(current), direct(`${prefix}main`)]
    const url = await server.call("grantAndServe", store)
    const [user, typed] = [{ by: "RemoteStore", url } as const, { by: "typed client", url } as const]
    const refusals = [await client.call("connect", user), await client.call("connect", typed)]
    if (refusals.every((refusal) => refusal === undefined)) {
      const batches: Array<string> = []
      for (const [access, selection] of [
        [user, "of a user"],
        [typed, "of a typed client"]
      ] as const) {
        batches.push(access.by)
        await server.call("write", store, selection, access.by)
        // Each call has a connection of its own, so they compete as processes do.
        await Promise.all(Array.from({ length: 4 }, () => client.call("finish", access, selection, batches)))
      }
      expect(await compare(client, server)).toEqual([])
    } else {
      for (const refusal of refusals) expect(refusal).toMatch(/Denied.*Upgrade Weft on the server/)
      await server.call("write", store, "crowd", "first")
      for (const access of [user, typed])
        await expect(client.call("finish", access, "crowd", ["first"])).rejects.toThrow("Upgrade Weft on the server")
      await server.call("inspect", store, "crowd", "first")
      await server.call("finish", store, "crowd", ["first"])
    }
  })
})
