/** Visitors of `blog.ts` who take as much of its server's memory as they can, each in another way. */
import { once } from "node:events"
import { WebSocket } from "@effect/platform-node/NodeWS"
import { Store } from "@weft/domain"
import { protocol } from "../../src/protocol/connection/protocols.ts"
import { chunksOf } from "../../src/protocol/connection/webSocketFrames.ts"
import { liveTag } from "../../src/protocol/live/liveFrames.ts"

/** No two queries have the same payload, so none is shared. */
let next = 1

const request = (tag: string, payload: unknown, headers: ReadonlyArray<unknown> = []) =>
  `${JSON.stringify({ _tag: "Request", id: next++, tag, payload, headers })}\n`

const follow = (tag: string, count: number, from: () => number) => {
  const added = Array.from({ length: count }, (_, id) => ({ id, tag, payload: JSON.stringify({ from: from() }) }))
  return request(`${liveTag(Store.key)}.open`, { name: `stream${next}`, added, answered: [], minVersion: -1 })
}

const times = (count: number, line: () => string) => Array.from({ length: count }, line).join("")
const [allPosts, noPost] = [() => -next++, () => 100 + next++]

interface Greed {
  /** What one connection sends. `size` is from 1 to 1,000. */
  readonly text: (size: number) => string
  readonly isDeaf?: boolean
}

export const greeds = {
  "large results": { text: (size) => follow("posts", size, allPosts) },
  "large read sets": { text: (size) => follow("comments", size, allPosts) },
  "many small queries": { text: (size) => follow("posts", 10 * size, noPost) },
  "many streams": { text: (size) => times(5 * size, () => follow("posts", 0, noPost)) },
  "unacknowledged frames": { text: (size) => times(Math.min(2 * size, 100), () => follow("posts", 1, () => 0)) },
  "unread frames": { text: (size) => times(size, () => follow("posts", 1, () => 0)), isDeaf: true },
  "unread responses": { text: (size) => times(size, () => request("posts.call", { args: { from: 0 } })), isDeaf: true },
  "large calls that wait": {
    text: (size) =>
      times(Math.min(size, 40), () =>
        request("untilPost.call", { args: { from: -1 } }, [[String(next).padEnd(200_000, "x"), ""]])
      )
  },
  "an unfinished line": { text: () => "–".padEnd(1000, "x").repeat(990) },
  "idle connections": { text: () => "" }
} satisfies Record<string, Greed>

/** Returns the connection when it has sent its text, or the server has closed it. */
export const visitGreedily = async (port: number, { isDeaf, text }: Greed, size: number, address = "192.0.2.66") => {
  const socket = new WebSocket(`ws://127.0.0.1:${port}`, { headers: { "x-forwarded-for": address } })
  const closed = new Promise((resolve) => socket.on("error", () => {}).on("close", resolve))
  const send = async () => {
    await once(socket, "open")
    for (const line of [{ weft: protocol }, { user: "" }]) {
      socket.send(`${JSON.stringify(line)}\n`)
      await once(socket, "message")
    }
    if (isDeaf === true) {
      socket.pause()
      // A socket that does not read notices its end only when it writes.
      const timer = setInterval(() => socket.ping(), 100)
      void closed.then(() => clearInterval(timer))
    }
    for (const chunk of chunksOf(Buffer.from(text(size)))) socket.send(chunk)
  }
  await Promise.race([send().catch(() => closed), closed])
  return { socket, closed }
}
