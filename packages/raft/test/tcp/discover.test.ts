/**
 * Tests how a joining node discovers its cluster through seed addresses. A seed may be a DNS name with many addresses,
 * as the name of a headless service in Kubernetes is.
 */
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import * as TcpTransport from "../../src/TcpTransport.ts"
import { discoverer, resolve } from "../../src/tcp/discover.ts"
import type { Connections, Transport } from "../../src/Transport.ts"
import { startNode } from "../support/nodes.ts"

it.live("a seed resolves to all addresses of its name, and to the name itself", () =>
  Effect.gen(function* () {
    const both = () => Promise.resolve([{ address: "10.0.0.1" }, { address: "fd00::2" }])
    assert.deepStrictEqual(yield* resolve("nodes:7", both), ["10.0.0.1:7", "[fd00::2]:7", "nodes:7"])
    assert.deepStrictEqual(yield* resolve("nodes:7", () => Promise.reject(new Error("ENOTFOUND"))), ["nodes:7"])
    const discover = yield* discoverer(undefined, { address: "a:1", keys: () => [], warn: assert.fail })
    assert.includeMembers(
      [...(yield* discover(["localhost:7", "10.0.0.1:8"]))],
      ["127.0.0.1:7", "localhost:7", "10.0.0.1:8"]
    )
  })
)

it.live("a node joins through its seeds, and does not ask itself although it is one of them", () =>
  Effect.gen(function* () {
    const listen = TcpTransport.make({ listen: "127.0.0.1:0" })
    const [first, second] = [yield* listen, yield* listen]
    const asked = new Set<string>()
    const recording: Transport = {
      open: (endpoint) =>
        Effect.tap(second.open(endpoint), (connections) =>
          Effect.sync(() => {
            const ask = connections.ask.bind(connections)
            const record: Connections["ask"] = (address, request) => {
              if (request._tag === "Identify") asked.add(address)
              return ask(address, request)
            }
            Object.assign(connections, { ask: record })
          })
        )
    }
    yield* startNode({ id: "a", transport: first, members: { a: first.address }, founderWaitTimeout: 0 })
    const b = yield* startNode({ id: "b", transport: recording, join: [second.address, first.address] })
    assert.strictEqual(yield* Effect.eventually(Effect.delay(b.add(1), 20)), 1)
    assert.deepStrictEqual([...asked], [first.address])
  })
)
