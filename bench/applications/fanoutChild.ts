/** A process of `fanout.ts`: the server, or all readers. With `ws`, it loads nothing of Effect. */
import { once } from "node:events"
import type { AddressInfo } from "node:net"
import { WebSocket, WebSocketServer } from "@effect/platform-node/NodeWS"
import { answer, childSettings } from "../support/children.ts"
import { ownCpuMicros, ownSentBytes } from "../support/counts.ts"

export interface Settings {
  readonly kind: "weft" | "ws"
  readonly readers: number
  readonly rooms: number
  /** Whether each reader logs in, and must be a member of its room. */
  readonly isPrivate: boolean
  /** Messages that a reader shows. */
  readonly shown: number
}

export interface Message {
  readonly n: number
  readonly from: string
  readonly text: string
}

export interface Chat {
  /** Starts a server whose rooms all have these messages. */
  readonly serve: (settings: Settings, first: ReadonlyArray<Message>) => Promise<Served>
  /** Connects a reader. It calls `see` with the number of its newest message. */
  readonly open: (port: number, room: number, see: (n: number) => void, user?: string) => void
}

interface Served {
  readonly port: number
  readonly say: (room: number, message: Message) => unknown
  readonly runs: () => number
}

const ws: Chat = {
  serve: async ({ rooms, shown }, first) => {
    const all = Array.from({ length: rooms }, () => ({ list: first, sockets: new Set<WebSocket>() }))
    const server = new WebSocketServer({ port: 0, host: "127.0.0.1" }).on("connection", (socket) =>
      socket.once("message", (room) => {
        const { list, sockets } = all[Number(room)]!
        sockets.add(socket)
        socket.send(JSON.stringify(list))
      })
    )
    await once(server, "listening")
    const say = (id: number, message: Message) => {
      const room = all[id]!
      room.list = [...room.list.slice(1 - shown), message]
      const bytes = Buffer.from(JSON.stringify([message]))
      for (const socket of room.sockets) socket.send(bytes)
    }
    return { port: (server.address() as AddressInfo).port, say, runs: () => 0 }
  },
  open: (port, room, see) => {
    const socket = new WebSocket(`ws://127.0.0.1:${port}`)
    socket.on("open", () => socket.send(String(room)))
    socket.on("message", (list: Buffer) => see(JSON.parse(list.toString()).at(-1).n))
  }
}

const settings = childSettings() as Settings
const chat = settings.kind === "ws" ? ws : (await import("./fanoutWeft.ts")).chat
const messageOf = (n: number): Message => ({ n, from: `user ${n % 97}`, text: "x".repeat(60) })

let served: Served
const server = {
  listen: async () => {
    const first = Array.from({ length: settings.shown }, (_, n) => messageOf(n))
    served = await chat.serve(settings, first)
    return served.port
  },
  say: async (room: number, n: number) => void (await served.say(room, messageOf(n))),
  counts: () => ({ cpuMicros: ownCpuMicros(), sentBytes: ownSentBytes(), runs: served.runs() }),
  peakMegabytes: () => process.resourceUsage().maxRSS / 1000
}

/** For each room and message, how many readers have it as their newest. */
const seen = new Map<string, number>()
let wake = () => {}

const untilSeen = async (room: number, n: number, readers = settings.readers / settings.rooms) => {
  while ((seen.get(`${room} ${n}`) ?? 0) < readers) await new Promise<void>((resolve) => (wake = resolve))
  seen.delete(`${room} ${n}`)
}

const readers = {
  connect: async (port: number) => {
    for (let i = 0; i < settings.readers; i++) {
      const room = i % settings.rooms
      const see = (n: number) => {
        seen.set(`${room} ${n}`, (seen.get(`${room} ${n}`) ?? 0) + 1)
        wake()
      }
      chat.open(port, room, see, settings.isPrivate ? String(i) : undefined)
      await untilSeen(room, settings.shown - 1, 1)
    }
  },
  untilSeen: (room: number, n: number) => untilSeen(room, n)
}

export type Server = typeof server
export type Readers = typeof readers

answer({ ...server, ...readers })
