/**
 * The worker thread that writes one Raft log to SQLite. Takes all waiting commands, combines adjacent writes into one
 * transaction with one sync, and replies to them together. Commands that arrive meanwhile form the next group, without
 * a timer.
 */
import { type MessagePort, parentPort, receiveMessageOnPort, workerData } from "node:worker_threads"
import { buffersOf, type Command, encodeEntries, type Reply } from "./sqliteCommands.ts"
import { openEngine } from "./sqliteEngine.ts"
import { failureOf } from "./sqliteFile.ts"
import { CommandRunner, type WorkerStartMessage } from "./sqliteThreads.ts"
import { nodePorts } from "./sqlitePorts.ts"

/** Maximum number and bytes of writes in one transaction. Limits how long the first one waits. */
const maxWrites = 1024
const maxBytes = 4 * 1024 * 1024

const open = (port: MessagePort): CommandRunner | undefined => {
  try {
    const { engine, restored } = openEngine(nodePorts, workerData.file)
    const batches = encodeEntries(restored.entries)
    const hello: WorkerStartMessage = { opened: true, restored: { ...restored, entries: [] }, entries: batches }
    port.postMessage(
      hello,
      batches.map(({ body }) => body.buffer)
    )
    return new CommandRunner(engine, () => openEngine(nodePorts, workerData.file).engine)
  } catch (error) {
    port.postMessage({ opened: false, reason: failureOf(error, "open").reason } satisfies WorkerStartMessage)
    return undefined
  }
}

const takeWaiting = (port: MessagePort, first: Command): Array<Command> => {
  const commands = [first]
  // Deno's `receiveMessageOnPort` refuses the port to the parent, so there each command is a group of its own.
  if ("Deno" in globalThis) return commands
  for (let next = receiveMessageOnPort(port); next !== undefined; next = receiveMessageOnPort(port)) {
    commands.push(next.message)
  }
  return commands
}

/** Runs one group. If a group of writes is refused, runs each alone, so that only the invalid one fails. */
const runGroup = (runner: CommandRunner, group: ReadonlyArray<Command>): ReadonlyArray<Reply> => {
  const [only] = group
  if (group.length === 1) {
    const { failure, value } = runner.run(only!)
    return [failure === undefined ? { ok: true, value } : { ok: false, reason: failure }]
  }
  const works = group.flatMap((command) => (command.op === "persist" ? command.works : []))
  const { failure } = runner.run({ op: "persist", works })
  if (failure?._tag === "Refused") return group.flatMap((command) => runGroup(runner, [command]))
  return group.map(() => (failure === undefined ? { ok: true, value: undefined } : { ok: false, reason: failure }))
}

const groupsOf = (commands: ReadonlyArray<Command>): ReadonlyArray<ReadonlyArray<Command>> => {
  const groups: Array<Array<Command>> = []
  let bytes = 0
  for (const command of commands) {
    const group = groups.at(-1)
    const fits = group?.[0]?.op === "persist" && group.length < maxWrites && bytes < maxBytes
    if (command.op === "persist" && fits) group.push(command)
    else {
      groups.push([command])
      bytes = 0
    }
    for (const body of buffersOf(command)) bytes += body.byteLength
  }
  return groups
}

const port = parentPort
const runner = port === null ? undefined : open(port)
if (port !== null && runner !== undefined) {
  port.on("message", (first: Command) => {
    const commands = takeWaiting(port, first)
    for (const group of groupsOf(commands)) {
      port.postMessage(runGroup(runner, group))
      // The thread ends once its port is closed.
      if (group[0]?.op === "close") port.close()
      else runner.runCheckpoint()
    }
  })
}
