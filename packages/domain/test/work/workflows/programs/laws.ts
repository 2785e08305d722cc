/**
 * Checks the laws of workflows (GUARANTEES-JOBS.md) against the events that a random program has recorded
 * (`Ledger.ts`). Each law is a generator that yields its violations in one incarnation of an execution (`Life.ts`).
 */
import { bankLaws } from "./bank.ts"
import { corrections } from "./corrections.ts"
import type { Event } from "./Ledger.ts"
import { Life, partOf, type Visit } from "./Life.ts"
import { failureLaws } from "./manyFailures.ts"
import { nestingLaws } from "./nestedSteps.ts"
import {
  allNodes,
  failsAlways,
  is,
  isChild,
  isMistake,
  isRace,
  isWork,
  type Kind,
  nameOf,
  outlivesSuccess,
  ownNodes
} from "./Program.ts"
import { timerLaws } from "./timers.ts"
import { loadLaws } from "./unequalLoad.ts"

/** `noticeMillis` is the time within which a worker learns of any commit. With kills or outages it is `Infinity`. */
type Law = (life: Life, noticeMillis: number) => Iterable<string>

const named = ({ attempt, node }: Visit) => `${nameOf(node)}${attempt === undefined ? "" : ` in attempt ${attempt}`}`
const each = (life: Life, ...kinds: ReadonlyArray<Kind>) => life.visits.filter(({ node }) => is(node, ...kinds))
const whole = (life: Life): Visit => ({ node: life.start.program })
const wordsIn = (text = ""): ReadonlyArray<string> => text.match(/<[\w.]+>/g) ?? []
const isActivity = ({ what }: Event) => what === "begins" || what === "does"
const undoingOf = (life: Life) => Math.min(...each(life, "compensate").map((it) => life.beginOf(partOf(it, 1))))

/** Whether a node has taken its whole effect, even if no run has seen that. */
const hasSucceeded = (life: Life, visit: Visit): boolean => {
  const { attempt = 1, node } = visit
  if (isWork(node)) return life.has("does", visit)
  if (is(node, "child"))
    return life.childrenAt(node).some((it) => it.outcome === "success" && it.start.attempt === attempt)
  if (is(node, "sequence", "all")) return node.parts.every((_, i) => hasSucceeded(life, partOf(visit, i)))
  if (is(node, "retry")) return [1, 2, 3].some((it) => hasSucceeded(life, { node: node.parts[0]!, attempt: it }))
  if (is(node, "compensate")) return hasSucceeded(life, partOf(visit, 0))
  return false
}

/** A run may see an outcome and die. The outcome counts once that run has continued to work that has taken effect. */
const hasCounted = (life: Life, { at, run }: Event): boolean =>
  life
    .all("enters")
    .some(
      (next) =>
        next.run === run &&
        next.at > at &&
        life.all("does").some((it) => it.run === run && it.node === next.node && it.attempt === next.attempt)
    )

/** Whether a halt's message lists the work that caused an error as work that only `--step` repeats. */
const offersSource = (life: Life, halt: string, error: string): boolean => {
  const id = life.all("fails").find(({ value }) => value!.endsWith(error))?.node
  const node = ownNodes(life.start.program).find((it) => it.id === id)
  const name = node === undefined ? "child/" : is(node, "item") ? "DurableQueue/" : `${nameOf(node)}["']`
  return new RegExp(`--step .*${name}`).test(halt)
}

const compensations: Record<string, Law> = {
  *"what has succeeded is undone"(life) {
    if (life.outcome !== "failure") return
    for (const visit of each(life, "compensate")) {
      const isOwed = hasSucceeded(life, visit) || life.all("returns", visit).some((it) => hasCounted(life, it))
      // A compensation that can never succeed must have been tried.
      const isDone = (work: Visit) => life.has(failsAlways(work.node) ? "fails" : "does", work)
      if (isOwed && !life.workIn(partOf(visit, 1)).every(isDone)) yield named(visit)
    }
  },
  *"nothing else is undone"(life) {
    for (const visit of each(life, "compensate")) {
      const mayBeOwed =
        hasSucceeded(life, visit) || life.has("returns", partOf(visit, 0)) || life.has("differs", partOf(visit, 0))
      if (life.beginOf(partOf(visit, 1)) < Infinity && (life.outcome === "success" || !mayBeOwed)) yield named(visit)
    }
  },
  *"a sequence is undone backwards"(life) {
    for (const { attempt, node } of each(life, "sequence")) {
      const times = node.parts.map((part) =>
        ownNodes(part)
          .flatMap((it) => (is(it, "compensate") ? [life.beginOf({ node: it.parts[1]!, attempt })] : []))
          .filter(Number.isFinite)
      )
      if (times.some((own, i) => Math.min(...own) < Math.max(...times.slice(i + 1).flat()))) yield nameOf(node)
    }
  },
  *"steps settle before the undoing"(life) {
    const undoing = undoingOf(life)
    for (const work of life.workIn(whole(life)))
      if (life.all("does", work).some(({ at }) => at > undoing)) yield named(work)
  }
}

const replays: Record<string, Law> = {
  *"a transaction counts once, or not at all if it fails"(life) {
    for (const visit of each(life, "transaction", "data"))
      if (life.all("does", visit).length > 1 || life.has("leaks", visit)) yield named(visit)
  },
  *"a step returns what it has done, and then never runs again"(life) {
    for (const visit of life.visits.filter(({ node }) => isWork(node))) {
      const [result] = life.all("returns", visit)
      if (result === undefined) continue
      const done = life.ever("does", visit)
      if (!done.some(({ value }) => result.value!.startsWith(value!))) yield `${named(visit)} has not done it`
      if (done.some(({ at }) => at > result.at)) yield `${named(visit)} runs again`
    }
  },
  *"a replay takes the same path"(life) {
    if (life.all("differs").some(({ value }) => value !== "add")) return
    for (const visit of life.visits) {
      const exits = [...life.all("returns", visit), ...life.all("throws", visit)].sort((a, b) => a.at - b.at)
      // A resume forgets the failure that has halted an execution. So does a kill right after the halt.
      const mayHalt = life.start.halts || life.isInHandler(visit.node, "compensate")
      const first = exits.find((it) => (it.what === "returns" || !mayHalt) && hasCounted(life, it))
      const other = first && exits.find(({ at, value }) => at > first.at && value !== first.value)
      if (other) yield `${named(visit)} gave ${first.value}, and then ${other.value}`
    }
  },
  *"a patched step runs in no past iteration, and is skipped in no other"(life) {
    const before = (what: Event["what"], { at, value }: Event) =>
      life.all(what).some((it) => it.value === value && it.at < at)
    for (const mail of life.all("mails")) if (before("wakes", mail)) yield `${mail.value} is past`
    for (const skip of life.all("skips")) if (!before("sleeps", skip)) yield `${skip.value} had not begun`
  },
  *"no code passes a patched step that has begun"(life) {
    const next = (what: Event["what"], { at, value }: Event) =>
      life.all(what).find((it) => it.value === value && it.at > at)?.at ?? Infinity
    for (const it of life.all("chargesNew")) if (next("chargesOld", it) < Infinity) yield `${it.value} is charged twice`
    for (const it of life.all("mails")) if (next("wakes", it) < next("mailed", it)) yield `${it.value} has no mail`
  },
  *"resume repeats what has failed"(life) {
    const interrupts = life.first("interrupting")
    const halts = life.all("halted").flatMap(({ at, value }) => (at < interrupts ? value! : []))
    // The operator has named a step, perhaps a wrong one.
    if (
      life.hasBelow("names") &&
      allNodes(life.start.program).some(
        (node) => isChild(node) || isRace(node) || is(node, "all", "catch", "catchCause")
      )
    )
      return
    for (const [i, halt] of halts.entries()) {
      const [error] = wordsIn(halt)
      const comesAgain = error !== undefined && halts.slice(i + 1).some((later) => wordsIn(later)[0] === error)
      if (comesAgain && (life.has("names") || !offersSource(life, halt, error))) yield `it halts again with ${error}`
    }
  },
  *"a child that has succeeded never starts again"(life) {
    for (const { node } of each(life, "child", "discarded", "detached"))
      if (
        life
          .childrenAt(node)
          .slice(0, -1)
          .some(({ outcome }) => outcome === "success")
      )
        yield nameOf(node)
  }
}

/** These count what has taken effect in all lives of a child, whatever its idempotency keys were. */
const repairs: Record<string, Law> = {
  *"a repair repeats what was undone, and nothing else"(life) {
    for (const visit of life.visits.filter(({ node }) => isWork(node) && !life.isInHandler(node, "compensate"))) {
      const before = life.sofar
        .slice(0, -1)
        .flatMap((it) => it.all("returns", visit))
        .at(-1)
      if (before === undefined) continue
      const [done, [result]] = [life.ever("does", visit), life.all("returns", visit)]
      const since = done.findLast(({ value }) => before.value!.startsWith(value!))?.at ?? 0
      const isUndone = life.undoingsOf(visit).some((at) => at > since && at < life.first("runs"))
      if (!isUndone && life.has("does", visit)) yield `${named(visit)} takes effect again`
      // A child that is interrupted before an operator has said what to repeat only replays its end, and uses no result.
      const isUsed = result?.value === before.value && (life.has("begins") || life.outcome === "success")
      if (isUndone && isUsed && !life.hasBelow("differs")) yield `${named(visit)} stays undone`
    }
  },
  *"only an operator repeats a failure after which the function has begun other work"(life) {
    if (life.has("names") || life.has("differs")) return
    const works = life.visits.filter(({ node }) => isWork(node) && !life.isInHandler(node, "compensate"))
    for (const visit of works)
      for (const { at, run } of life.all("throws", visit)) {
        const again = life.all("begins", visit).find((it) => it.at > at)?.at ?? -Infinity
        const follows = (other: Visit) =>
          other.node !== visit.node &&
          life.all("enters", other).some((it) => it.run === run && it.at > at) &&
          life.all("begins", other).some((it) => it.run === run && it.at > at && it.at < again)
        if (works.some(follows)) yield named(visit)
      }
  },
  *"an error that the function handles stops nothing"(life) {
    for (const { at, value } of life.all("halted"))
      if (
        /or interrupted|^The step|^Its code/.test(value!) &&
        value!.includes("planned <") &&
        life.first("throws", whole(life)) > at
      )
        yield value!
  },
  *"no loop goes on with the outcome of its first iteration"(life) {
    for (const visit of each(life, "loop")) if (life.has("returns", visit) && !life.has("differs")) yield named(visit)
  },
  *"a lock is held from its first step to its last"(life) {
    for (const visit of each(life, "lock")) if (life.all("locks", visit).length > 1) yield named(visit)
  }
}

/** Applies only if workers stop gracefully, with a grace period longer than any step. */
const stops: Record<string, Law> = {
  *"no stop and no short pause repeats a step or an item"(life) {
    const breaksRun = allNodes(life.start.program).some(
      ({ flaw, kind }) => kind === "lock" || flaw?.kind === "outage" || flaw?.kind === "interrupt"
    )
    if (breaksRun || life.has("resuming") || life.has("kept")) return
    // A stop does not wait for a stored sleep, and no grace period is as long as a minute.
    const isShort = ({ node }: Visit) => node.naps !== "stored" && (node.millis ?? 0) < 60_000
    for (const visit of each(life, "step", "item").filter(isShort))
      if (life.all("begins", visit).length > 1) yield named(visit)
  }
}

const owners: Record<string, Law> = {
  *"children end before the undoing"(life) {
    const undoing = undoingOf(life)
    const handlers = each(life, "compensate").flatMap(({ node }) => allNodes(node.parts[1]!))
    for (const child of life.owned.filter(({ start }) => !handlers.some(({ id }) => id === start.node)))
      if (child.events.some((it) => it.what === "does" && it.at > undoing)) yield child.start.life
  },
  *"nothing outlives its execution"(life, noticeMillis) {
    const end = life.first("ended")
    if (life.outcome === "success") {
      // A success stops its items, and the children that don't outlive it, but does not wait for them.
      const children = each(life, "child", "discarded")
        .filter(({ node }) => !outlivesSuccess(node))
        .flatMap(({ node }) => life.childrenAt(node))
      return yield* [life, ...children].flatMap((it) => workAfter(it, end + noticeMillis))
    }
    for (const { events, start } of [life, ...life.owned])
      if (events.some((it) => isActivity(it) && it.at > end)) yield start.life
  },
  *"a branch that has lost starts nothing"(life, noticeMillis) {
    for (const race of life.visits.filter(({ node }) => isRace(node) && !life.has("differs"))) {
      const ends = life.all("returns", race)
      const end = ends.find((it) => noticeMillis < Infinity || hasCounted(life, it))?.at ?? Infinity
      for (const work of life.workIn(race)) {
        const isLate = is(work.node, "item")
          ? beginsAfter(life, work, end + noticeMillis)
          : life.all("does", work).some(({ at }) => at > end)
        if (isLate) yield `${named(work)} in ${nameOf(race.node)}`
      }
      const children = ownNodes(race.node).flatMap((node) => (is(node, "child") ? life.childrenAt(node) : []))
      for (const child of race.attempt === undefined ? children : []) yield* workAfter(child, end + noticeMillis)
    }
  },
  "an interrupted execution starts nothing": (life, noticeMillis) =>
    workAfter(life, life.first("interrupted") + noticeMillis),
  *"a discarded child outlives a success, unless its branch was interrupted"(life) {
    const { program } = life.start
    const isInBranch = (child: Visit["node"]) =>
      ownNodes(program).some((node) => node !== child && !is(node, "sequence") && ownNodes(node).includes(child))
    if (life.outcome !== "success" || life.sofar.length > 1 || life.has("interrupting")) return
    for (const visit of each(life, "discarded").filter(({ node }) => outlivesSuccess(node) && !isInBranch(node)))
      for (const child of life.childrenAt(visit.node).slice(-1))
        if (child.all("ended")[0]?.value === "interrupted" && !child.has("interrupting")) yield named(visit)
  },
  *"a detached child goes on"(life) {
    for (const visit of each(life, "detached"))
      for (const child of life.childrenAt(visit.node))
        if (child.all("ended")[0]?.value === "interrupted" && !child.has("interrupting")) yield named(visit)
  }
}

const beginsAfter = (life: Life, work: Visit, millis: number) =>
  life.has("begins", work) && life.first("begins", work) > millis

/** A step that awaits a signal has begun before that signal arrives. Effect never interrupts an acquisition. */
const workAfter = (life: Life, millis: number) =>
  life
    .workIn(whole(life))
    .filter(
      (work) =>
        !life.isInHandler(work.node, "onError", "ensuring", "bracket") &&
        !is(work.node, "asking") &&
        !each(life, "bracket").some(({ node }) => node.parts[0] === work.node) &&
        beginsAfter(life, work, millis)
    )
    .map(named)

const waits: Record<string, Law> = {
  *"no handler runs because of a wait"(life) {
    if (life.has("differs")) return
    for (const visit of each(life, "catch", "catchCause", "onError", "ensuring")) {
      const [body, handled] = [partOf(visit, 0), life.beginOf(partOf(visit, 1))]
      const isResumed = life.start.halts && life.has("resuming")
      if (life.has("returns", body) && life.first("returns", body) > handled && !isResumed) yield named(visit)
    }
  },
  *"a finalizer runs"(life) {
    if (life.outcome === "open" || life.has("differs")) return
    for (const visit of each(life, "onError", "ensuring")) {
      const body = partOf(visit, 0)
      const hasBegun = life.workIn(body).some((work) => life.has("returns", work))
      const isDue = hasBegun && (is(visit.node, "ensuring") || !life.has("returns", body))
      if (isDue && !life.workIn(partOf(visit, 1)).every((work) => life.ever("does", work).length > 0))
        yield named(visit)
    }
  },
  *"a signal wins if it is in time, and only then"(life, noticeMillis) {
    for (const visit of each(life, "limit")) {
      const [body, [result]] = [visit.node.parts[0]!, life.all("returns", visit)]
      if (!is(body, "signal", "asking") || result === undefined || life.has("differs") || life.sofar.length > 1)
        continue
      const early = life.first("enters", visit) + visit.node.millis! - life.first("sent", { node: body })
      const isWrong =
        result.value === nameOf(visit.node)
          ? early > clockErrorMillis && visit.node.millis! > 1_000
          : early < -noticeMillis && life.start.node === undefined
      if (isWrong) yield named(visit)
    }
  },
  *"no sleep and no backoff ends early"(life) {
    for (const visit of each(life, "sleep"))
      if (
        life.first("returns", visit) <
        (life.ever("enters", visit)[0]?.at ?? 0) + visit.node.millis! - clockErrorMillis
      )
        yield named(visit)
    for (const { node } of each(life, "retry")) {
      const body = { node: node.parts[0]! }
      for (const { at, attempt } of life.all("fails", body)) {
        const next = life.all("begins", body).find((it) => it.at > at && it.attempt === attempt! + 1)
        const isSkipped = next && life.all("skipsBackoff").some((it) => it.at > at && it.at < next.at)
        if (next && !isSkipped && next.at < at + (node.millis ?? 0) - clockErrorMillis) yield nameOf(node)
      }
    }
  }
}

/** The tolerance for a process's estimate of the store's time. */
const clockErrorMillis = 100

/** Matches the reasons for which a legal program may stop as failed. Any other is a refusal. */
const legalHalts = /caused by .*(planned|interrupt|has expired)|a different payload|It can't undo|Weft can't tell/i

const ends: Record<string, Law> = {
  *"a legal program is never refused"(life) {
    if (ownNodes(life.start.program).some(isMistake)) return
    const hasIllegalChild = allNodes(life.start.program).some(isMistake)
    // A child that is refused while it is being interrupted ends with that defect, which its parent then gets.
    const isOfChild = (why: string) =>
      hasIllegalChild && /^The child .* has failed, caused by .* outside a step/.test(why)
    for (const { value } of life.all("halted")) if (!legalHalts.test(value!) && !isOfChild(value!)) yield value!
    // A refusal does not stop an execution that is being interrupted. Only the function sees it.
    for (const { value } of life.all("throws")) if (/outside a step/.test(value!) && !hasIllegalChild) yield value!
  },
  *"each failure is the program's own"(life) {
    // A child that the operator interrupts is a defect in its parent. A later life replays it, unless a resume names it.
    const mayBeInterrupted =
      life.sofar.flatMap(({ owned }) => owned).some((it) => it.has("interrupting")) ||
      allNodes(life.start.program).some(({ flaw }) => flaw?.kind === "interrupt")
    for (const { value } of life.all("throws"))
      if (!/planned|has expired|outside a step/.test(value!) && !(mayBeInterrupted && /interrupt/i.test(value!)))
        yield value!
  },
  *"an execution ends as its function does"(life) {
    const outcome = life.all("ended")[0]?.value
    if (outcome === undefined || life.has("differs")) return
    const hasReason =
      outcome === "interrupted"
        ? life.has("interrupting") || life.start.node !== undefined
        : life.has(outcome === "success" ? "returns" : "throws", whole(life))
    if (!hasReason) yield outcome
  }
}

const isCompensated = (life: Life, id: number | undefined) =>
  each(life, "compensate").some(({ node }) => ownNodes(node.parts[0]!).some((it) => it.id === id))

/** New code may do work that the old code never reaches. After the rollback, the execution must then stall. */
const mayStall = (life: Life) =>
  life.all("stalled").some(({ value }) => /must undo|a different result/.test(value!)) &&
  // A child that starts again still owes the added step of an earlier life.
  (life.ever("differs").some(({ node, value }) => value === "add" && isCompensated(life, node)) ||
    life.all("differs").some((it) => it.value !== "add" && life.all("begins").some(({ at }) => at > it.at)))

export interface Fault {
  readonly law: string
  readonly detail: string
}

export const faultsOf = (
  events: ReadonlyArray<Event>,
  noticeMillis: number,
  hasGrace = false
): ReadonlyArray<Fault> => {
  if (events.at(-1)?.what === "spins") return [{ law: "no worker is in a busy loop", detail: "" }]
  const lives = Life.allOf(events)
  const excused = lives.filter(mayStall).map(({ start }) => `${start.life}/`)
  const open = events.filter(
    ({ life, what }) =>
      (what === "hangs" || what === "stalled") &&
      !excused.some((it) => it.startsWith(`${life}/`) || life.startsWith(it))
  )
  const unforced = {
    ...compensations,
    ...replays,
    ...repairs,
    ...corrections,
    ...(hasGrace && stops),
    ...owners,
    ...waits,
    ...nestingLaws,
    ...loadLaws,
    ...timerLaws,
    ...failureLaws,
    ...ends
  }
  // An abort compensates nothing, and does not wait for the steps in flight.
  const isForced = events.some(({ what }) => what === "forced")
  return [
    ...Object.entries({ ...bankLaws, ...(!isForced && unforced) }).flatMap(([law, check]) =>
      lives.flatMap((life) =>
        [...new Set(check(life, noticeMillis))].map((it) => ({ law, detail: `${life.start.life}: ${it}` }))
      )
    ),
    ...open.map(({ life, value, what }) => ({
      law: what === "hangs" ? "each execution ends" : "no stall lasts",
      detail: `${life}: ${value}`
    }))
  ]
}
