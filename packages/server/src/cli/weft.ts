/**
 * Collects all commands of the program `weft`, in the groups that its help shows. docs/guide/command-line.md explains
 * them.
 */
import * as Console from "effect/Console"
import * as Command from "effect/cli/Command"
import { exported, imported } from "./archive.ts"
import { backup, restore } from "./backup.ts"
import { bench } from "./bench.ts"
import { chaos } from "./chaos.ts"
import { clearReports, drop, reset } from "./drop.ts"
import { check, compact } from "./file.ts"
import { inbox } from "./inbox.ts"
import { job } from "./jobs/job.ts"
import { list } from "./list.ts"
import { lock } from "./lock.ts"
import { find, indexes, remove, set, watch } from "./map.ts"
import { member, snapshot } from "./member.ts"
import { move } from "./move.ts"
import { escapingConsole } from "./output.ts"
import { postgresSql } from "./postgresSql.ts"
import { queue } from "./queue.ts"
import { get, range } from "./read.ts"
import { serve } from "./serve.ts"
import { clients, problems, status } from "./status.ts"
import { token } from "./token.ts"
import { topic } from "./topic.ts"
import { tuple } from "./tuple.ts"
import { workflow } from "./workflow.ts"

export const weft = Command.make("weft").pipe(
  Command.withDescription("Transactional, distributed data for Effect programs"),
  Command.withSubcommands([
    {
      group: "Servers",
      commands: [serve, status, problems, clients, token, member, snapshot, postgresSql, bench, chaos]
    },
    {
      group: "Collections",
      commands: [
        list,
        get,
        set,
        remove,
        range,
        find,
        watch,
        indexes,
        queue,
        job,
        inbox,
        workflow,
        topic,
        tuple,
        drop,
        reset,
        clearReports
      ]
    },
    { group: "Locks", commands: [lock] },
    { group: "Copies", commands: [exported, imported, backup, restore, move, check, compact] }
  ]),
  Command.provideEffect(Console.Console, escapingConsole)
)
