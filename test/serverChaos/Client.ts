/**
 * Starts one client process of a fault run (`clientWorker.ts`), sends it commands, and keeps its responses.
 * `stackChaos.ts` uses it in the process that causes the faults.
 */
import { type ChildProcess, fork } from "node:child_process"
import * as path from "node:path"
import type { Command, Told } from "./clientWorker.ts"
import type { Journal } from "./ledger.ts"

export class Client {
  /** Whether the process has yet to start, or to do its last command. */
  isBusy = true
  /** The response to `Count`. */
  counts: ReadonlyArray<readonly [string, number]> = []
  journal: Journal | undefined
  private readonly child: ChildProcess

  constructor(
    args: readonly [name: string, url: string, seed: string, scheme: "weft" | "ws", leaseMillis: string],
    placed: (told: Told & { readonly _tag: "Placed" }) => void,
    failed: (message: string) => void
  ) {
    this.child = fork(path.join(import.meta.dirname, "clientWorker.ts"), args, {
      stdio: ["ignore", "ignore", "pipe", "ipc"],
      execArgv: ["--no-warnings"]
    })
    let stderr = ""
    this.child.stderr!.on("data", (data) => (stderr = (stderr + String(data)).slice(-2000)))
    this.child.on("message", (told: Told) => {
      if (told._tag === "Placed") return placed(told)
      if (told._tag === "Failed") return failed(`${args[0]} has failed: ${told.message}`)
      this.isBusy = false
      this.counts = told.counts ?? []
      this.journal = told.journal
    })
    this.child.once("close", (code, signal) => {
      if (!this.child.killed) failed(`${args[0]} has ended (${code ?? signal}): ${stderr}`)
    })
  }

  send(command: Command): void {
    this.isBusy = true
    this.child.send(command, () => {})
  }

  kill(): void {
    this.child.kill("SIGKILL")
  }
}
