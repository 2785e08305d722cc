/** `weft serve` as a process, and a directory for its store. */
import { type ChildProcess, spawn } from "node:child_process"
import { once } from "node:events"
import * as fs from "node:fs"
import * as os from "node:os"
import * as path from "node:path"
import * as Effect from "effect/Effect"
import { freePort } from "./freePort.ts"
import { longQueueTime } from "./longQueueTime.ts"

/** Runs `weft serve` on a port, or on any free one, and waits until it listens. */
export const weftServe = (store: string, port?: number, flags: ReadonlyArray<string> = []) =>
  Effect.flatMap(port === undefined ? freePort : Effect.succeed(port), (port) => serveAt(store, port, flags))

const serveAt = (store: string, port: number, flags: ReadonlyArray<string>) =>
  Effect.callback<{ readonly port: number; readonly process: ChildProcess }>((resume) => {
    const program = path.join(import.meta.dirname, "../../src/weft.ts")
    const queueTimeFlags = ["--max-queue-time", `${longQueueTime.maxQueueTime}ms`]
    const args = ["--no-warnings", program, "serve", "--port", `${port}`, "--json", ...queueTimeFlags, ...flags]
    // So the password of a store is not in the list of processes.
    const child = spawn(process.execPath, args, { env: { ...process.env, WEFT_STORE: store } })
    let said = ""
    child.stderr.on("data", (text) => process.stderr.write(text))
    child.stdout.on("data", (text) => {
      said += text
      if (said.includes("\n")) resume(Effect.succeed({ port, process: child }))
    })
    child.on("exit", () => resume(Effect.die(new Error(`the server ended: ${said}`))))
  })

/** A directory that is deleted at the end of the scope. */
export const directory = Effect.acquireRelease(
  Effect.sync(() => fs.mkdtempSync(path.join(os.tmpdir(), "weft-serve-"))),
  (directory) => Effect.sync(() => fs.rmSync(directory, { recursive: true, force: true }))
)

export const kill = (child: ChildProcess) =>
  Effect.promise(async () => void (child.kill("SIGKILL") && (await once(child, "exit"))))

/** Runs three Raft servers until the end of the scope, and returns their address. */
export const threeServers = Effect.gen(function* () {
  const logs = yield* directory
  const ids = ["a", "b", "c"]
  const members = yield* Effect.forEach(ids, (id) => Effect.map(freePort, (port) => `${id}=127.0.0.1:${port}`))
  const serve = (id: string) =>
    Effect.tap(weftServe(`raft://:secret@${members.join(",")}?id=${id}&path=${path.join(logs, id)}.raft`), (server) =>
      Effect.addFinalizer(() => kill(server.process))
    )
  const servers = yield* Effect.forEach(ids, serve, { concurrency: "unbounded" })
  return `weft://${servers.map(({ port }) => `127.0.0.1:${port}`).join(",")}`
})
