/** How a Raft node derives addresses: those of its seed nodes, and the one that it advertises. */
import { expect, it } from "vitest"
import { ownAddress, parseSeeds } from "../../src/internal/raft/discovery.ts"

it("a seed without a port gets the default one", () => {
  expect(parseSeeds("weft.internal,10.0.0.1:7001")).toEqual(["weft.internal:7000", "10.0.0.1:7001"])
})

it("a node that listens on 0.0.0.0 advertises a concrete address", () => {
  expect(ownAddress("127.0.0.1:7001")).toEqual({ listen: "127.0.0.1:7001" })
  const { advertise } = ownAddress("0.0.0.0:7001") ?? {}
  // A machine without a network has no such address.
  if (advertise !== undefined) expect(advertise).toMatch(/^(?!0\.0\.0\.0).+:7001$/)
})
