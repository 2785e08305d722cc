/**
 * The thread of a follower, with the rest of its cluster. The test partitions the follower through the
 * `BroadcastChannel` named in the argument.
 */
import { BroadcastChannel } from "node:worker_threads"
import { Effect } from "effect"
import { LocalNetwork } from "../../src/LocalNetwork.ts"
import { layer, MemoryDisk } from "../../src/MemoryLogStorage.ts"
import * as ReplicatedThread from "../../src/ReplicatedThread.ts"
import { startNode } from "../support/objects.ts"
import { objects } from "./threadObjects.ts"

const transport = new LocalNetwork()
const channel = new BroadcastChannel(process.argv[2]!)
channel.addEventListener("message", (event) => {
  if ((event as MessageEvent).data === "cut off") transport.isolated.add("b")
  else transport.isolated.clear()
  channel.postMessage("done")
})

await ReplicatedThread.serve(
  Effect.as(startNode("a", objects, { transport, members: { a: "a" } }), {
    id: "b",
    objects,
    transport,
    storage: layer(new MemoryDisk("b")),
    join: ["a"],
    observer: true,
    tickInterval: 20,
    leaderWaitTimeout: 60_000
  })
)
