/** Tests `SendWindow`: how many bytes a client may have in flight, as its link gets faster and slower. */
import { expect, it } from "vitest"
import { SendWindow } from "../../src/client/calls/SendWindow.ts"

it("the window doubles while probes are fast, and halves while they are slow, down to 64 KiB", () => {
  const window = new SendWindow()
  let nowMillis = 0
  /** Fills the window, and lets a probe take this time. Returns the KiB that have fitted. */
  const fill = (probeMillis: number): number => {
    let kibibytes = 0
    for (; window.hasRoom(); kibibytes++) window.add(1024)
    const onResponse = window.probe(nowMillis)
    nowMillis += probeMillis
    onResponse(nowMillis)
    return kibibytes
  }
  expect([10, 10, 10].map(fill)).toEqual([64, 128, 256])
  expect([150, 150].map(fill)).toEqual([512, 512])
  expect([300, 300, 300, 300, 300].map(fill)).toEqual([512, 256, 128, 64, 64])
})
