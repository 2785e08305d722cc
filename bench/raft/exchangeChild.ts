/**
 * The limit of `raft-latency`: `exchangeChild.ts {id, port, isClient}`, three processes that send each other the messages of one
 * command, without Raft. The one without a port is the leader. It appends at both followers, and the first response counts.
 * A follower sends its command to the leader first, and waits until the leader tells it the commit.
 */
import { connect, createServer, type Socket } from "node:net"
import { percentile } from "../lib.ts"

export interface ExchangeOptions {
  readonly id: string
  /** Port of the leader. */
  readonly port?: number
  /** Commands begin here. */
  readonly isClient: boolean
}

const Kind = { forward: 0, append: 1, response: 2, commit: 3 } as const

/** About as long as an append with a command of 10 bytes. */
const messageBytes = 80

const { isClient, port } = JSON.parse(process.argv[2]!) as ExchangeOptions
const peers: Array<Socket> = []
let round = 0
let isCommitted = true
let finished = (): void => {}

const send = (socket: Socket, kind: number): void => {
  const message = Buffer.alloc(messageBytes, kind)
  message.writeUInt32LE(round, 4)
  socket.write(message)
}

const append = (): void => {
  isCommitted = false
  for (const peer of peers) send(peer, Kind.append)
}

const receive = (message: Buffer, from: Socket): void => {
  const kind = message[0]
  const number = message.readUInt32LE(4)
  if (kind === Kind.commit) return finished()
  if (kind === Kind.response) {
    if (isCommitted || number !== round) return
    isCommitted = true
    if (isClient) finished()
    else send(client!, Kind.commit)
    return
  }
  round = number
  if (kind === Kind.append) return send(from, Kind.response)
  client = from
  append()
}
let client: Socket | undefined

const open = (socket: Socket): void => {
  socket.setNoDelay(true)
  socket.on("data", (chunk: Buffer) => {
    for (let at = 0; at < chunk.length; at += messageBytes) receive(chunk.subarray(at, at + messageBytes), socket)
  })
  peers.push(socket)
}

/** Returns the median time of a command in microseconds. */
const run = (seconds: number): Promise<number> =>
  new Promise((resolve) => {
    const times: Array<number> = []
    const until = performance.now() + seconds * 1000
    const next = (): void => {
      const begun = performance.now()
      finished = () => {
        const now = performance.now()
        times.push(now - begun)
        if (now < until) next()
        else resolve(percentile(times, 0.5) * 1000)
      }
      round++
      if (port === undefined) append()
      else send(peers[0]!, Kind.forward)
    }
    next()
  })

process.once("disconnect", () => process.exit(1))
process.on("message", (seconds: number) => void run(seconds).then((micros) => process.send!(micros)))
if (port === undefined) {
  const server = createServer(open).listen(0, "127.0.0.1", () => process.send!(server.address()))
} else {
  const socket = connect(port, "127.0.0.1", () => process.send!("connected"))
  open(socket)
}
