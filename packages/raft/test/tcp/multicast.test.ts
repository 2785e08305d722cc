/**
 * Tests that multicast discovery (`Announcer`) rejects forged and replayed datagrams. The server's tests run it in real
 * networks.
 */
import { expect, it } from "vitest"
import { Announcer, multicastProblem } from "../../src/tcp/multicast.ts"

const node = (address: string, key = "key") => new Announcer(Buffer.from(key), address)

it("a query finds the other nodes that know the password", () => {
  const a = node("a:1")
  const { datagram, finish } = a.query()
  expect([a.receive(datagram), node("x:1", "other").receive(datagram)]).toEqual([undefined, undefined])
  for (const other of [node("b:1"), node("c:1")]) expect(a.receive(other.receive(datagram)!)).toBeUndefined()
  expect(finish()).toEqual(["b:1", "c:1"])
})

it("an announcement is ignored if any byte is changed or missing", () => {
  const a = node("a:1")
  const { datagram, finish } = a.query()
  const announcement = node("b:1").receive(datagram)!
  for (const [at, byte] of announcement.entries()) {
    a.receive(Buffer.from(announcement).fill(byte ^ 1, at, at + 1))
    a.receive(announcement.subarray(0, at))
  }
  expect(finish()).toEqual([])
})

it("a replayed query gets no second announcement, and a replayed announcement matches no other query", () => {
  const [a, b] = [node("a:1"), node("b:1")]
  const first = a.query()
  const announcement = b.receive(first.datagram)!
  first.finish()
  expect(b.receive(first.datagram)).toBeUndefined()
  const second = a.query()
  a.receive(announcement)
  expect(second.finish()).toEqual([])
})

it("multicast needs a password and a group", () => {
  expect(multicastProblem({}, true)).toBeUndefined()
  expect(multicastProblem({}, false)).toContain("password")
  expect(multicastProblem({ group: "10.0.0.1:55300" }, true)).toMatchInlineSnapshot(
    `""10.0.0.1:55300" is not a multicast group. Write an IPv4 address from 224 to 239 and a port, such as 239.11.11.11:55300"`
  )
})
