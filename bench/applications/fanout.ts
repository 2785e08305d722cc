/**
 * A chat: 1,000 WebSockets each show the last 50 messages of a room. One message at a time is written, and reaches all
 * its readers. The figure is the CPU time of the server for a write. The peer is `ws`, which sends only the new message.
 */
import { join } from "node:path"
import { type Subject, warmUp, type Workload } from "../lib.ts"
import { type Child, withChildren } from "../support/children.ts"
import { growth, now } from "../support/counts.ts"
import type { Readers, Server, Settings } from "./fanoutChild.ts"

const program = join(import.meta.dirname, "fanoutChild.ts")

const measure = async (
  server: Child<Server>,
  pages: Child<Readers>,
  settings: Settings,
  seconds: number,
  scale: number
) => {
  const { readers, rooms, shown } = settings
  await pages.call("connect", await server.call("listen"))
  let writes = 0
  const writeFor = async (millis: number) => {
    const [before, first, end] = [await server.call("counts"), writes, now() + millis]
    do {
      const [room, n] = [writes % rooms, shown + Math.floor(writes++ / rooms)]
      await server.call("say", room, n)
      await pages.call("untilSeen", room, n)
    } while (now() < end)
    return growth(before, await server.call("counts"), writes - first)
  }
  await writeFor(warmUp(seconds) * scale * 1000)
  const { cpuMicros, runs, sentBytes } = await writeFor(seconds * 1000)
  const details = {
    runs: runs!,
    bytesForAReader: (sentBytes! * rooms) / readers,
    peakMegabytes: await server.call("peakMegabytes")
  }
  return { value: cpuMicros!, details }
}

const subject = (kind: Settings["kind"], name: string, isOneRoom: boolean, isPrivate = false): Subject => ({
  name,
  run: (seconds, scale) => {
    const readers = Math.max(2, Math.round(1000 * scale))
    const settings: Settings = { kind, readers, rooms: isOneRoom ? 1 : readers, isPrivate, shown: 50 }
    return withChildren({ program, settings, count: 2 }, ([server, pages]: ReadonlyArray<Child<Readers & Server>>) =>
      measure(server!, pages!, settings, seconds, scale)
    )
  }
})

const workload = (name: string, isOneRoom: boolean, goal: number, isPrivate = false): Workload => ({
  name: `${name}, CPU time of the server for a write`,
  unit: "micros",
  ours: subject("weft", "a live query", isOneRoom, isPrivate),
  peer: subject("ws", "ws sends the message", isOneRoom),
  goal,
  // A message of `ws` has 100 bytes.
  bounds: [
    { of: "runs", max: 1 },
    { of: "bytesForAReader", max: 200 }
  ]
})

export const workloads: ReadonlyArray<Workload> = [
  workload("one room", true, 0.25),
  workload("one private room", true, 0.25, true),
  workload("a room each", false, 0.35)
]
