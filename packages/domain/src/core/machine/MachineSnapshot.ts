/**
 * Reads a store in memory as it was at one version, while later commits continue. It keeps the cells that these commits
 * replace in an undo log of its own, which has no limit of bytes.
 */
import type { ReadReply, ReadRequest } from "../commits/Commit.ts"
import type { Version } from "../commits/Version.ts"
import type { Machine } from "./Machine.ts"
import { UndoLog } from "./UndoLog.ts"

export class MachineSnapshot {
  readonly version: Version
  private readonly machine: Machine
  private readonly log = new UndoLog<MachineSnapshot>(Infinity)

  /** The machine must remember all commits since `version`. */
  constructor(machine: Machine, version: Version = machine.version) {
    this.machine = machine
    this.version = version
    this.log.open(this)
    for (let next = version + 1; next <= machine.version; next++) this.log.add(machine.record(next))
  }

  /** Keeps the snapshot consistent while the machine commits, until the returned function is called. */
  follow(): () => void {
    return this.machine.watch((record) => this.log.add(record))
  }

  read({ keys, ranges }: ReadRequest): ReadReply {
    const { log, machine, version } = this
    return {
      version,
      cells: keys.map((key) => log.cell(key, machine.cell(key), version)),
      ranges: ranges.map((range) => log.rangeIn(machine, range, version))
    }
  }
}
