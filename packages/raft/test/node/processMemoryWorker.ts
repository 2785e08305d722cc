/** Runs a node with much live data, and then with much garbage. Prints the node's log, and last what was measured. */
import * as Effect from "effect/Effect"
import { LocalNetwork } from "../../src/LocalNetwork.ts"
import { measureMemory } from "../../src/node/processMemory.ts"
import { startNode } from "../support/nodes.ts"

/** Returns about 1 MB. */
const block = () => Array.from({ length: 128 }, () => new Array<number>(1024).fill(0))

await Effect.runPromise(
  Effect.scoped(
    Effect.gen(function* () {
      const node = yield* startNode({ id: "a", members: { a: "a" }, transport: new LocalNetwork() })
      const measure = yield* measureMemory
      const next = Effect.suspend(() => {
        const last = measure()
        return Effect.repeat(Effect.delay(Effect.sync(measure), 20), { until: (now) => now !== last })
      })
      const { maxBytes } = measure().heap
      const blocks: Array<unknown> = []
      gc!()
      while (process.memoryUsage().heapUsed < maxBytes * 0.87) blocks.push(block())
      gc!()
      const live = (yield* next).heap.usedBytes / maxBytes
      // A test can't put its process into a container.
      process.constrainedMemory = () => process.memoryUsage.rss()
      yield* Effect.andThen(next, next)
      process.constrainedMemory = () => 0
      blocks.length = 0
      gc!()
      for (let i = 0; i < 30; i++) block()
      const used = process.memoryUsage().heapUsed / maxBytes
      const garbage = (yield* next).heap.usedBytes / maxBytes
      console.log(JSON.stringify({ live, garbage, used, left: yield* node.nearLimits }))
    })
  )
)
