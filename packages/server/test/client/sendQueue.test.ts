/** When a client concludes that a call waits on the server, and sends its further copies outside of its line. */
import { expect, it } from "vitest"
import { Outbox, type Place } from "../../src/client/SendQueue.ts"

const twoCalls = () => {
  const outbox = new Outbox({ isConnected: () => true, later: () => {}, probe: () => {} })
  /** Sends a copy, and returns whether it is in the line. */
  const send = (place: Place): boolean => {
    const header = outbox.start(place)
    if (header !== undefined) outbox.written(header)
    return header !== undefined
  }
  const [first, second] = [outbox.add(100, "pay"), outbox.add(100, "pay")]
  expect([send(first), send(second)]).toEqual([true, true])
  const retryFirst = () => (outbox.hold(first), send(first))
  return { retryFirst, succeedSecond: () => outbox.remove(second, "succeeded") }
}

it("a call leaves its line if one that was sent after it succeeds", () => {
  const { retryFirst, succeedSecond } = twoCalls()
  succeedSecond()
  expect(retryFirst()).toBe(false)
})

it("a call stays in its line if the one that succeeds was sent before its last copy", () => {
  const { retryFirst, succeedSecond } = twoCalls()
  retryFirst()
  succeedSecond()
  expect(retryFirst()).toBe(true)
})
