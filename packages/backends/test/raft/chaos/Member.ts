/** The process of one node. It is started again whenever it ends by itself, as a service manager does. */
import { type ChildProcess, execFileSync, fork } from "node:child_process"
import * as os from "node:os"
import * as path from "node:path"
import type { Network } from "./network.ts"
import type { Response, End, Request, Status, NodeMessage } from "./nodeWorker.ts"

export interface MemberOptions {
  readonly id: string
  readonly directory: string
  readonly members: Readonly<Record<string, string>>
  readonly consistency: string
  readonly server?: string | undefined
  readonly network: Network
  /** Always has the next process loaded, because loading takes longer than everything else. */
  readonly hasSpares: boolean
  /** Reports that the process has ended by itself. */
  readonly ended: (because: End | "Crashed", message: string) => void
}

/** Longest file on a full disk. The log reaches it within a few commits, but is often longer already. */
const fullBytes = 32 * 1024

const compileCache = process.env["NODE_COMPILE_CACHE"] ?? path.join(os.tmpdir(), "weft-compile-cache")

export class Member {
  readonly id: string
  readonly log: string
  readonly hangFile: string
  /** True while the process answers requests. */
  isReady = false
  /** True while the spare process loads, which keeps a core busy for seconds. */
  isLoading = false
  private readonly options: MemberOptions
  private child: ChildProcess | undefined
  private spare: ChildProcess | undefined
  private readonly waiting = new Map<number, (response: Response) => void>()
  private lastRequest = 0

  constructor(options: MemberOptions) {
    this.options = options
    this.id = options.id
    this.log = path.join(options.directory, `${options.id}.raft`)
    this.hangFile = `${this.log}.hangs`
  }

  /** Loads a process. It waits for a message before it starts its node. */
  private load(): ChildProcess {
    const { consistency, id, members, server = "" } = this.options
    return fork(
      path.join(import.meta.dirname, "nodeWorker.ts"),
      [id, this.log, JSON.stringify(members), consistency, server],
      {
        stdio: ["ignore", "ignore", "pipe", "ipc"],
        execArgv: ["--no-warnings", "--import", import.meta.resolve("@weft/raft/test/hangingLog")],
        env: { ...process.env, NODE_COMPILE_CACHE: compileCache, WEFT_HANG: this.hangFile }
      }
    )
  }

  start(): void {
    const { ended, hasSpares, id, network } = this.options
    const child = this.spare ?? this.load()
    this.spare = undefined
    child.send("start")
    this.child = child
    let stderr = ""
    let last: (NodeMessage & { _tag: "Ends" }) | undefined
    child.stderr!.on("data", (data) => (stderr = (stderr + String(data)).slice(-2000)))
    child.on("message", (told: NodeMessage) => {
      if (told._tag === "Listens") network.ports.set(id, told.port)
      else if (told._tag === "Ready") {
        this.isReady = true
        if (told.serverPort !== undefined) network.serverPorts.set(id, told.serverPort)
        if (hasSpares && this.spare === undefined) {
          this.isLoading = true
          this.spare = this.load().once("message", () => (this.isLoading = false))
        }
      } else if (told._tag === "Ends") last = told
      else if (told._tag === "Answered") this.handleResponse(told.id, told.answer)
    })
    child.once("close", (code, signal) => {
      this.isReady = false
      for (const request of this.waiting.keys()) this.handleResponse(request, { _tag: "Unknown" })
      if (signal === "SIGKILL") return
      ended(last?.because ?? "Crashed", last?.message ?? `${code ?? signal}: ${stderr}`)
      this.start()
    })
  }

  private handleResponse(request: number, response: Response): void {
    this.waiting.get(request)?.(response)
    this.waiting.delete(request)
  }

  /** Sends a request. If the process ends before it answers, the outcome is unknown. */
  ask(body: Request["body"]): Promise<Response> {
    if (!this.isReady) return Promise.resolve({ _tag: "Refused", message: "not running" })
    return new Promise((go) => {
      const id = ++this.lastRequest
      this.waiting.set(id, go)
      this.child!.send({ id, body } satisfies Request, () => {})
    })
  }

  /** Returns nothing if the node does not answer soon. */
  async status(): Promise<Status | undefined> {
    const late = new Promise<undefined>((go) => setTimeout(go, 1000, undefined))
    const response = await Promise.race([this.ask("status"), late])
    return response?._tag === "Status" ? response.status : undefined
  }

  /** Kills the process permanently. */
  async end(): Promise<void> {
    await this.kill()
    this.spare?.kill("SIGKILL")
  }

  kill(): Promise<void> {
    const { child } = this
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return Promise.resolve()
    return new Promise((go) => {
      child.once("close", () => go())
      child.kill("SIGKILL")
    })
  }

  /** Stops the process. Returns a function that lets it continue. */
  suspend(): () => void {
    const { child } = this
    child?.kill("SIGSTOP")
    return () => void child?.kill("SIGCONT")
  }

  async pause(millis: number): Promise<void> {
    const resume = this.suspend()
    await new Promise((go) => setTimeout(go, millis))
    resume()
  }

  /** The process cannot write to its log any more, until it starts again. Works on Linux. */
  fillDisk(): void {
    execFileSync("prlimit", ["--pid", String(this.child!.pid), `--fsize=${fullBytes}:`])
  }
}
