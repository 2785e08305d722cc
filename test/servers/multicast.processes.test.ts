/** Servers that know no address of each other form a cluster by multicast. Each runs in a network namespace of its own. */
import { execFileSync, spawnSync } from "node:child_process"
import { randomUUID } from "node:crypto"
import { assert, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { missing } from "../../packages/backends/test/services/kit.ts"
import { machine } from "../../packages/server/test/support/machine.ts"

const ip = (args: string) => Effect.sync(() => void execFileSync("ip", args.split(" ")))
const newName = () => `weft-${randomUUID()}`

const withoutNamespaces = (): string | undefined => {
  const name = newName()
  const works = ["add", "delete"].every((verb) => spawnSync("ip", ["netns", verb, name]).status === 0)
  return works ? undefined : (missing({ program: "ip", packages: ["iproute2"] }) ?? "network namespaces need root")
}

const namespace = Effect.acquireRelease(
  Effect.tap(Effect.sync(newName), (name) => ip(`netns add ${name}`)),
  (name) => ip(`netns delete ${name}`)
)

/** Machines on one switch, without addresses and without a default route. */
const network = Effect.fnUntraced(function* (ids: ReadonlyArray<string>) {
  const hub = yield* namespace
  yield* ip(`-n ${hub} link add switch up type bridge`)
  return yield* Effect.forEach(
    ids,
    Effect.fnUntraced(function* (id) {
      const own = yield* namespace
      yield* ip(`-n ${hub} link add port-${id} up master switch type veth peer name eth0 netns ${own}`)
      for (const device of ["lo", "eth0"]) yield* ip(`-n ${own} link set ${device} up`)
      return { id, ...(yield* machine(id, ["ip", "netns", "exec", own])) }
    })
  )
})

describeUnless(withoutNamespaces(), "multicast", () => {
  it.live(
    "servers find their cluster, and find each other again when all addresses have changed",
    () =>
      Effect.gen(function* () {
        const machines = yield* network(["a", "b", "c"])
        const [a, , c] = machines
        const serveIn = Effect.fnUntraced(function* (subnet: string, founder: string) {
          for (const [index, { id, run }] of machines.entries()) {
            yield* run(`ip address flush dev eth0 && ip address add ${subnet}.${index + 1}/24 dev eth0`)
            yield* run(`weft serve "raft://:secret@${id === "a" ? founder : ""}?id=${id}&path=log&multicast=on" &`)
          }
          const isMember = (output: string, index: number) =>
            new RegExp(`(leader|follower) +${subnet}.${index + 1}:7000`).test(output)
          yield* c!.runUntil("weft member list", (output) => machines.every((_, index) => isMember(output, index)))
        })
        yield* serveIn("10.0.0", "a=10.0.0.1:7000")
        yield* c!.runUntil("weft set --create notes first 1", () => true)
        for (const { run } of machines) yield* run("kill -9 $!; wait")
        yield* serveIn("10.0.1", "")
        assert.strictEqual((yield* a!.runUntil("weft get notes first", () => true)).output, "1\n")
      }).pipe(Effect.scoped),
    400_000
  )
})
