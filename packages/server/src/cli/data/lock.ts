/** The command `weft lock`. It runs a program while it holds a lock of the store, shows who holds locks, and frees stuck ones. */
import { constants, hostname } from "node:os"
import * as Console from "effect/Console"
import * as Effect from "effect/Effect"
import * as Option from "effect/Option"
import * as Runtime from "effect/Runtime"
import * as Schema from "effect/Schema"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as ChildProcess from "effect/process/ChildProcess"
import { ChildProcessSpawner, type ExitStatus } from "effect/process/ChildProcessSpawner"
import type { NamedStatus } from "@weft/domain/Coordination"
import { claimOf } from "@weft/domain/core/locks/LockRules"
import { InspectProcesses } from "@weft/domain/internal"
import * as Lock from "@weft/domain/Lock"
import { Store } from "@weft/domain/Store"
import { dateOf } from "../../admin/columns.ts"
import { lockArguments, lockPath, parseLockPath } from "../../admin/lockPaths.ts"
import { endSession, lockRequests } from "../../admin/processes.ts"
import { administrator } from "../../admin/Viewer.ts"
import { defaultTree } from "../../auth/needs.ts"
import type { LockRequest } from "../../protocol/operators/AdminResponses.ts"
import { NothingThere, onlyInNamedLocation, onStore, refuse, showStoreError, target } from "../common.ts"
import { duration, optional, toggle } from "../flags.ts"
import { onlyReads } from "../onlyReads.ts"
import { printRows, type Row } from "../output.ts"

/** The program has failed. `weft` ends with the same exit code. */
export class ProgramFailed extends Schema.TaggedError<ProgramFailed>()("ProgramFailed", { exitCode: Schema.Int }) {
  override readonly [Runtime.errorExitCode] = this.exitCode
  override readonly [Runtime.errorReported] = false
}

/** The exit code of a program. If a signal has ended the program, 128 plus the signal's number, as in a shell. */
const codeOf = (status: ExitStatus): number =>
  status._tag === "Exited" ? status.code : 128 + (signals[status.signal] ?? 0)

/** The numbers of the signals that this system has. */
const signals: Readonly<Partial<Record<string, number>>> = constants.signals

const pathOf = (text: string) =>
  Option.match(parseLockPath(text), {
    onSome: Effect.succeed,
    onNone: () => refuse(`${text} is not a path. Nothing was done. Write it as \`weft lock list\` prints it.`)
  })

/** Only an administrator may list the locks of a server. */
const visibleRequests = Effect.flatMap(Store, ({ engine }) =>
  engine.user === undefined ? InspectProcesses.lockRequests : Effect.succeed([])
)

/** Says that the default tree is used. Refuses if the path is in use in another tree, which the user may have meant. */
const confirmDefaultTree = Effect.fnUntraced(function* (path: ReadonlyArray<unknown>, isShared: boolean) {
  // The user may have meant a number where the path has a string, or the reverse.
  const overlaps = (theirs: ReadonlyArray<unknown>) =>
    path.every((part, i) => i >= theirs.length || String(part) === String(theirs[i]))
  const other = (yield* visibleRequests).find(
    ({ isTree, mode, path, tree }) => isTree && tree !== defaultTree && claimOf(mode) !== undefined && overlaps(path)
  )
  if (other === undefined) return yield* Console.error(`Using the lock tree "${defaultTree}". --tree selects another.`)
  const meant = [...other.path.slice(0, path.length), ...path.slice(other.path.length)]
  return yield* refuse(
    `${lockPath(other.path)} is in use in the lock tree ${JSON.stringify(other.tree)}, which a lock in the tree "${defaultTree}" does not exclude. The program was not started. To wait for that lock, use \`weft lock run ${lockArguments(meant, other.tree)}${isShared ? " --shared" : ""} -- PROGRAM\`. Otherwise add --tree ${defaultTree}.`
  )
})

/** `weft lock list` prints these kinds in place of a tree. A lock in a tree of that name would not exclude them. */
const kindsWithoutTree: ReadonlyArray<string> = ["semaphore", "lock with modes"] satisfies Array<NamedStatus["kind"]>

const refuseOtherKind = Effect.fnUntraced(function* (path: ReadonlyArray<unknown>, tree: string) {
  const requests = kindsWithoutTree.includes(tree) ? yield* visibleRequests : []
  if (requests.some((each) => !each.isTree && each.tree === tree && lockPath(each.path) === lockPath(path)))
    return yield* refuse(`${lockPath(path)} is a ${tree}, which this command can't take. The program was not started.`)
})

const run = Command.make(
  "run",
  {
    ...target,
    path: Argument.String("path").pipe(Argument.withDescription(`The lock, such as /reports/2026 or '["accounts",7]'`)),
    program: Argument.String("program").pipe(
      Argument.withDescription("The program and its arguments. Write -- before it"),
      Argument.atLeast(1)
    ),
    tree: optional(
      Flag.String("tree"),
      "The lock's tree, as named in `Lock.make`. Default: `default`, that of `Lock.write`"
    ),
    shared: toggle("shared", "Others may hold the lock at the same time, if they also pass --shared"),
    timeout: duration("timeout", "How long to wait for the lock, such as `5 minutes`. Default: until it is free")
  },
  Effect.fnUntraced(function* ({ path: given, program, shared, timeout, tree, ...options }) {
    const path = yield* pathOf(given)
    const [file, ...args] = program
    // Others can read the owner, and the arguments may contain a password. So may `file`, if it is by mistake a quoted
    // command line or the assignment of a variable.
    const [name] = file!.split(/[\s=]/, 1)
    const lock = Lock.make(Option.getOrElse(tree, () => defaultTree)).request(
      { [shared ? "read" : "write"]: [path] },
      { timeout: Option.getOrUndefined(timeout), owner: `${name} (${process.pid} on ${hostname()})` }
    )
    const started = Effect.flatMap(ChildProcessSpawner, ({ spawn }) =>
      spawn(ChildProcess.make(file!, args, { stdin: "inherit", stdout: "inherit", stderr: "inherit" }))
    )
    const exitCode = yield* onStore(
      // Only one process can open a Raft log, so a lock in a newly created log would exclude no other process.
      { ...options, create: !options.store.startsWith("raft:") },
      Effect.andThen(
        Option.isSome(tree) ? refuseOtherKind(path, tree.value) : confirmDefaultTree(path, shared),
        lock.withLock(Effect.scoped(Effect.flatMap(started, (child) => Effect.map(child.exitStatus, codeOf))))
      )
    ).pipe(
      Effect.catchTags({
        LockError: ({ message }) => refuse(message),
        PlatformError: ({ reason }) => {
          // The error's own message quotes the arguments.
          const code = (reason.cause as NodeJS.ErrnoException | undefined)?.code ?? reason._tag
          const why = reason._tag === "NotFound" ? "there is no such program" : `it can't be executed (${code})`
          const shown = name === file ? file : `"${name} ..."`
          return refuse(`${shown} was not started: ${why}. The lock is free again.`)
        }
      })
    )
    if (exitCode !== 0) return yield* new ProgramFailed({ exitCode })
  }, showStoreError)
).pipe(Command.withDescription("Runs a program while holding a lock. If the lock is lost, the program is stopped"))

const rowOf = (request: LockRequest): Row => {
  const { mode, owner, path, sinceMillis, state, tree } = request
  return { tree, path, state, mode, owner, since: sinceMillis && dateOf(sinceMillis) }
}

const list = Command.make(
  "list",
  target,
  Effect.fnUntraced(function* ({ json, ...options }) {
    yield* printRows(json, (yield* onStore(options, lockRequests(administrator))).map(rowOf))
  }, showStoreError)
).pipe(Command.withDescription("Shows who holds locks, and who is waiting for them"))

const free = Command.make(
  "free",
  {
    ...target,
    path: Argument.String("path").pipe(Argument.withDescription("The lock, as `weft lock list` prints it")),
    tree: optional(Flag.String("tree"), "Its tree, if several have this path"),
    yes: toggle("yes", "Confirms that the holders lose all their locks, and that their jobs start again")
  },
  Effect.fnUntraced(function* ({ json, path: given, tree, yes, ...options }) {
    const path = lockPath(yield* pathOf(given))
    const endHolders = Effect.gen(function* () {
      yield* onlyInNamedLocation
      const isNamed = (each: LockRequest) => each.path === path && each.tree === Option.getOrElse(tree, () => each.tree)
      const holders = (yield* lockRequests(administrator)).filter((each) => isNamed(each) && each.state === "holds")
      const trees = [...new Set(holders.map((each) => each.tree))]
      if (trees.length > 1)
        return yield* refuse(`${path} is held in the trees ${trees.join(", ")}. Nothing was done. Add --tree.`)
      if (holders.length > 0 && !yes)
        return yield* refuse(
          `This ends the session of ${holders.map(({ owner }) => owner).join(" and ")}. A session loses all its locks, and its jobs start again. Nothing was done. To continue, add --yes.`
        )
      return yield* Effect.filter(holders, (each) => endSession(administrator, each.session!, each))
    })
    const ended = yield* onStore(options, endHolders)
    if (ended.length === 0)
      return yield* new NothingThere({ message: `No process holds ${path}. See \`weft lock list\`.` })
    yield* printRows(
      json,
      ended.map((each) => ({ ...rowOf(each), state: "ended" }))
    )
  }, showStoreError)
).pipe(Command.withDescription("Frees a stuck lock, by ending the sessions that hold it"))

export const lock = Command.make("lock").pipe(
  Command.withDescription("Runs programs under locks, shows who holds them, and frees stuck ones"),
  Command.withSubcommands([run, onlyReads(list), free])
)
