/**
 * Three processes that replicate a map by Raft over TCP on this machine.
 *
 * - Beside PySyncObj, both systems keep their logs in memory, and have their client in the process of the leader.
 * - Beside etcd, both systems are three servers with their logs on the disk, and one process is the client of all three.
 */
import { type ChildProcess, fork, spawn } from "node:child_process"
import * as path from "node:path"
import { createInterface } from "node:readline"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type { Etcd3 } from "etcd3"
import * as DMap from "@weft/domain/DMap"
import * as DRef from "@weft/domain/DRef"
import { Store } from "@weft/domain/Store"
import * as RemoteStore from "@weft/server/RemoteStore"
import { freePort, Running, until } from "../../packages/backends/test/services/kit.ts"
import { type Measure, type Subject, type Workload, warmUp } from "../lib.ts"
import { fiberRate, inDirectory, promiseRate } from "../support/disk.ts"
import { must } from "../support/peers.ts"
import { accepts } from "../support/systems.ts"
import type { Load, Loaded, NodeOptions } from "./raftChild.ts"

const ids = ["a", "b", "c"]

/** One process of a cluster: it answers each message of its parent with one of its own. */
interface Member {
  readonly ask: <A>(message: unknown) => Promise<A>
  readonly end: () => void
}

/** In seconds. With three processes on two processors, V8 has optimized the last functions of a node after 7 s. */
const warmUpMin = 8

/** V8 counts calls. One command at a time would need a minute to optimize everything. */
const warmUpOutstanding = 64

/** Lets the leader run a load: first to warm up, then to measure. */
const measured = async (
  members: ReadonlyArray<Member & { readonly isLeader: boolean }>,
  load: Load
): Promise<Loaded> => {
  const member = members.find(({ isLeader }) => isLeader)
  must(member !== undefined, "the cluster has no leader")
  const outstanding = Math.max(warmUpOutstanding, load.outstanding)
  await member!.ask<Loaded>({ ...load, outstanding, seconds: Math.max(warmUpMin, warmUp(load.seconds)) })
  // V8 optimizes some functions once more when the load changes.
  await member!.ask<Loaded>({ ...load, seconds: 2 })
  return member!.ask<Loaded>(load)
}

/** Ends with the members, whatever happens. */
const during = async <M extends Member, A>(members: ReadonlyArray<M>, use: () => Promise<A>): Promise<A> => {
  try {
    return await use()
  } finally {
    for (const member of members) member.end()
  }
}

/** Starts a program of this folder. `first`: its first message. */
const forked = <A>(program: string, options: { readonly id: string }): Member & { readonly first: Promise<A> } => {
  const child = path.join(import.meta.dirname, program)
  const process: ChildProcess = fork(child, [JSON.stringify(options)], { execArgv: ["--no-warnings"] })
  const next = <A>(): Promise<A> =>
    new Promise((go, fail) => {
      process.once("message", (message) => go(message as A))
      process.once("exit", (code, signal) => fail(new Error(`node ${options.id} ended with ${code ?? signal}`)))
    })
  return {
    first: next<A>(),
    ask: (message) => {
      const response = next<never>()
      process.send(message as object)
      return response
    },
    end: () => void process.kill("SIGKILL")
  }
}

interface ClusterOptions {
  readonly secured?: boolean
}

const weft = (load: Load, { secured = false }: ClusterOptions = {}): Promise<Loaded> => {
  const members = ids.map((id) => {
    const options: NodeOptions = { id, secured }
    return forked<string>("raftChild.ts", options)
  })
  return during(members, async () => {
    const addresses = await Promise.all(members.map(({ first }) => first))
    const named = Object.fromEntries(ids.map((id, i) => [id, addresses[i]]))
    const roles = await Promise.all(members.map((member) => member.ask<{ readonly isLeader: boolean }>(named)))
    return measured(
      members.map((member, i) => ({ ...member, isLeader: roles[i]!.isLeader })),
      load
    )
  })
}

/** Debian's Python has the package, others that are first on the path do not. */
const python = "/usr/bin/python3"

const pySyncObj = async (load: Load): Promise<Loaded> => {
  const addresses = await Promise.all(ids.map(async () => `127.0.0.1:${await freePort()}`))
  const members = addresses.map((self) => {
    const others = addresses.filter((address) => address !== self)
    const process = spawn(
      python,
      [path.join(import.meta.dirname, "pysyncobjNode.py"), JSON.stringify({ self, others })],
      {
        stdio: ["pipe", "pipe", "inherit"]
      }
    )
    const lines = createInterface({ input: process.stdout })[Symbol.asyncIterator]()
    const next = async <A>(): Promise<A> => JSON.parse((await lines.next()).value as string) as A
    return {
      next,
      ask: <A>(message: unknown): Promise<A> => {
        process.stdin.write(`${JSON.stringify(message)}\n`)
        return next<A>()
      },
      end: () => void process.kill("SIGKILL")
    }
  })
  return during(members, async () => {
    const roles = await Promise.all(members.map((member) => member.next<{ readonly isLeader: boolean }>()))
    return measured(
      members.map((member, i) => ({ ...member, ...roles[i]! })),
      load
    )
  })
}

/** Three nodes of etcd with their files on the disk. */
const onEtcd = async <A>(use: (client: Etcd3) => Promise<A>): Promise<A> =>
  inDirectory(async (directory) => {
    const ports = await Promise.all(ids.map(async () => ({ client: await freePort(), peer: await freePort() })))
    const url = (port: number) => `http://127.0.0.1:${port}`
    const cluster = ids.map((id, i) => `${id}=${url(ports[i]!.peer)}`).join(",")
    const nodes = ids.map((id, i) => {
      const { client, peer } = ports[i]!
      const options = {
        name: id,
        "data-dir": path.join(directory, id),
        "listen-client-urls": url(client),
        "advertise-client-urls": url(client),
        "listen-peer-urls": url(peer),
        "initial-advertise-peer-urls": url(peer),
        "initial-cluster": cluster,
        "log-level": "error"
      }
      return new Running(
        "etcd",
        Object.entries(options).flatMap(([name, value]) => [`--${name}`, value]),
        directory
      )
    })
    const etcd = await import("etcd3")
    const client = new etcd.Etcd3({ hosts: ports.map(({ client }) => url(client)) })
    try {
      const isReady = async () =>
        (await client
          .get("ready")
          .string()
          .catch(() => "not yet")) === null
          ? true
          : undefined
      await until("etcd", isReady, 60, nodes[0]!)
      return await use(client)
    } finally {
      client.close()
      await Promise.all(nodes.map((node) => node.end("SIGKILL")))
    }
  })

const toMeasure = ({ failed, p50Micros, perSecond }: Loaded): Measure => ({
  value: perSecond,
  details: { p50Micros, failed }
})

const ours = (name: string, load: Omit<Load, "seconds">, options?: ClusterOptions): Subject => ({
  name: `Weft's Raft, ${name}`,
  run: async (seconds) => toMeasure(await weft({ ...load, seconds }, options))
})

const besidePySyncObj = (
  name: string,
  load: Omit<Load, "seconds">,
  floor: number,
  options?: ClusterOptions
): Workload => ({
  name,
  unit: "perSecond",
  ours: ours(name, load, options),
  peer: { name: "PySyncObj, tuned", run: async (seconds) => toMeasure(await pySyncObj({ ...load, seconds })) },
  floor,
  bounds: [{ of: "failed", max: 0 }]
})

const small = { valueBytes: 10 }

export const throughput: ReadonlyArray<Workload> = [
  besidePySyncObj("10 bytes, 10,000 in flight", { ...small, outstanding: 10_000 }, 3),
  besidePySyncObj("10 bytes, 10,000 in flight, encrypted", { ...small, outstanding: 10_000 }, 3, { secured: true }),
  // PySyncObj waits for its timers here, and Weft for the processor. So the ratio is 7 to 27, by the machine.
  besidePySyncObj("10 bytes, 64 in flight", { ...small, outstanding: 64 }, 5),
  besidePySyncObj("20,000 random bytes, 1,000 in flight", { outstanding: 1000, valueBytes: 20_000 }, 1)
]

const cell = DRef.make("cell", { value: Schema.Int, initial: 0 })

const command = path.join(import.meta.dirname, "../../packages/server/src/weft.ts")

/** Runs a program on a store that three servers of a Raft cluster serve. */
const onServers = <A>(program: Effect.Effect<A, unknown, Store>): Promise<A> =>
  inDirectory(async (directory) => {
    const ports = await Promise.all(ids.map(async () => ({ client: await freePort(), peer: await freePort() })))
    const members = ids.map((id, i) => `${id}=127.0.0.1:${ports[i]!.peer}`).join(",")
    const servers = ids.map((id, i) => {
      const url = `raft://${members}?id=${id}&path=${id}.raft`
      const args = ["--no-warnings", command, "serve", url, "--port", `${ports[i]!.client}`]
      return new Running(process.execPath, args, directory)
    })
    const store = RemoteStore.layer({ url: `weft://${ports.map(({ client }) => `127.0.0.1:${client}`).join(",")}` })
    try {
      for (const { client } of ports) await until("weft serve", () => accepts(client), 60, ...servers)
      return await Effect.runPromise(Effect.provide(program, Store.layer(store)))
    } finally {
      await Promise.all(servers.map((server) => server.end("SIGKILL")))
    }
  })

const values = DMap.make("values", { key: Schema.String, value: Schema.String })
const value = "x".repeat(100)

const durable = (outstanding: number): Workload => ({
  name: `${value.length} bytes, ${outstanding} in flight`,
  unit: "perSecond",
  ours: {
    name: "DMap.set on a served Raft cluster",
    run: async (seconds) => {
      const writes = fiberRate((writer) => () => values.set(`k${writer}`, value), outstanding, seconds)
      return { value: await onServers(writes) }
    }
  },
  peer: {
    name: "etcd: put",
    run: (seconds) =>
      onEtcd(async (client) => ({
        value: await promiseRate((writer) => client.put(`k${writer}`).value(value).exec(), outstanding, seconds)
      }))
  }
})

export const onDisk: ReadonlyArray<Workload> = [1, 64, 256].map(durable)

const CLIENTS = 64

export const reads: ReadonlyArray<Workload> = [
  {
    name: `${CLIENTS} clients`,
    unit: "perSecond",
    ours: {
      name: "DRef.get on a served Raft cluster",
      run: async (seconds) => ({ value: await onServers(fiberRate(() => () => cell.get, CLIENTS, seconds)) })
    },
    peer: {
      name: "etcd: get",
      run: (seconds) =>
        onEtcd(async (client) => {
          await client.put("cell").value("0")
          return { value: await promiseRate(() => client.get("cell").string(), CLIENTS, seconds) }
        })
    },
    floor: 2
  }
]
