/** The command line options and their limits. */
import type * as Config from "effect/Config"
import type * as Option from "effect/Option"
import * as Argument from "effect/cli/Argument"
import * as Flag from "effect/cli/Flag"
import { MAX_PROCESSES } from "./Fleet.ts"

/** Maximum fibers per process. More would only wait for each other. */
export const MAX_WORKERS = 256

/** Maximum kills and renames of one run. */
export const MAX_EVENTS = 10_000

/** Lines shown per word, without `--limit`. */
export const LINES_SHOWN = 20

export interface Flags {
  readonly directory: Option.Option<string>
  readonly full: boolean
  readonly workers: number
  readonly processes: number
  readonly kill: boolean
  readonly kills: number
  readonly rename: boolean
  readonly renames: number
  readonly seed: Option.Option<number>
  readonly search: ReadonlyArray<string>
  readonly limit: Option.Option<number>
  /** Empty if not given. */
  readonly store: string
  readonly dashboard: boolean
  readonly json: boolean
}

const within = (name: string, from: number, to: number) => (self: Flag.Flag<number>) =>
  Flag.filter(
    self,
    (value) => value >= from && value <= to,
    (value) => `--${name} must be ${from} to ${to}, not ${value}`
  )

const count = (name: string, description: string, from: number, to: number, byDefault: number) =>
  Flag.Int(name).pipe(Flag.withDescription(description), within(name, from, to), Flag.withDefault(byDefault))

const yes = (name: string, description: string) =>
  Flag.Boolean(name).pipe(Flag.withDescription(description), Flag.withDefault(false))

/** All options. `store` provides the default for `--store`. */
export const flags = (store: Config.Config<string>) => ({
  directory: Argument.String("directory").pipe(
    Argument.withDescription("A directory of text, or one file. Default: the guides and some sources of effect"),
    Argument.optional
  ),
  full: yes("full", "Indexes all sources and guides of effect, about 30 MB"),
  workers: count("workers", `Indexing fibers per process, 1 to ${MAX_WORKERS}`, 1, MAX_WORKERS, 4).pipe(
    Flag.withAlias("w")
  ),
  processes: count("processes", `Indexing processes, 1 to ${MAX_PROCESSES}`, 1, MAX_PROCESSES, 1).pipe(
    Flag.withAlias("p")
  ),
  kill: yes(
    "kill",
    "Kills processes at random; checks the index against the files. Uses a new store unless one is given"
  ),
  kills: count("kills", "How many, with --kill", 1, MAX_EVENTS, 20),
  rename: yes("rename", "Moves directories in a copy of the files while indexing; checks the index against the files"),
  renames: count("renames", "How many, with --rename", 1, MAX_EVENTS, 20),
  seed: Flag.Int("seed").pipe(
    Flag.withDescription("Seed for --kill and --rename. It is printed at the start"),
    Flag.optional
  ),
  search: Flag.String("search").pipe(
    Flag.withAlias("s"),
    Flag.withDescription("A word to search for. Can be repeated"),
    Flag.atLeast(0)
  ),
  limit: Flag.Int("limit").pipe(
    Flag.withDescription(`Lines shown per word. Default: ${LINES_SHOWN}`),
    within("limit", 0, Number.MAX_SAFE_INTEGER),
    Flag.optional
  ),
  store: Flag.String("store").pipe(
    Flag.withDescription(
      "Location of the index: inproc, file:PATH, raft (a cluster of three processes on this machine), weft://HOST:PORT (a server), redis://HOST:PORT, or ceph://USER:KEY@MONITOR/POOL. Default: WEFT_STORE, or a file in the system's cache directory"
    ),
    Flag.withFallbackConfig(store)
  ),
  dashboard: yes("dashboard", "Serves the dashboard while the program runs"),
  json: yes("json", "Prints one JSON object to stdout")
})
