/**
 * Collects all commands of the program `weft`, in the groups that its help shows.
 * docs/operations/command-line.md explains them.
 */
import * as Console from "effect/Console"
import * as Option from "effect/Option"
import * as Command from "effect/cli/Command"
import { IsCommand } from "@weft/backends/internal"
import { RequiresDurability } from "@weft/domain/internal/RequiresDurability"
import { find } from "./data/find.ts"
import { list } from "./data/list.ts"
import { lock } from "./data/lock.ts"
import { indexes, remove, set, watch } from "./data/map.ts"
import { queue } from "./data/queue.ts"
import { get, range } from "./data/read.ts"
import { topic } from "./data/topic.ts"
import { tuple } from "./data/tuple.ts"
import { inbox } from "./jobs/inbox.ts"
import { job } from "./jobs/job.ts"
import { workflow } from "./jobs/workflow.ts"
import { load } from "./load/load.ts"
import { onlyReads } from "./onlyReads.ts"
import { escapingConsole } from "./output.ts"
import { query } from "./query/query.ts"
import { member, snapshot } from "./servers/member.ts"
import { serve } from "./servers/serve.ts"
import { clients, problems, status } from "./servers/status.ts"
import { token } from "./servers/token.ts"
import { exported, imported } from "./stores/archive.ts"
import { backup, restore } from "./stores/backup.ts"
import { ignoreNewFields } from "./stores/ignoreNewFields.ts"
import { clearReports, drop, reset } from "./stores/drop.ts"
import { check, compact } from "./stores/file.ts"
import { move } from "./stores/move.ts"
import { postgresSql } from "./stores/postgresSql.ts"

export const weft = Command.make("weft").pipe(
  Command.withDescription("Transactional, distributed data for Effect programs"),
  Command.withSubcommands([
    {
      group: "Servers",
      commands: [serve, status, onlyReads(problems), onlyReads(clients), token, member, snapshot, postgresSql]
    },
    {
      group: "Collections",
      commands: [
        onlyReads(list),
        onlyReads(get),
        set,
        remove,
        load,
        onlyReads(range),
        onlyReads(find),
        onlyReads(query),
        onlyReads(watch),
        Command.provideSync(indexes, RequiresDurability, ({ drop }) => Option.isSome(drop)),
        queue,
        job,
        inbox,
        workflow,
        topic,
        tuple,
        ignoreNewFields,
        drop,
        reset,
        clearReports
      ]
    },
    { group: "Locks", commands: [lock] },
    { group: "Copies", commands: [onlyReads(exported), imported, onlyReads(backup), restore, move, check, compact] }
  ]),
  Command.provideEffect(Console.Console, escapingConsole),
  Command.provideSync(IsCommand, true)
)
