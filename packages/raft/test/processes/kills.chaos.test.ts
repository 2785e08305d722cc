/**
 * Three nodes in their own processes, with logs on disk. While all nodes get commands, the leader is killed or paused,
 * or all nodes are killed. No acknowledged command may be lost, no refused one may appear, and none may appear twice.
 *
 * The short form has one fault of each kind, `WEFT_SCALE=full` 40.
 */
import { type ChildProcess, fork } from "node:child_process"
import { existsSync, mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { setTimeout } from "node:timers/promises"
import { assert, describe, it } from "@effect/vitest"
import type { Response, Numbered, Request } from "./memberWorker.ts"
import { isFullScale } from "../support/scale.ts"

const rounds = isFullScale ? 40 : 1
/** Longer than an election takes. */
const pauseMillis = 1500
const writersPerNode = 4
const commandsPerWriter = 25
const ids = ["a", "b", "c"]

/** A node's process. It can be killed and started again. */
class Member {
  readonly id: string
  address = "127.0.0.1:0"
  private readonly folder: string
  private child: ChildProcess | undefined
  private waiting = new Map<number, (response: Response) => void>()
  private lastId = 0

  constructor(id: string, folder: string) {
    this.id = id
    this.folder = folder
  }

  /** Returns when the process listens. It needs the members then. */
  async listen(): Promise<void> {
    const args = [this.id, join(this.folder, this.id), this.address]
    const child = fork(join(import.meta.dirname, "memberWorker.ts"), args, {
      stdio: ["ignore", "inherit", "inherit", "ipc"]
    })
    this.child = child
    child.once("exit", () => {
      for (const done of this.waiting.values()) done({ _tag: "Failed", reason: "Killed" })
      this.waiting.clear()
    })
    this.address = await this.message<string>()
  }

  async join(members: Record<string, string>): Promise<void> {
    this.child!.send(members)
    await this.message()
    this.child!.on("message", ({ body, id }: Numbered<Response>) => {
      this.waiting.get(id)?.(body)
      this.waiting.delete(id)
    })
  }

  private message<A>(): Promise<A> {
    return new Promise((go, fail) => {
      this.child!.once("message", (message) => go(message as A))
      this.child!.once("exit", (code, signal) => fail(new Error(`node ${this.id} ended: ${signal ?? code}`)))
    })
  }

  ask(body: Request): Promise<Response> {
    return new Promise((go) => {
      const id = ++this.lastId
      this.waiting.set(id, go)
      this.child!.send({ id, body } satisfies Numbered<Request>, (error) => {
        if (error !== null) go({ _tag: "Failed", reason: "Killed" })
      })
    })
  }

  /** Stops the process for a while, as if the machine were overloaded. */
  async pause(): Promise<void> {
    this.child!.kill("SIGSTOP")
    await setTimeout(pauseMillis)
    this.child!.kill("SIGCONT")
  }

  kill(): Promise<void> {
    const { child } = this
    return new Promise((go) => {
      if (child === undefined || child.exitCode !== null || child.signalCode !== null) return go()
      child.once("exit", () => go())
      child.kill("SIGKILL")
    })
  }
}

const start = async (members: ReadonlyArray<Member>, all: ReadonlyArray<Member>): Promise<void> => {
  await Promise.all(members.map((member) => member.listen()))
  const addresses = Object.fromEntries(all.map(({ address, id }) => [id, address]))
  await Promise.all(members.map((member) => member.join(addresses)))
}

/** Sends commands one after the other, until the node is killed. */
const write = async (member: Member, numbers: Iterator<number>, responses: Map<number, Response>): Promise<void> => {
  for (let sent = 0; sent < commandsPerWriter; sent++) {
    const number = numbers.next().value as number
    const response = await member.ask({ _tag: "Append", number })
    responses.set(number, response)
    if (response._tag === "Failed" && response.reason === "Killed") return
  }
}

const leaderOf = async (members: ReadonlyArray<Member>): Promise<Member> => {
  for (;;) {
    const response = await members[0]!.ask({ _tag: "Leader" })
    const leader = members.find(({ id }) => response._tag === "Leader" && response.leader === id)
    if (leader !== undefined) return leader
    await setTimeout(20)
  }
}

function* count(): Generator<number, never> {
  for (let number = 1; ; number++) yield number
}

const check = async (members: ReadonlyArray<Member>, responses: ReadonlyMap<number, Response>): Promise<void> => {
  const withResponse = (isWanted: (response: Response) => boolean): ReadonlyArray<number> =>
    [...responses].filter(([, response]) => isWanted(response)).map(([number]) => number)
  const acknowledged = withResponse(({ _tag }) => _tag === "Done")
  const refused = withResponse((response) => response._tag === "Failed" && response.reason === "Refused")
  console.log(`${responses.size} commands: ${acknowledged.length} acknowledged, ${refused.length} refused`)
  assert.isAbove(acknowledged.length, 0)
  for (const member of members) {
    const response = await member.ask({ _tag: "Read" })
    if (response._tag !== "Numbers") assert.fail(`node ${member.id} cannot read: ${JSON.stringify(response)}`)
    const stored = new Set(response.numbers)
    assert.strictEqual(stored.size, response.numbers.length, `node ${member.id} has a command twice`)
    assert.deepStrictEqual(
      acknowledged.filter((number) => !stored.has(number)),
      [],
      `lost on node ${member.id}`
    )
    assert.deepStrictEqual(
      refused.filter((number) => stored.has(number)),
      [],
      `refused, but on node ${member.id}`
    )
  }
}

type Fault = (leader: Member, members: ReadonlyArray<Member>) => Promise<void>

const faults: ReadonlyArray<Fault> = [
  async (leader, members) => {
    await leader.kill()
    await start([leader], members)
  },
  (leader) => leader.pause(),
  async (_leader, members) => {
    await Promise.all(members.map((member) => member.kill()))
    await start(members, members)
  }
]

describe("three processes", () => {
  const timeout = 300_000 + rounds * 30_000
  it(`lose nothing when leaders are killed or paused, or all are killed, ${rounds} times`, { timeout }, async () => {
    const folder = mkdtempSync(join(existsSync("/dev/shm") ? "/dev/shm" : tmpdir(), "weft-raft-"))
    const members = ids.map((id) => new Member(id, folder))
    const responses = new Map<number, Response>()
    const numbers = count()
    try {
      await start(members, members)
      for (const fault of Array.from({ length: rounds }, () => faults).flat()) {
        const writers = members.flatMap((member) =>
          Array.from({ length: writersPerNode }, () => write(member, numbers, responses))
        )
        const leader = await leaderOf(members)
        await Promise.race(writers)
        await fault(leader, members)
        await Promise.all(writers)
      }
      await check(members, responses)
    } finally {
      await Promise.all(members.map((member) => member.kill()))
      rmSync(folder, { recursive: true })
    }
  })
})
