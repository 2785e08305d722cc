/**
 * One node in its own process, which stores numbers in the order of the log. Arguments: name, log file, address. Sends
 * its address, then waits for the members. Answers requests of the parent process until it is killed.
 */
import { Effect, Exit } from "effect"
import type { StateMachine } from "../../src/core/Types.ts"
import type { RaftError } from "../../src/RaftError.ts"
import * as RaftNode from "../../src/RaftNode.ts"
import * as SqliteLogStorage from "../../src/SqliteLogStorage.ts"
import * as TcpTransport from "../../src/TcpTransport.ts"

export type Request =
  | { readonly _tag: "Append"; readonly number: number }
  /** All numbers, after a read that sees everything acknowledged before. */
  | { readonly _tag: "Read" }
  | { readonly _tag: "Leader" }

export type Response =
  | { readonly _tag: "Done" }
  | { readonly _tag: "Numbers"; readonly numbers: ReadonlyArray<number> }
  | { readonly _tag: "Leader"; readonly leader: string | undefined }
  /** `reason`: tag of the error's reason. */
  | { readonly _tag: "Failed"; readonly reason: string }

export interface Numbered<A> {
  readonly id: number
  readonly body: A
}

class Numbers implements StateMachine {
  numbers: Array<number> = []
  apply(command: Uint8Array): Uint8Array {
    this.numbers.push(Number(Buffer.from(command).toString()))
    return new Uint8Array(0)
  }
  snapshot(): Uint8Array {
    return Buffer.from(JSON.stringify(this.numbers))
  }
  restore(bytes: Uint8Array): void {
    this.numbers = JSON.parse(Buffer.from(bytes).toString())
  }
}

const received = <A>(): Effect.Effect<A> =>
  Effect.callback((resume) => void process.once("message", (message) => resume(Effect.succeed(message as A))))

// A test that ends early leaves nothing running.
process.on("disconnect", () => process.exit(1))

const main = Effect.gen(function* () {
  const [id = "", path = "", listen = ""] = process.argv.slice(2)
  const transport = yield* TcpTransport.make({ listen })
  process.send!(transport.address)
  const members = yield* received<Record<string, string>>()
  const machine = new Numbers()
  const storage = SqliteLogStorage.layer({ path })
  const node = yield* RaftNode.make({
    id,
    members,
    machine,
    storage,
    transport,
    tickInterval: 25,
    leaderWaitTimeout: 60_000,
    // Small enough that snapshots are made and sent during the test.
    limits: { snapshotEntries: 200, keepEntries: 50 }
  })
  const respond = (request: Request): Effect.Effect<Response, RaftError> => {
    switch (request._tag) {
      case "Append":
        return Effect.as(node.propose(Buffer.from(String(request.number))), { _tag: "Done" })
      case "Read":
        return Effect.map(node.read(), () => ({ _tag: "Numbers", numbers: machine.numbers }))
      case "Leader":
        return Effect.sync(() => ({ _tag: "Leader", leader: node.driver.raft.leader }))
    }
  }
  process.on("message", ({ body, id }: Numbered<Request>) =>
    Effect.runFork(
      respond(body).pipe(
        Effect.catch(({ reason }) => Effect.succeed<Response>({ _tag: "Failed", reason: reason._tag })),
        Effect.map((response) => process.send!({ id, body: response } satisfies Numbered<Response>))
      )
    )
  )
  process.send!("ready")
  yield* node.stopped
})

const exit = await Effect.runPromiseExit(Effect.scoped(main))
if (Exit.isFailure(exit)) throw new Error(String(exit.cause))
