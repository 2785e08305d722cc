/**
 * Tests when `SendQueue` takes a call out of its pipeline (the ordered writes of a client), so that its retries are
 * unordered. That happens if a later call has overtaken it, or if it is set aside because its partition is down.
 */
import { expect, it } from "vitest"
import { SendQueue, type QueuedCall } from "../../src/client/calls/SendQueue.ts"

const twoCalls = () => {
  const sendQueue = new SendQueue({
    isConnected: () => true,
    isSilent: () => false,
    randomName: () => "name",
    maxAside: 1,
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
  return { first, second, sendQueue, retryFirst, succeedSecond: () => sendQueue.remove(second, "succeeded") }
}

it("a call leaves its pipeline if a call that was sent later succeeds", () => {
  const { retryFirst, succeedSecond } = twoCalls()
  succeedSecond()
  expect(retryFirst()).toBe(false)
})

it("a call stays in its pipeline if it was retransmitted after the successful call was sent", () => {
  const { retryFirst, succeedSecond } = twoCalls()
  retryFirst()
  succeedSecond()
  expect(retryFirst()).toBe(true)
})

it("a call that is set aside blocks no later call, and leaves its pipeline", () => {
  const { first, retryFirst, sendQueue } = twoCalls()
  sendQueue.hold(first)
  const later = sendQueue.add(100, "pay")
  expect(sendQueue.mayStart(later)).toBe(false)
  sendQueue.setAside(first)
  expect([sendQueue.mayStart(later), retryFirst()]).toEqual([true, false])
})

it("a call that is set aside keeps its slot of maxAside until it ends", () => {
  const { first, second, sendQueue } = twoCalls()
  const mayRetry = (call: QueuedCall) => sendQueue.setAside(call) !== undefined
  expect([first, second, first].map(mayRetry)).toEqual([true, false, true])
  sendQueue.remove(first, "succeeded")
  expect([sendQueue.countAside, mayRetry(second)]).toEqual([0, true])
})
