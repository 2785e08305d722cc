/** When a client concludes that a call waits on the server, and sends its further copies outside of its pipeline. */
import { expect, it } from "vitest"
import { SendQueue, type QueuedCall } from "../../src/client/calls/SendQueue.ts"

const twoCalls = () => {
  const sendQueue = new SendQueue({
    isConnected: () => true,
    randomName: () => "name",
    maxAside: 0,
    later: () => {},
    probe: () => {}
  })
  /** Sends a copy, and returns whether it is in the pipeline. */
  const send = (queued: QueuedCall): boolean => {
    const header = sendQueue.start(queued)
    if (header !== undefined) sendQueue.written(header)
    return header !== undefined
  }
  const [first, second] = [sendQueue.add(100, "pay"), sendQueue.add(100, "pay")]
  expect([send(first), send(second)]).toEqual([true, true])
  const retryFirst = () => {
    sendQueue.hold(first)
    return send(first)
  }
  return { retryFirst, succeedSecond: () => sendQueue.remove(second, "succeeded") }
}

it("a call leaves its pipeline if one that was sent after it succeeds", () => {
  const { retryFirst, succeedSecond } = twoCalls()
  succeedSecond()
  expect(retryFirst()).toBe(false)
})

it("a call stays in its pipeline if the one that succeeds was sent before its last copy", () => {
  const { retryFirst, succeedSecond } = twoCalls()
  retryFirst()
  succeedSecond()
  expect(retryFirst()).toBe(true)
})
