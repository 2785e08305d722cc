/** The thread of a node. Arguments: its name, its address, and the address of a node to join. */
import { Effect } from "effect"
import { layer, MemoryDisk } from "../../src/MemoryLogStorage.ts"
import * as ReplicatedThread from "../../src/ReplicatedThread.ts"
import * as TcpTransport from "../../src/TcpTransport.ts"
import { objects } from "./threadObjects.ts"

const [id = "a", listen = "127.0.0.1:0", seed] = process.argv.slice(2)

await ReplicatedThread.serve(
  Effect.map(TcpTransport.make({ listen }), (transport) => ({
    id,
    objects,
    transport,
    storage: layer(new MemoryDisk(id)),
    supports: 1,
    // Two threads on a busy machine would keep missing shorter timeouts, and each miss ends a term.
    tickInterval: 200,
    leaderWaitTimeout: 60_000,
    founderWaitTimeout: 0,
    ...(seed === undefined ? { members: { [id]: transport.address } } : { join: [seed] })
  }))
)
