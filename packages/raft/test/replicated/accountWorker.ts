/** The thread of a node with an account and a log on disk. Its argument is the JSON of `Settings`. */
import { Effect } from "effect"
import * as ReplicatedThread from "../../src/ReplicatedThread.ts"
import * as SqliteLogStorage from "../../src/SqliteLogStorage.ts"
import * as TcpTransport from "../../src/TcpTransport.ts"
import { accountWith } from "../support/objects.ts"

export interface Settings {
  readonly id: string
  readonly path: string
  readonly fee: number
  readonly canClose?: boolean
  readonly join?: ReadonlyArray<string>
  readonly acceptRecomputedState?: boolean
  readonly stopSnapshotTimeout?: number
}

const { canClose, fee, path, ...options } = JSON.parse(process.argv[2]!) as Settings

await ReplicatedThread.serve(
  Effect.map(TcpTransport.make({ listen: "127.0.0.1:0" }), (transport) => ({
    ...options,
    objects: accountWith(fee, canClose),
    transport,
    storage: SqliteLogStorage.layer({ path }),
    tickInterval: 200,
    digestInterval: 100,
    leaderWaitTimeout: 60_000,
    founderWaitTimeout: 0,
    ...(options.join === undefined && { members: { [options.id]: transport.address } })
  }))
)
