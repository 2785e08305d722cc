/** The addresses that a Raft node finds by itself. */
import { expect, it } from "vitest"
import { ownAddress, resolveSeeds } from "../../src/internal/raft/discovery.ts"

it("a name stands for all addresses behind it, and is kept for later", async () => {
  const seeds = await resolveSeeds("localhost:7001,10.0.0.1:7000", undefined)
  expect(seeds).toEqual(expect.arrayContaining(["localhost:7001", "10.0.0.1:7000"]))
  expect(seeds.some((seed) => seed === "127.0.0.1:7001" || seed === "[::1]:7001")).toBe(true)
  expect(await resolveSeeds("no-such-host.invalid", undefined)).toEqual(["no-such-host.invalid:7000"])
})

it("a node does not ask itself", async () => {
  const seeds = await resolveSeeds("localhost:7001,127.0.0.1:7001", { listen: "127.0.0.1:7001" })
  expect(seeds).not.toContain("127.0.0.1:7001")
  expect(seeds).toContain("localhost:7001")
})

it("a node that listens on all addresses tells the others one that they can reach", () => {
  expect(ownAddress("127.0.0.1:7001")).toEqual({ listen: "127.0.0.1:7001" })
  const { advertise } = ownAddress("0.0.0.0:7001") ?? {}
  // A machine without a network has no such address.
  if (advertise !== undefined) expect(advertise).toMatch(/^(?!0\.0\.0\.0).+:7001$/)
})
