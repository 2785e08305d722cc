/**
 * Generates the random plan (`Plan.ts`) of a seed. Each seed has only a subset of all features ("swarm testing", Groce
 * et al. 2012). With all of them at once, some would hide the faults of others: a map that is often cleared never
 * grows.
 */
import { Record } from "effect"
import { badNetwork, type Fault } from "../../../packages/domain/testing/FaultyBackend.ts"
import { smallValues } from "../constants.ts"
import { Dice } from "../kinds/arguments.ts"
import { type KindName, kindNames, kinds } from "../kinds/kinds.ts"
import { keySchemas, valueSchemas } from "../kinds/schemas.ts"
import {
  type Call,
  type Event,
  kindsOf,
  type Link,
  mayWait,
  mayWrite,
  type Operation,
  type Plan,
  type Process,
  rowOf,
  undisturbed,
  type Watcher
} from "./Plan.ts"
import { isQuery, joins, Programs, runsAlone } from "./Programs.ts"

/** These kinds have the most code or the most conflicts, so they come more often. */
const favourites: ReadonlyArray<KindName> = [
  "map",
  "indexedMap",
  "indexedMap",
  "uniqueMap",
  "summedMap",
  "summedMap",
  "twins",
  "jobs",
  "locks",
  "consumedQueue"
]

/** The kinds take turns as the first one, so that a few hundred seeds in a row are sure to reach each several times. */
const drawKinds = (dice: Dice, among: ReadonlyArray<KindName>): Array<KindName> => [
  ...new Set([among[dice.seed % among.length]!, ...dice.shuffle(among).slice(0, dice.pick([0, 0, 0, 0, 1, 1, 2, 6]))])
]

const drawProcesses = (dice: Dice, names: ReadonlyArray<KindName>, serverChance: number): Array<Process> => {
  const mixed: Array<Link> = ["cached", ...dice.subset(["cached", "uncached", "memory", "file"], 0.35)]
  const links: Array<Link> = dice.chance(0.25)
    ? [dice.pick(["memory", "file", "uncached"] as const)]
    : dice.chance(serverChance)
      ? [dice.pick(mixed), "raw", "typed"]
      : mixed
  const hasIndexes = names.includes("indexedMap") || names.includes("summedMap")
  const lacks = [...dice.subset(["indexes"], hasIndexes ? 0.5 : 0), ...dice.subset(["migration"], 0.2)]
  return dice.times(dice.pick([1, 2]), 3, (i) => {
    const link = dice.pick(links)
    return { name: `p${i}`, link, lacks: link === "typed" ? [] : dice.subset(lacks, i === 0 ? 1 : 0.25) }
  })
}

/** Returns a function that draws calls. The shares of their forms are the same for the whole plan. */
const callsOf = (
  dice: Dice,
  programs: Programs,
  paceMillis: number,
  names: ReadonlyArray<KindName>,
  interruptChance = 0.3
) => {
  // Consumers and locks run only outside transactions.
  const runsMostlyAlone = names.some((on) => kinds[on].staples.some((row) => !joins(rowOf({ on, row }))))
  const aloneShare = dice.pick(runsMostlyAlone ? [0.7, 0.9] : [0.05, 0.3, 0.6, 0.9])
  const lockedShare = dice.chance(0.2) ? 0.5 : 0
  const explainShare = dice.pick([0, 0, 0.05])
  const awaitShare = dice.pick([0, 0.1, 0.2])
  const maxSteps = dice.pick([2, 3, 4, 6])
  const general = [
    ...dice.subset(["tripled"]),
    ...dice.subset(["interrupt"], interruptChance),
    ...dice.subset(["underLock"], 0.15)
  ]
  const options = dice.subset(["timeout", "schedule", "noEscalation"], 0.35)
  const drawBody = (isReader: boolean): Pick<Call, "form" | "modifiers" | "steps"> => {
    if (dice.chance(aloneShare)) {
      const operation = programs.operation((row) => runsAlone(row) && !(isReader && row.isWrite))
      return { form: "alone", modifiers: [], steps: [operation] }
    }
    // A survey, which reads a whole collection, shows the effects of earlier calls before later calls overwrite them.
    const survey = dice.chance(0.15) ? programs.survey() : []
    const steps = [...programs.steps(isReader ? isQuery : joins, 1, maxSteps), ...survey]
    if (dice.chance(explainShare) && !mayWait(steps)) return { form: "explain", modifiers: [], steps }
    if (dice.chance(lockedShare)) return { form: "runLocked", modifiers: ["onCommit"], steps }
    const form = dice.pick(["transact", "fn", "versioned", "versioned"] as const)
    const modifiers = [...dice.subset(["label", "onCommit"]), ...dice.subset(options, 0.15)]
    if (dice.chance(awaitShare)) {
      // A transaction may also wait for what it has just written.
      const mayBeWrite = !isReader && dice.chance(0.5)
      const awaited = programs.operation((row) => isQuery(row) || (mayBeWrite && joins(row) && row.mayWait !== true))
      return {
        form,
        modifiers,
        steps: steps.with(dice.pick([0, dice.below(steps.length)]), { ...awaited, isAwaited: true })
      }
    }
    return { form, modifiers: [...modifiers, ...dice.subset(["readOnly"], isReader ? 0.4 : 0)], steps }
  }
  return (process: string, fiber: number, isReader: boolean): Call => {
    const { form, modifiers, steps } = drawBody(isReader)
    // A call that waits under a lock would block the call that could wake it.
    const more = dice
      .subset(general, form === "alone" ? 0.25 : 0.1)
      .filter((each) => each !== "underLock" || !mayWait(steps))
    // Only several waiters of one process form groups and wait queues.
    if (form === "alone" && mayWait(steps) && !more.includes("tripled")) more.push(...dice.subset(["tripled"]))
    const times = { delayMillis: dice.below(paceMillis + 1), limitMillis: dice.pick([1, 2, 4, 9, 30]) }
    const call = { process, fiber, ...times, form, modifiers: [...modifiers, ...more], steps }
    // A time limit alone seldom falls between a commit and its response.
    return more.includes("interrupt") && mayWrite(steps) && dice.chance(0.7)
      ? { ...call, limitMillis: 30, modifiers: [...call.modifiers, "atCommit"] }
      : call
  }
}

const drawWatcher = (dice: Dice, programs: Programs, on: KindName, process: string): Watcher => {
  const { changes, followers } = kinds[on]
  const common = { process, delayMillis: dice.below(60), lagMillis: dice.pick([0, 0, 5, 50]) }
  if (followers !== undefined && dice.chance(0.4))
    return { ...common, is: "follow", steps: [programs.operationOf(on, dice.pick(Object.keys(followers)))] }
  if (changes !== undefined && dice.chance(0.5))
    return {
      ...common,
      is: "changes",
      resumesAfter: dice.pick([3, 10, 1_000]),
      steps: [programs.operationOf(on, "contents")]
    }
  return { ...common, is: "live", steps: dice.times(1, 3, () => programs.operation(isQuery)) }
}

const drawEvents = (
  dice: Dice,
  names: ReadonlyArray<KindName>,
  processes: ReadonlyArray<Process>,
  paceMillis: number
): Array<Event> => {
  const { lacks } = processes[0]!
  const chosen = [
    ...dice.subset(["deploy", "kill", "pause", "idle", dice.pick(["newEpoch", "move", "move", "drop"] as const)], 0.2),
    ...dice.subset(["export", "check"], 0.1),
    ...dice.subset(["killServer"], processes.some(({ link }) => link === "raw" || link === "typed") ? 0.5 : 0),
    ...dice.subset(["deploy", "dropIndexes"], lacks.includes("indexes") ? 0.6 : 0),
    ...dice.subset(["deploy", "migrate"], lacks.includes("migration") ? 0.8 : 0)
  ]
  return chosen.flatMap((is) =>
    dice.times(1, is === "move" || is === "drop" ? 1 : 2, () => ({
      is,
      atMillis: dice.below(120 + 10 * paceMillis),
      process: dice.pick(processes).name,
      on: dice.pick(names),
      forMillis: dice.pick(is === "idle" ? [1_000, 10_000, 31_000] : [5, 80, 1_200, 12_000])
    }))
  )
}

const drawSetup = (dice: Dice, programs: Programs, on: KindName): Array<Operation> => {
  const { staples, rows } = kinds[on]
  // This process ends before anything expires, so it would leave the cleanup to others.
  if (kinds[on].timeToLive !== undefined && dice.chance(0.7)) return []
  const special = Object.keys(rows).filter((row) => rows[row]!.runsOnly === "inSetup")
  const filling = dice
    .times(0, dice.pick([0, 3, 6]), () => dice.pick(staples))
    .filter((row) => runsAlone(rowOf({ on, row })) && rowOf({ on, row }).mayWait !== true)
  return [...dice.subset(special, 0.75), ...filling].map((row) => programs.operationOf(on, row))
}

/** The limits of indexes matter mostly while one is deployed, so such a plan lowers most of them. */
const drawConstants = (dice: Dice, deploysIndex: boolean): Plan["constants"] => {
  const share = dice.pick([0, 0.15, 0.5, 0.85])
  const chanceOf = (name: string) =>
    name.startsWith("DueWork") || (deploysIndex && /^index/i.test(name)) ? 0.7 : share
  return Object.entries(smallValues)
    .filter(([name]) => dice.chance(chanceOf(name)))
    .map(([name, values]) => [name, dice.pick(values)])
}

const drawSchemas = (dice: Dice): Plan["schemas"] => ({
  key: dice.chance(0.4) ? "plain" : dice.pick(Record.keys(keySchemas)),
  value: dice.hasNulls ? "nullable" : dice.chance(0.1) ? "plain" : dice.pick(Record.keys(valueSchemas))
})

/**
 * A third of the seeds are *solo*: one fiber makes many calls with all operations of a kind, without faults. Such calls cost
 * little, and find what is wrong even without a race.
 */
const drawSolo = (dice: Dice, programs: Programs, names: ReadonlyArray<KindName>, plan: Plan): Plan => {
  const link = dice.pick(["memory", "memory", "memory", "file", "file", "cached"] as const)
  // Only a commit that takes time can be interrupted.
  const drawCall = callsOf(dice, programs, dice.pick([0, 4, 10]), names, link === "memory" ? 0.2 : 0.9)
  return {
    ...plan,
    faults: [],
    processes: [{ name: "p0", link, lacks: [] }],
    calls: dice.times(150, 250, () => drawCall("p0", 0, false)),
    watchers: dice.times(0, 3, () => drawWatcher(dice, programs, dice.pick(names), "p0")),
    events: []
  }
}

/** Matches most rows whose calls a typed client can send in batches. */
const batchedRows = /\.(get|has|size|peek|set|compareAndSet|modify|add|addAndGet|offer|out|publish|append)( |$)/

/** Replaces each eighth call of a typed client, and the three after it, by a burst of one operation. */
const withBursts = (dice: Dice, programs: Programs, names: ReadonlyArray<KindName>, plan: Plan): Plan => {
  const typed = plan.processes.flatMap(({ link, name }) => (link === "typed" ? [name] : []))
  const rows = names
    .flatMap((on) => Object.keys(kinds[on].rows).map((row) => ({ on, row })))
    .filter((each) => batchedRows.test(each.row) && runsAlone(rowOf(each)) && programs.isPossible(each))
  if (typed.length === 0 || rows.length === 0) return plan
  const writes = rows.filter((each) => rowOf(each).isWrite)
  const calls = plan.calls.flatMap((call, i): Array<Call> => {
    if (!typed.includes(call.process) || i % 8 > 3) return [call]
    if (i % 8 > 0) return []
    const { on, row } = dice.pick(writes.length > 0 && dice.chance(0.6) ? writes : rows)
    const steps = dice.times(3, 4, () => programs.operationOf(on, row))
    return [{ ...call, form: "alone", modifiers: ["burst", ...dice.subset(["interrupt"], 0.15)], steps }]
  })
  return { ...plan, calls, constants: [...plan.constants, ["BatchedOperation.minInFlight", dice.pick([0, 0, 1])]] }
}

/**
 * Replaces the calls by those of busy processes, whose transactions read pending writes. Each has a read cache or a
 * server, and mostly uses a collection or a few keys of its own. So its speculation meets commits that seldom concern it.
 */
const withBusyProcesses = (dice: Dice, names: ReadonlyArray<KindName>, among: ReadonlyArray<KindName>, plan: Plan) => {
  const processes = plan.processes.map((process): Process => {
    if (process.link !== "memory" && process.link !== "uncached") return process
    const link = dice.pick(["cached", "file", "raw", "typed"] as const)
    return { ...process, link, lacks: link === "typed" ? [] : process.lacks }
  })
  const keysEach = Math.min(3, Math.ceil(dice.keys / processes.length))
  const strayChance = dice.pick([0.05, 0.15, 0.3])
  const homes = processes.map((_, i) => ({
    on: i === 0 || dice.chance(0.5) ? names[0]! : dice.pick(among),
    keys: Array.from({ length: keysEach }, (_, n) => (i * keysEach + n) % dice.keys),
    strayChance
  }))
  const used = [...new Set(homes.map(({ on }) => on))]
  const programs = new Programs(dice, used, false)
  const drawCall = callsOf(dice, programs, dice.pick([0, 2, 4]), used)
  const calls = processes.flatMap(({ name }, i) => {
    const fibers = dice.between(4, 8)
    return dice.within(homes[i]!, () => dice.times(20, 40, (n) => drawCall(name, n % fibers, dice.chance(0.1))))
  })
  const setup = [...plan.setup, ...used.flatMap((on) => (names.includes(on) ? [] : drawSetup(dice, programs, on)))]
  return withBursts(dice, programs, used, { ...plan, serverLink: "cached", processes, setup, calls })
}

const unrelatedWrites = [
  { on: "ref", row: "DRef.set" },
  { on: "map", row: "DMap.set" }
] as const

/** Adds a process that only writes a collection that no other uses. Its commits take no time, so it keeps its pace. */
const withUnrelatedWriter = (dice: Dice, programs: Programs, plan: Plan): Plan => {
  const used = kindsOf(plan)
  const write = unrelatedWrites.find(({ on }) => !used.includes(on))
  if (write === undefined) return plan
  const paceMillis = dice.pick([3, 8, 20])
  const calls = dice.times(20, 40, (): Call => ({
    process: "unrelated",
    fiber: 0,
    delayMillis: dice.between(1, paceMillis),
    form: "alone",
    modifiers: [],
    limitMillis: 0,
    steps: [programs.operationOf(write.on, write.row)]
  }))
  return {
    ...plan,
    processes: [...plan.processes, { name: "unrelated", link: "memory", lacks: [] }],
    calls: [...plan.calls, ...calls]
  }
}

export interface Focus {
  /** Limits the kinds of collection, except that of an unrelated writer. */
  readonly kinds?: ReadonlyArray<KindName> | undefined
  /** Draws only plans for the laws of promptness: undisturbed, in rounds, not solo, and more often with a server. */
  readonly promptness?: boolean
}

export const drawPlan = (seed: number, focus: Focus = {}): Plan => {
  const { kinds: among = [...kindNames, ...favourites], promptness = false } = focus
  const dice = new Dice(seed)
  const names = drawKinds(dice, among)
  const isSolo = !promptness && ((seed % among.length) + Math.floor(seed / among.length)) % 3 === 0
  const programs = new Programs(dice, names, isSolo)
  const processes = drawProcesses(dice, names, promptness ? 0.5 : 0.13)
  const paceMillis = dice.pick([0, 0, 4, 25])
  const drawCall = callsOf(dice, programs, paceMillis, names)
  const callsIn = ({ name }: Process, i: number) => {
    const readerShare = dice.pick(i === 0 ? [0.1, 0.3] : [0.1, 0.1, 0.4, 0.9])
    const fibers = dice.pick([1, 2, 3, 3, 6])
    return dice.times(15, 40, (n) => drawCall(name, n % fibers, dice.chance(readerShare)))
  }
  const plan: Plan = {
    seed,
    schemas: drawSchemas(dice),
    isShuffled: dice.chance(0.5),
    hasReports: dice.chance(0.1),
    hasTracer: dice.chance(0.15),
    maxOpsBeforeYield: dice.chance(0.2) ? dice.between(8, 200) : 2_048,
    hasGroupCommit: dice.chance(0.7),
    jitterMillis: dice.pick([0, 2, 10]),
    streamLagMillis: dice.pick([0, 2, 30]),
    serverLink: dice.pick(["memory", "cached"] as const),
    faults: dice.chance(0.35) ? dice.subset(Object.entries(badNetwork) as Array<[Fault, number]>) : [],
    limits: dice.subset(
      [
        ["recentCommits", dice.pick([4, 16])],
        ["batchRequests", 2],
        ["maxSnapshotBytes", 4_000]
      ],
      0.12
    ),
    constants: drawConstants(dice, processes[0]!.lacks.includes("indexes")),
    processes,
    setup: names.flatMap((on) => drawSetup(dice, programs, on)),
    calls: processes.flatMap(callsIn),
    watchers: dice.chance(0.5)
      ? dice.times(1, 4, () => drawWatcher(dice, programs, dice.pick(names), dice.pick(processes).name))
      : [],
    events: drawEvents(dice, names, processes, paceMillis)
  }
  const drawn = isSolo ? drawSolo(dice, programs, names, plan) : withBursts(dice, programs, names, plan)
  const callsPerRound = dice.pick([2, 4, 8])
  if (promptness) return { ...undisturbed(drawn), callsPerRound }
  // Calls in rounds race less, so most plans have none.
  if (dice.chance(0.25)) return { ...drawn, callsPerRound }
  if (isSolo) return drawn
  const isBusy = dice.chance(0.3)
  const racing = isBusy ? withBusyProcesses(dice, names, among, plan) : drawn
  const hasWriter = (isBusy && processes.length === 1) || dice.chance(isBusy ? 0.5 : 0.25)
  return hasWriter ? withUnrelatedWriter(dice, programs, racing) : racing
}
