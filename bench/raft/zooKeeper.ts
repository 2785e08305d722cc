/** Three ZooKeeper servers on this machine, with their files on the disk, and the lock of ZooKeeper's documentation. */
import * as fs from "node:fs"
import * as path from "node:path"
import type { Client } from "node-zookeeper-client"
import { freePort, Running } from "../../packages/backends/test/services/kit.ts"
import { inDirectory } from "../support/disk.ts"

const servers = [1, 2, 3]

/** Debian's package has no program in the path. Its jar files are here. */
const classPath = "/usr/share/java/zookeeper.jar:/usr/share/java/*"

const CONNECT_SECONDS = 60

/** The flags of ZooKeeper's protocol for a node that gets the next number, and ends with its session. */
const EPHEMERAL_SEQUENTIAL = 3

const connect = async (port: number): Promise<Client> => {
  const { createClient } = await import("node-zookeeper-client")
  return new Promise((resolve, reject) => {
    const client = createClient(`127.0.0.1:${port}`, { sessionTimeout: 10_000 })
    const timer = setTimeout(() => reject(new Error("ZooKeeper did not start")), CONNECT_SECONDS * 1000)
    client.once("connected", () => {
      clearTimeout(timer)
      resolve(client)
    })
    client.connect()
  })
}

/** Gives `clients` sessions, which use the servers round-robin. */
export const onZooKeeper = <A>(clients: number, use: (clients: ReadonlyArray<Client>) => Promise<A>): Promise<A> =>
  inDirectory(async (directory) => {
    const ports = await Promise.all(
      servers.map(async () => ({ client: await freePort(), peer: await freePort(), election: await freePort() }))
    )
    const members = servers.map((id, i) => `server.${id}=127.0.0.1:${ports[i]!.peer}:${ports[i]!.election}`)
    const running = servers.map((id, i) => {
      const data = path.join(directory, `${id}`)
      fs.mkdirSync(data)
      fs.writeFileSync(path.join(data, "myid"), `${id}`)
      const settings = [
        "tickTime=2000",
        "initLimit=10",
        "syncLimit=5",
        `dataDir=${data}`,
        `clientPort=${ports[i]!.client}`,
        "clientPortAddress=127.0.0.1",
        "admin.enableServer=false",
        ...members
      ]
      fs.writeFileSync(path.join(data, "zoo.cfg"), settings.join("\n"))
      const main = ["org.apache.zookeeper.server.quorum.QuorumPeerMain", path.join(data, "zoo.cfg")]
      return new Running("java", ["-Xmx1000m", "-cp", classPath, ...main], directory)
    })
    const open: Array<Client> = []
    try {
      for (let i = 0; i < clients; i++) open.push(await connect(ports[i % servers.length]!.client))
      return await use(open)
    } finally {
      for (const client of open) client.close()
      await Promise.all(running.map((server) => server.end("SIGKILL")))
    }
  })

/** Calls a function of the client that takes a callback. */
const call = <A>(start: (done: (error: unknown, answer: A) => void) => void): Promise<A> =>
  new Promise((resolve, reject) => start((error, answer) => (isNullish(error) ? resolve(answer) : reject(error))))

const isNullish = (value: unknown): boolean => value === null || value === undefined

export const createFolder = (client: Client, folder: string): Promise<string> =>
  call((done) => client.create(folder, done))

/**
 * Takes and releases a lock: a node with the next number in a folder. Its owner has the lock when no lower number is left,
 * and until then watches the next lower one.
 */
export const takeAndRelease = async (client: Client, folder: string): Promise<void> => {
  const own = await call<string>((done) => client.create(`${folder}/n-`, EPHEMERAL_SEQUENTIAL, done))
  const name = path.basename(own)
  while (true) {
    const names = (await call<Array<string>>((done) => client.getChildren(folder, done))).toSorted()
    const before = names[names.indexOf(name) - 1]
    if (before === undefined) break
    await new Promise<void>((gone, reject) => {
      client.exists(
        `${folder}/${before}`,
        () => gone(),
        (error, stat) => {
          if (!isNullish(error)) reject(error)
          else if (isNullish(stat)) gone()
        }
      )
    })
  }
  await call<void>((done) => client.remove(own, (error) => done(error, undefined)))
}
