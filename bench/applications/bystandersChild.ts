/** The writer of `bystanders.ts`, or a process that waits beside the writer. */
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Schema from "effect/Schema"
import * as Stream from "effect/Stream"
import * as DJobs from "@weft/domain/DJobs"
import * as DMap from "@weft/domain/DMap"
import * as Tx from "@weft/domain/Tx"
import { below } from "../support/callers.ts"
import { answer, childSettings } from "../support/children.ts"
import { type Counts, now, ownCpuMicros, ownReceivedBytes } from "../support/counts.ts"
import { openStoreAt } from "../support/store.ts"
import type { Address } from "../support/systems.ts"

/** A store that can't keep up gets fewer commits. */
const MAX_IN_FLIGHT = 256

const { run } = await openStoreAt(childSettings() as Address)
const events = DMap.make("events", { key: Schema.Int, value: Schema.String })
const flags = DMap.make("flags", { key: Schema.String, value: Schema.Boolean })
const mails = DJobs.make("mails", { value: Schema.String })
const event = "x".repeat(500)

let commits = 0
let inFlight = 0
let isAwake = false
const wakeUp = Effect.sync(() => void (isAwake = true))

const writeOnce = async (): Promise<void> => {
  inFlight++
  await run(events.set(below(5000), event))
  inFlight--
  commits++
}

const api = {
  writeOnce,
  write: (perSecond: number) => {
    const start = now()
    let offered = 0
    setInterval(() => {
      for (const due = ((now() - start) * perSecond) / 1000; offered < due; offered++)
        if (inFlight < MAX_IN_FLIGHT) void writeOnce()
    }, 2)
  },
  wait: (role: "a live query" | "an idle worker") => {
    if (role === "an idle worker") void run(mails.worker(() => wakeUp))
    else void run(Stream.runForEach(Stream.filter(Tx.live(flags.get("last")), Option.isSome), () => wakeUp))
  },
  wake: async () => void (await run(Effect.andThen(flags.set("last", true), mails.add("last")))),
  isAwake: () => isAwake,
  counts: (): Counts => ({ commits, cpuMicros: ownCpuMicros(), receivedBytes: ownReceivedBytes() })
}
export type Api = typeof api
answer(api)
